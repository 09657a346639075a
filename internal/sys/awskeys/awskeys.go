// Package awskeys finds and renews AWS credentials, for the S3 client and for Amazon MSK. Of minio-go it links only
// the requests to the Security Token Service.
//
// The search has the order of botocore, the library of the aws command, and a test compares the two. If a profile is of
// an unsupported kind, the search fails, because the next source would be another identity.
//
// Amazon's own module, aws-sdk-go-v2/config, cannot replace this package. That module reads the variables and files of
// the process, whereas a connector may see only what its worker allows.
package awskeys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

const (
	renewalMargin = 5 * time.Minute
	// renewalRetry is the time between attempts to renew keys that still work. Requests wait during an attempt.
	renewalRetry = time.Minute
)

// ErrNoSecretKey means that the environment has the ID of a key, but not its secret.
var ErrNoSecretKey = errors.New("AWS_SECRET_ACCESS_KEY is not set")

// A Source finds credentials. It returns credentials without an ID if it is not set up.
type Source func(*credentials.CredContext) (credentials.Value, error)

// First returns the answer of the first source that is set up.
func First(cc *credentials.CredContext, sources ...Source) (credentials.Value, error) {
	for _, source := range sources {
		if v, err := source(cc); err != nil || v.AccessKeyID != "" {
			return v, err
		}
	}
	return credentials.Value{}, nil
}

// A CredentialsError is a failure to get credentials, as opposed to a failure of the store.
type CredentialsError struct{ error }

func (e CredentialsError) Unwrap() error { return e.error }

// NewCredentials returns credentials that come from find and are renewed before they expire.
// timeout returns the timeout of a request to the store.
func NewCredentials(find Source, timeout func() time.Duration) *credentials.Credentials {
	return credentials.New(&provider{find: find, timeout: timeout})
}

// A provider needs no lock, because minio-go serializes its calls.
type provider struct {
	find    Source
	timeout func() time.Duration
	renew   time.Time
	last    credentials.Value
}

func (p *provider) IsExpired() bool { return !time.Now().Before(p.renew) }

func (p *provider) Retrieve() (credentials.Value, error) {
	return credentials.Value{}, errors.New("credentials were requested outside a request")
}

func (p *provider) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	// minio-go removes the request's deadline, and all later requests wait for this call. It ends
	// before the request does, so that the error names the service that is silent.
	ctx, cancel := context.WithTimeout(cc.Context, p.timeout()/2)
	defer cancel()
	if !p.IsExpired() { // only the store's rejection of the keys causes a call before its time
		p.last = credentials.Value{}
	}
	v, err := p.find(&credentials.CredContext{Client: cc.Client, Context: ctx})
	if err != nil {
		return p.keepLast(err)
	}
	valid := renewalMargin // after which a file is read again
	if !v.Expiration.IsZero() {
		valid = max(time.Until(v.Expiration)-renewalMargin, time.Until(v.Expiration)/2)
	}
	p.renew = time.Now().Add(valid)
	v.SignerType = credentials.SignatureV4
	p.last = v
	return v, nil
}

// keepLast returns the temporary keys whose renewal has failed, for as long as they may work.
func (p *provider) keepLast(failure error) (credentials.Value, error) {
	valid := min(time.Until(p.last.Expiration), renewalRetry)
	if errors.Is(failure, errInstanceRole) {
		// Amazon may accept a role's keys beyond their expiry while its metadata service is down.
		valid = renewalRetry
	}
	if p.last.Expiration.IsZero() || valid <= 0 {
		return credentials.Value{}, CredentialsError{failure}
	}
	p.renew = time.Now().Add(valid)
	return p.last, nil
}

// A Machine is where credentials are looked for. Its sources replace minio-go's providers, which read any
// variable and any file; a connector may see only those that its worker allows.
type Machine struct {
	Getenv   func(name string) string
	ReadFile func(name string) ([]byte, error)
	Region   string // of the Security Token Service
	// IsOperators is false for a connector, whose profile may run no program, and may use the machine's role only
	// with InstanceRoleVariable.
	IsOperators bool
}

// Variables is the Source of the key in the environment.
func (m Machine) Variables(*credentials.CredContext) (credentials.Value, error) {
	v := credentials.Value{
		AccessKeyID:     cmp.Or(m.Getenv("AWS_ACCESS_KEY_ID"), m.Getenv("AWS_ACCESS_KEY")),
		SecretAccessKey: cmp.Or(m.Getenv("AWS_SECRET_ACCESS_KEY"), m.Getenv("AWS_SECRET_KEY")),
		SessionToken:    cmp.Or(m.Getenv("AWS_SESSION_TOKEN"), m.Getenv("AWS_SECURITY_TOKEN")),
	}
	if v.AccessKeyID != "" && v.SecretAccessKey == "" {
		return v, ErrNoSecretKey
	}
	return v, nil
}

// WebIdentity is the Source of the role that a token file gives access to, as on EKS. The profile supplies what the
// variables leave out.
func (m Machine) WebIdentity(cc *credentials.CredContext) (v credentials.Value, _ error) {
	name := m.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE")
	if name == "" {
		return v, nil
	}
	p := m.selected()
	role := Role{
		ARN:         cmp.Or(m.Getenv("AWS_ROLE_ARN"), p["role_arn"]),
		SessionName: cmp.Or(m.Getenv("AWS_ROLE_SESSION_NAME"), p["role_session_name"], defaultSessionName),
	}
	return m.assumeWithToken(cc, name, role, "AWS_ROLE_ARN")
}

// assumeWithToken exchanges a web identity token for credentials of a role. origin is where the role was named.
func (m Machine) assumeWithToken(
	cc *credentials.CredContext, tokenFile string, role Role, origin string,
) (v credentials.Value, _ error) {
	token, err := m.ReadFile(tokenFile)
	if err != nil {
		return v, fmt.Errorf("cannot read the web identity token: %w", err)
	}
	sts := credentials.STSWebIdentity{
		Client: withSessionName(cc.Client, role.SessionName),

		STSEndpoint: m.STSEndpoint(), RoleARN: role.ARN,
		GetWebIDTokenExpiry: func() (*credentials.WebIdentityToken, error) {
			return &credentials.WebIdentityToken{Token: strings.TrimSpace(string(token))}, nil
		},
	}
	if v, err = sts.RetrieveWithCredContext(cc); err != nil {
		return v, fmt.Errorf("cannot assume the role %q of %s with the web identity token: %w", role.ARN, origin, err)
	}
	return v, nil
}

// A Role is an IAM role to assume.
type Role struct{ ARN, SessionName, ExternalID string }

// AssumeRole exchanges a key for temporary credentials of a role.
func (m Machine) AssumeRole(cc *credentials.CredContext, key credentials.Value, role Role) (credentials.Value, error) {
	sts := credentials.STSAssumeRole{STSEndpoint: m.STSEndpoint(), Options: credentials.STSAssumeRoleOptions{
		AccessKey:       key.AccessKeyID,
		SecretKey:       key.SecretAccessKey,
		SessionToken:    key.SessionToken,
		Location:        m.Region,
		RoleARN:         role.ARN,
		RoleSessionName: role.SessionName,
		ExternalID:      role.ExternalID,
	}}
	v, err := sts.RetrieveWithCredContext(cc)
	if err != nil {
		return v, fmt.Errorf("cannot assume the role %s: %w", role.ARN, err)
	}
	return v, nil
}
