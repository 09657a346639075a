package s3

import (
	"errors"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"ottla.dev/ottla/internal/sys/objstore"
)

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
