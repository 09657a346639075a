package s3

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"ottla.dev/ottla/internal/sys/awskeys"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/objstore/httpstore"
	"ottla.dev/ottla/internal/sys/retry/httpretry"
)

// A RegionError says that a region is unknown or contradicts the endpoint.
type RegionError struct{ error }

// NewClient returns a client for bucket, and whether its region is one of Amazon's that minio-go does not know:
// a new or a mistyped one. It does no I/O. Errors call the endpoint by the name of its setting.
func NewClient(
	endpoint *url.URL, bucket string, options *minio.Options, setting string,
) (client *minio.Core, unknownRegion bool, err error) {
	newHost, err := checkRegion(endpoint, options.Region, setting)
	if err != nil {
		return nil, false, err
	}
	client, err = minio.NewCore(endpoint.Host, options)
	if err != nil {
		return nil, false, err
	}
	client.SetS3EnableDualstack(strings.Contains(endpoint.Host, ".dualstack."))
	if newHost == "" {
		return client, false, nil
	}
	// This is the library's only way to fix the host, and does nothing else. It excludes names with dots.
	client.SetS3TransferAccelerate(newHost)
	if strings.Contains(bucket, ".") {
		return nil, false, RegionError{fmt.Errorf("unknown region %q; if it is a new one, "+
			"use a bucket without dots in its name, or set %s to a PrivateLink endpoint", options.Region, setting)}
	}
	return client, true, nil
}

// checkRegion returns the host of a region whose requests minio-go would send to another one, and ""
// for other regions. For Amazon S3, the library replaces the host with that of the region, and with
// that of us-east-1 if it does not know the region.
func checkRegion(endpoint *url.URL, region, setting string) (newHost string, _ error) {
	if !s3utils.IsAmazonEndpoint(*endpoint) {
		return "", nil
	}
	// A presigned URL is the only way to see that host. With a region and a key, it needs no request.
	probe, err := minio.New(endpoint.Host, &minio.Options{
		Creds:  credentials.NewStaticV4("probe", "probe", ""),
		Region: region,
	})
	if err != nil {
		return "", err
	}
	target, err := probe.PresignedGetObject(context.Background(), "probe", "probe", time.Minute, nil)
	if err != nil {
		return "", err
	}
	// What the library takes for the host's region can also be "accelerate", or start with "fips-".
	named := strings.TrimPrefix(s3utils.GetRegionFromURL(*endpoint), "fips-")
	if named != region && strings.ContainsAny(named, "0123456789") {
		return "", RegionError{fmt.Errorf("the region is %s, but %s is in %s; correct one", region, setting, named)}
	}
	wellFormed := regexp.MustCompile(`^[a-z]+(-[a-z]+)+-[0-9]+$`).MatchString(region)
	switch {
	case strings.Contains(target.Host, "."+region+".") || strings.HasSuffix(target.Host, endpoint.Host):
		return "", nil
	case !wellFormed:
		return "", RegionError{fmt.Errorf(
			"unknown region %q of Amazon S3; correct it, or set %s if the store is not under amazonaws.com",
			region, setting)}
	case named == region:
		return endpoint.Host, nil
	}
	return awskeys.Host("s3", region), nil
}

// Response returns the store's error response, or the zero value for another error.
func Response(err error) (r minio.ErrorResponse) {
	errors.As(err, &r)
	return r
}

func retriable(err error) bool {
	r := Response(err)
	switch r.Code {
	case "RequestTimeout", "RequestError", "InternalError", "BadDigest", "IncompleteBody",
		"ExpiredToken", "ExpiredTokenException":
		return true
	case "SlowDown", "SlowDownRead", "SlowDownWrite", "Throttling", "ThrottlingException", "RequestLimitExceeded",
		"RequestThrottled": // some stores throttle with status 400
		return true
	case preconditionFailed, "ConditionalRequestConflict": // S3 requires a new upload
		return false
	}
	// A status of 200 is a completion that failed after its response had started.
	return r.StatusCode <= http.StatusOK || httpretry.Transient(r.StatusCode)
}

// Request is objstore.Retry for one request to S3. It retries what S3 says may be retried, and renews keys
// that have expired. The client must be set to make a single attempt.
func Request[T any](
	ctx context.Context, policy objstore.Policy, keys *credentials.Credentials, send func(context.Context) (T, error),
) (T, error) {
	return objstore.Retry(ctx, policy, func(ctx context.Context) (T, error) {
		objstore.Progress(ctx) // tells an enclosing call that this one is still at work
		result, err := send(ctx)
		return result, classify(err, keys)
	})
}

// classify marks an error that is permanent, and prepares the retry of one that is not.
func classify(err error, keys *credentials.Credentials) error {
	if code := Response(err).Code; code == "ExpiredToken" || code == "ExpiredTokenException" {
		keys.Expire()
	}
	if err != nil && !retriable(err) {
		return objstore.Permanent(err)
	}
	return err
}

// Body returns a range of data as the body of a request. Reading it counts as progress.
func Body(ctx context.Context, data io.ReaderAt, offset, length int64) io.Reader {
	return httpstore.Body(ctx, io.NewSectionReader(data, offset, length))
}
