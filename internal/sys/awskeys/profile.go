package awskeys

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"ottla.dev/ottla/internal/sys/objstore"
)

// A profile has the settings of one name in the config file and the credentials file.
type profile section

func (p profile) key() credentials.Value {
	return credentials.Value{
		AccessKeyID:     p["aws_access_key_id"],
		SecretAccessKey: p["aws_secret_access_key"],
		SessionToken:    cmp.Or(p["aws_session_token"], p["aws_security_token"]),
	}
}

func (p profile) hasKey() bool { return p.key().AccessKeyID != "" && p.key().SecretAccessKey != "" }

// assumesRole ignores a role_arn without a source of credentials, which a tool may note next to the role's temporary
// key. A role with a web identity needs no source, and does not count.
func (p profile) assumesRole() bool {
	source := cmp.Or(p["source_profile"], p["credential_source"])
	return p["role_arn"] != "" && source != "" && p["web_identity_token_file"] == ""
}

func (p profile) role() Role {
	return Role{
		ARN:         p["role_arn"],
		SessionName: cmp.Or(p["role_session_name"], defaultSessionName),
		ExternalID:  p["external_id"],
	}
}

// unusable returns why a profile that states an identity has no key, or nil if the profile states none.
func (p profile) unusable(name string) error {
	for _, setting := range []string{"sso_session", "sso_account_id", "sso_role_name", "login_session"} {
		if p[setting] != "" {
			return fmt.Errorf("%s is not supported: select another profile that has "+
				"credential_process = aws configure export-credentials --profile %s", setting, name)
		}
	}
	switch {
	case p["role_arn"] != "":
		return errors.New("role_arn needs source_profile, credential_source or web_identity_token_file")
	case p["web_identity_token_file"] != "":
		return errors.New("web_identity_token_file needs role_arn")
	case p.key().AccessKeyID != "" || p.key().SecretAccessKey != "":
		return errors.New("aws_access_key_id and aws_secret_access_key need each other")
	}
	return nil
}

// Profile is the Source of the selected profile. A profile that has only settings such as a region is not set up.
func (m Machine) Profile(cc *credentials.CredContext) (v credentials.Value, err error) {
	files := m.readShared()
	if err := m.checkConfig(files); err != nil {
		return v, err
	}
	name := m.profileName()
	if files.profile(name).assumesRole() {
		return m.roleOf(cc, files, []string{name})
	}
	if v, err = m.ownKey(cc, files, name); err != nil || v.AccessKeyID != "" {
		return v, err
	}
	hasNamedFile := m.Getenv("AWS_SHARED_CREDENTIALS_FILE") != ""
	isMissing := files.profile(name) == nil && m.namedProfile() != ""
	switch {
	case files.credentialsErr != nil && hasNamedFile:
		return v, fmt.Errorf("cannot read the AWS credentials file: %w", files.credentialsErr)
	case files.credentialsErr != nil && isMissing:
		return v, fmt.Errorf("cannot find the AWS profile %s: %w", name, files.credentialsErr)
	case isMissing:
		return v, fmt.Errorf("cannot find the AWS profile %s in the config file or the credentials file", name)
	case hasNamedFile, files.credentials[name] != nil:
		return v, fmt.Errorf("AWS profile %s has no aws_access_key_id and aws_secret_access_key in the credentials "+
			"file, and no role_arn or credential_process", name)
	}
	return v, nil
}

// profileRole is Profile if the profile assumes a role with other credentials, and is otherwise not set up.
func (m Machine) profileRole(cc *credentials.CredContext) (credentials.Value, error) {
	if !m.selected().assumesRole() {
		return credentials.Value{}, nil
	}
	return m.Profile(cc)
}

// ownKey returns the credentials that a profile has without another profile. They are empty if it states no identity.
func (m Machine) ownKey(cc *credentials.CredContext, files sharedFiles, name string) (v credentials.Value, err error) {
	switch p := files.profile(name); {
	case p["web_identity_token_file"] != "" && p["role_arn"] != "":
		return m.assumeWithToken(cc, p["web_identity_token_file"], p.role(), "profile "+name)
	case profile(files.credentials[name]).hasKey():
		v = profile(files.credentials[name]).key()
	case p["credential_process"] != "": // precedes a key in the config file, but not a key in the credentials file
		v, err = m.runProcess(cc.Context, p["credential_process"])
	case p.hasKey():
		v = p.key()
	default:
		err = objstore.Permanent(p.unusable(name))
	}
	if err != nil {
		return v, fmt.Errorf("AWS profile %s: %w", name, err)
	}
	return v, nil
}

// roleOf assumes the role of the last profile in a chain, in which each is the source_profile of its predecessor.
func (m Machine) roleOf(
	cc *credentials.CredContext, files sharedFiles, chain []string,
) (key credentials.Value, err error) {
	name := chain[len(chain)-1]
	p := files.profile(name)
	switch source := p["source_profile"]; {
	case p["mfa_serial"] != "":
		err = errors.New("mfa_serial is not supported: select a profile without it")
	case source == "":
		key, err = m.credentialSource(cc, p["credential_source"])
	// A key precedes the source's own role, as in Amazon's libraries, so a profile can be its own source.
	case files.profile(source).hasKey(), !files.profile(source).assumesRole():
		if key, err = m.ownKey(cc, files, source); err == nil && key.AccessKeyID == "" {
			err = fmt.Errorf("source_profile %s has neither a key nor a role in the files that can be read", source)
		}
	case slices.Contains(chain, source):
		err = fmt.Errorf("source_profile %s forms a cycle: give one of the profiles a key", source)
	default:
		key, err = m.roleOf(cc, files, append(chain, source))
	}
	if err != nil {
		return credentials.Value{}, fmt.Errorf("AWS profile %s: %w", name, err)
	}
	return m.AssumeRole(cc, key, p.role())
}

// credentialSource returns the key that a value of credential_source stands for.
func (m Machine) credentialSource(cc *credentials.CredContext, name string) (v credentials.Value, err error) {
	switch {
	case name == "Environment":
		v, err = m.Variables(cc)
	case name != "Ec2InstanceMetadata" && name != "EcsContainer":
		return v, errors.New("invalid credential_source: expected Environment, Ec2InstanceMetadata or EcsContainer")
	case !m.IsOperators && m.Getenv(InstanceRoleVariable) != "true":
		return v, fmt.Errorf("credential_source %s needs the worker's variable %s=true", name, InstanceRoleVariable)
	case name == "EcsContainer" && m.containerURL() != "":
		v, err = parseRole(m.containerDocument(cc.Context))
	case name == "Ec2InstanceMetadata" && m.hasInstanceService():
		v, err = parseRole(m.instanceDocument(cc.Context))
	}
	if err == nil && v.AccessKeyID == "" {
		return v, fmt.Errorf("credential_source %s has no credentials", name)
	}
	return v, err
}
