package awskeys

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

const defaultProfile = "default"

// A profile has the settings of one name in the config file and the credentials file.
type profile map[string]string

func (p profile) key() credentials.Value {
	return credentials.Value{
		AccessKeyID:     p["aws_access_key_id"],
		SecretAccessKey: p["aws_secret_access_key"],
		SessionToken:    p["aws_session_token"],
	}
}

func (p profile) hasKey() bool { return p.key().AccessKeyID != "" && p.key().SecretAccessKey != "" }

// hasRole ignores a role_arn without a source of credentials, which a tool may note next to the role's temporary key.
func (p profile) hasRole() bool {
	source := cmp.Or(p["source_profile"], p["credential_source"], p["web_identity_token_file"])
	return p["role_arn"] != "" && source != ""
}

// profiles has the profiles of a machine, by name.
type profiles map[string]profile

// add reads the text of a file. In the config file, the section of the profile "shop" is "profile shop".
func (all profiles) add(text []byte, sectionPrefix string) {
	name := ""
	for line := range strings.Lines(string(text)) {
		if rest, isHeading := strings.CutPrefix(strings.TrimSpace(line), "["); isHeading {
			section, _, _ := strings.Cut(rest, "]")
			section, isProfile := strings.CutPrefix(strings.TrimSpace(section), sectionPrefix)
			name = ""
			if isProfile || section == defaultProfile {
				name = strings.TrimSpace(section)
			}
		} else if key, value, isSetting := strings.Cut(line, "="); isSetting && name != "" {
			if all[name] == nil {
				all[name] = profile{}
			}
			all[name][strings.ToLower(strings.TrimSpace(key))] = strings.TrimSpace(value)
		}
	}
}

// sharedFile reads the file that a variable has named, or else a file of ~/.aws. The path is "" without either.
func (m Machine) sharedFile(named, usual string) (path string, text []byte, err error) {
	path = named
	if home := m.Getenv("HOME"); path == "" && home != "" {
		path = filepath.Join(home, ".aws", usual)
	}
	if path != "" {
		text, err = m.ReadFile(path)
	}
	return path, text, err
}

// Profile is the Source of a profile in the shared credentials and config files: its role, or else its key.
func (m Machine) Profile(cc *credentials.CredContext) (v credentials.Value, _ error) {
	namedConfig := m.Getenv("AWS_CONFIG_FILE")
	_, config, err := m.sharedFile(namedConfig, "config")
	if err != nil && namedConfig != "" && !errors.Is(err, fs.ErrNotExist) {
		return v, fmt.Errorf("cannot read the AWS config file: %w", err)
	}
	namedFile := m.Getenv("AWS_SHARED_CREDENTIALS_FILE")
	path, text, unreadable := m.sharedFile(namedFile, "credentials")
	inCredentials := profiles{}
	inCredentials.add(text, "")
	all := profiles{}
	all.add(config, "profile ")
	all.add(text, "") // the credentials file takes precedence

	name := cmp.Or(m.Getenv("AWS_PROFILE"), defaultProfile)
	isExplicit := namedFile != "" || m.Getenv("AWS_PROFILE") != ""
	switch {
	case all[name].hasRole():
		return m.roleOf(cc, all, []string{name})
	case all[name].hasKey():
		return all[name].key(), nil
	case path == "", !isExplicit && inCredentials[name] == nil: // a config file often has only a region
		return v, nil
	case unreadable != nil:
		return v, fmt.Errorf("cannot read the AWS credentials file: %w", unreadable)
	}
	return v, fmt.Errorf("profile %s in %s has no aws_access_key_id and aws_secret_access_key, and no role_arn with "+
		"source_profile; other kinds of profile are not supported", name, path)
}

// roleOf assumes the role of the last profile in a chain, in which each is the source_profile of its predecessor.
func (m Machine) roleOf(cc *credentials.CredContext, all profiles, chain []string) (v credentials.Value, err error) {
	name := chain[len(chain)-1]
	p := all[name]
	role := Role{
		ARN:         p["role_arn"],
		SessionName: cmp.Or(p["role_session_name"], defaultSessionName),
		ExternalID:  p["external_id"],
	}
	var key credentials.Value
	switch source := p["source_profile"]; {
	case p["web_identity_token_file"] != "":
		return m.assumeWithToken(cc, p["web_identity_token_file"], role, "profile "+name)
	case p["mfa_serial"] != "":
		err = errors.New("mfa_serial is not supported: select a profile without it")
	case source == "":
		key, err = m.credentialSource(cc, p["credential_source"])
	case all[source].hasKey(): // as in Amazon's libraries, so a profile can be its own source
		key = all[source].key()
	case slices.Contains(chain, source):
		err = fmt.Errorf("source_profile %s forms a cycle: give one of the profiles a key", source)
	case all[source].hasRole():
		key, err = m.roleOf(cc, all, append(chain, source))
	default:
		err = fmt.Errorf("source_profile %s has neither a key nor a role in the files that can be read", source)
	}
	if err != nil {
		return v, fmt.Errorf("AWS profile %s: %w", name, err)
	}
	return m.AssumeRole(cc, key, role)
}

// credentialSource returns the key that a value of credential_source stands for.
func (m Machine) credentialSource(cc *credentials.CredContext, name string) (v credentials.Value, err error) {
	switch name {
	case "Environment":
		v, err = m.Variables(cc)
	case "Ec2InstanceMetadata", "EcsContainer":
		if !m.IsOperators && m.Getenv(InstanceRoleVariable) != "true" {
			return v, fmt.Errorf("credential_source %s needs the worker's variable %s=true", name, InstanceRoleVariable)
		}
		if m.hasMetadataService() {
			v, err = m.InstanceRole(cc)
		}
	default:
		return v, errors.New("invalid credential_source: expected Environment, Ec2InstanceMetadata or EcsContainer")
	}
	if err == nil && v.AccessKeyID == "" {
		return v, fmt.Errorf("credential_source %s has no credentials", name)
	}
	return v, err
}
