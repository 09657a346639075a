package s3

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/sys/objstore"
)

// OpenWithProperties opens the store of an Iceberg table. It uses the key in Iceberg's storage properties, or else
// the credentials of the process.
func OpenWithProperties(loc objstore.Location, properties map[string]string) (objstore.Store, error) {
	return Options{}.OpenWithProperties(loc, properties)
}

// OpenWithProperties opens the store of an Iceberg table. A key in Iceberg's storage properties takes precedence
// over o.Credentials.
func (o Options) OpenWithProperties(loc objstore.Location, properties map[string]string) (objstore.Store, error) {
	key := credentials.Value{
		AccessKeyID:     properties["s3.access-key-id"],
		SecretAccessKey: properties["s3.secret-access-key"],
		SessionToken:    properties["s3.session-token"],
	}
	if (key.AccessKeyID == "") != (key.SecretAccessKey == "") {
		return nil, errors.New("set both s3.access-key-id and s3.secret-access-key, or neither")
	}
	if key.AccessKeyID != "" {
		o.Credentials = func(*credentials.CredContext) (credentials.Value, error) { return key, nil }
	}
	switch value := properties["s3.path-style-access"]; {
	case strings.EqualFold(value, "true"):
		o.lookup = minio.BucketLookupPath
	case strings.EqualFold(value, "false"):
		o.lookup = minio.BucketLookupDNS
	}
	return o.open(loc, settingNames{
		endpoint:   "the catalog's S3 endpoint",
		region:     "the catalog's S3 region (client.region or ottla.iceberg.region)",
		encryption: "the catalog property s3.sse.type to s3, or to kms with s3.sse.key",
	})
}

// InstanceRoleVariable is how a worker's operator lets connectors use the machine's role. No connector property
// can do that.
const InstanceRoleVariable = "OTTLA_S3_INSTANCE_ROLE"

// ConnectorChain is the Source for a connector, whose Machine has only what the worker allows. keyProperties names
// the connector's own properties for a key, for the error if there are no credentials.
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
func Keys(source Source) func(ctx context.Context) (id, secret, sessionToken string, err error) {
	cache := NewCredentials(source, func() time.Duration { return objstore.DefaultPolicy().Timeout })
	transport := httptransport.New(httptransport.Options{Proxy: httptransport.FromEnvironment})
	sts := httptransport.NewClient(transport, 0, httptransport.NoRedirects)
	return func(ctx context.Context) (id, secret, sessionToken string, err error) {
		v, err := cache.GetWithContext(&credentials.CredContext{Client: sts, Context: ctx})
		return v.AccessKeyID, v.SecretAccessKey, v.SessionToken, err
	}
}
