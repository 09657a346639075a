package s3

import (
	"cmp"
	"fmt"
	"net"
	"net/url"

	"github.com/minio/minio-go/v7"

	"ottla.dev/ottla/internal/sys/awskeys"
	"ottla.dev/ottla/internal/sys/objstore"
)

// chooseEndpoint returns the server, and how requests name the bucket there. configured is valid or empty.
func chooseEndpoint(
	m awskeys.Machine, configured string, wanted minio.BucketLookupType,
) (*url.URL, minio.BucketLookupType, error) {
	custom := cmp.Or(configured, m.S3Endpoint())
	if custom == "" {
		// For Amazon S3, the library uses the host name unless the certificate cannot match the bucket's name.
		if wanted == minio.BucketLookupDNS {
			wanted = minio.BucketLookupAuto
		}
		endpoint, err := objstore.ParseEndpoint("https://" + m.Host("s3", m.Region))
		return endpoint, wanted, err
	}
	endpoint, err := objstore.ParseEndpoint(custom)
	if err != nil {
		return nil, wanted, fmt.Errorf("the profile's endpoint_url, AWS_ENDPOINT_URL_S3 or AWS_ENDPOINT_URL: %w", err)
	}
	hasNoSubdomains := net.ParseIP(endpoint.Hostname()) != nil
	if wanted == minio.BucketLookupAuto || hasNoSubdomains {
		return endpoint, minio.BucketLookupPath, nil
	}
	return endpoint, wanted, nil
}
