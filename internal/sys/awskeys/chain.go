package awskeys

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/sys/objstore"
)

// UsualChain looks for credentials in botocore's order.
func (m Machine) UsualChain(cc *credentials.CredContext) (credentials.Value, error) {
	const none = "no AWS credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the machine a role"
	m.IsOperators = true
	v, err := First(cc, m.Variables, m.profileRole, m.WebIdentity, m.Profile)
	if errors.Is(err, ErrNoSecretKey) {
		return v, objstore.Permanent(err)
	}
	if err != nil || v.AccessKeyID != "" {
		return v, err
	}
	if m.containerURL() == "" && !m.hasInstanceService() {
		return v, objstore.Permanent(errors.New(none))
	}
	v, err = m.InstanceRole(cc)
	if err != nil {
		return v, fmt.Errorf("%s (%w)", none, err)
	}
	return v, nil
}

// InstanceRoleVariable is how a worker's operator lets connectors use the machine's role. No connector property
// can do that.
const InstanceRoleVariable = "OTTLA_S3_INSTANCE_ROLE"

// ConnectorChain is the Source for a connector, whose Machine has only what the worker allows. keyProperties names
// the connector's own properties for a key, for the error if there are no credentials. The order is that of
// Amazon's Java library, which Kafka's connectors use: a web identity precedes every profile.
func (m Machine) ConnectorChain(keyProperties string) Source {
	return func(cc *credentials.CredContext) (credentials.Value, error) {
		sources := []Source{m.Variables, m.WebIdentity, m.Profile}
		if m.Getenv(InstanceRoleVariable) == "true" {
			sources = append(sources, m.InstanceRole)
		}
		v, err := First(cc, sources...)
		if errors.Is(err, ErrNoSecretKey) {
			return v, objstore.Permanent(fmt.Errorf("%w, or not listed in the worker's ottla.connect.allowed.env", err))
		}
		if err != nil || v.AccessKeyID != "" {
			return v, err
		}
		return v, objstore.Permanent(fmt.Errorf("no AWS credentials: set %s, or list the worker's AWS_* variables in "+
			"its ottla.connect.allowed.env; an instance or container role is used only if the worker has the variable "+
			"%s=true and lists it there too", keyProperties, InstanceRoleVariable))
	}
}

// Keys returns a function that yields the current key of a source, for signing requests to other services.
func (m Machine) Keys(source Source) func(ctx context.Context) (id, secret, sessionToken string, err error) {
	cache := NewCredentials(source, func() time.Duration { return objstore.DefaultPolicy().Timeout })
	transport := httptransport.New(httptransport.Options{Proxy: httptransport.FromEnvironment, TLS: m.TLS()})
	sts := httptransport.NewClient(transport, 0, httptransport.NoRedirects)
	return func(ctx context.Context) (id, secret, sessionToken string, err error) {
		v, err := cache.GetWithContext(&credentials.CredContext{Client: sts, Context: ctx})
		return v.AccessKeyID, v.SecretAccessKey, v.SessionToken, err
	}
}

// Static is the Source of one key.
func Static(id, secret, sessionToken string) Source {
	return func(*credentials.CredContext) (credentials.Value, error) {
		return credentials.Value{AccessKeyID: id, SecretAccessKey: secret, SessionToken: sessionToken}, nil
	}
}

// AsRole is the Source of a role that is assumed with the key of another source.
func (m Machine) AsRole(base Source, role Role) Source {
	return func(cc *credentials.CredContext) (credentials.Value, error) {
		key, err := base(cc)
		if err != nil {
			return key, err
		}
		return m.AssumeRole(cc, key, role)
	}
}

// NamedProfile is Profile for a caller that has no other source.
func (m Machine) NamedProfile(cc *credentials.CredContext) (credentials.Value, error) {
	v, err := m.Profile(cc)
	if err == nil && v.AccessKeyID == "" {
		return v, fmt.Errorf("AWS profile %s has no key, role_arn or credential_process", m.profileName())
	}
	return v, err
}
