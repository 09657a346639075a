// Package s3 is the object store back end for Amazon S3 and compatible servers, on minio-go. It also has
// what the S3 sink connector shares with it: the search for credentials, the choice of a region's host, and the
// rules for retries. A node reaches it through package cloud.
package s3

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/minio/minio-go/v7"

	"ottla.dev/ottla/internal/sys/awskeys"
	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/vfs"
)

const (
	defaultRegion = "us-east-1"
	// idleConnections is enough for the parallel reads of a broker.
	idleConnections = 64
	// idleTimeout is below the 20 seconds after which Amazon S3 closes a connection.
	idleTimeout         = 15 * time.Second
	maxCredentialsBytes = 1 << 20
)

// Options replaces the defaults of a store.
type Options struct {
	Getenv    func(name string) string          // nil means the environment of the process
	ReadFile  func(name string) ([]byte, error) // nil means the files of the machine
	Policy    objstore.Policy                   // without a timeout, objstore.DefaultPolicy
	PartBytes int64                             // of a multipart upload; 0 means 16 MiB
	// Credentials replaces the search for credentials.
	Credentials awskeys.Source

	lookup    minio.BucketLookupType
	transport http.RoundTripper // nil means newTransport
}

// settingNames are the names of a location's parts in the user's configuration, for error messages.
type settingNames struct{ endpoint, region, encryption string }

// Open returns the store at an s3:// location, with the credentials of the process. It sends no request.
func Open(loc objstore.Location) (objstore.Store, error) {
	return Options{}.Open(loc)
}

// Open returns the store at an s3:// location. It sends no request.
func (o Options) Open(loc objstore.Location) (objstore.Store, error) {
	return o.open(loc, settingNames{
		endpoint: "ottla.tier.endpoint",
		region:   "ottla.tier.region",
		encryption: "ottla.tier.sse.algorithm to AES256, or to aws:kms with ottla.tier.sse.kms.key.id; " +
			"a restore also takes --sse and --sse-kms-key-id",
	})
}

func (o Options) open(loc objstore.Location, names settingNames) (objstore.Store, error) {
	address, err := objstore.ParseLocation(loc)
	if err != nil {
		return nil, err
	}
	if o.Getenv == nil {
		o.Getenv = os.Getenv
	}
	if o.Policy.Timeout == 0 {
		o.Policy = objstore.DefaultPolicy()
	}
	if o.ReadFile == nil {
		o.ReadFile = func(name string) ([]byte, error) { return vfs.ReadFile(vfs.OS(), name, maxCredentialsBytes) }
	}
	machine := awskeys.Machine{Getenv: o.Getenv, ReadFile: o.ReadFile}
	machine.Region = cmp.Or(loc.Region, machine.ConfiguredRegion(), defaultRegion)
	if o.Credentials == nil {
		o.Credentials = machine.UsualChain
	}
	if o.transport == nil {
		o.transport = newTransport(o.Policy.Timeout, machine.TLS())
	}
	endpoint, lookup, err := chooseEndpoint(machine, loc.Endpoint, o.lookup)
	if err != nil {
		return nil, err
	}
	sse, err := Encryption(loc.SSEAlgorithm, loc.SSEKMSKeyID)
	if err != nil {
		return nil, err
	}
	b := &bucket{
		name:      address.Bucket,
		keys:      awskeys.NewCredentials(o.Credentials, func() time.Duration { return o.Policy.Timeout }),
		policy:    o.Policy,
		settings:  names,
		sse:       sse,
		partBytes: cmp.Or(o.PartBytes, defaultPartBytes),
	}
	options := &minio.Options{
		Creds:        b.keys,
		Secure:       endpoint.Scheme == "https",
		Transport:    o.transport,
		BucketLookup: lookup,
		Region:       machine.Region,
		MaxRetries:   1, // one attempt
	}
	b.client, _, err = NewClient(endpoint, b.name, options, names.endpoint)
	if err != nil {
		return nil, err
	}
	return objstore.Prefixed(newStore(b), address.Prefix), nil
}

func newTransport(timeout time.Duration, trust httptransport.TLS) *http.Transport {
	return httptransport.New(httptransport.Options{
		Proxy:            httptransport.FromEnvironment,
		TLS:              trust,
		DialTimeout:      timeout,
		HandshakeTimeout: timeout,
		IdleTimeout:      idleTimeout,
		IdlePerHost:      idleConnections,
		RawBodies:        true,
	})
}

// explain adds the code of an error response and the likely remedy, and marks the error if it is permanent.
func (b *bucket) explain(err error) error {
	if err == nil || errors.As(err, new(awskeys.CredentialsError)) {
		return err
	}
	if errors.As(err, new(*tls.CertificateVerificationError)) {
		return objstore.Permanent(fmt.Errorf("%w; name the store's certificate authority in SSL_CERT_FILE", err))
	}
	if dial := new(net.OpError); errors.As(err, &dial) && dial.Op == "dial" {
		return fmt.Errorf("%w; check that the store is running, and its endpoint and region", dial)
	}
	r := Response(err)
	if isLocked(err) {
		return fmt.Errorf("%w: %s: %w", objstore.ErrLocked, r.Code, err)
	}
	remedy := ""
	switch r.Code {
	case "":
		return err
	case "NoSuchKey":
		// minio-go makes up this code for any status 404, such as that of a web server.
		if r.XMLName.Local != "" {
			return objstore.ErrNotFound
		}
		remedy = "; the answer is not that of an S3 server, so check the endpoint"
	case "NoSuchBucket":
		err = objstore.MissingBucketError{Bucket: "bucket " + b.name, Cause: err}
	case "InvalidAccessKeyId", "SignatureDoesNotMatch", "InvalidToken", "ExpiredToken", "ExpiredTokenException":
		remedy = "; check the AWS credentials"
	case "RequestTimeTooSkewed":
		remedy = "; correct this machine's clock"
	case accessDenied:
		err = deniedError{err}
		remedy = "; the credentials need s3:GetObject, s3:PutObject, s3:DeleteObject, s3:AbortMultipartUpload, " +
			"s3:ListBucket and s3:ListBucketMultipartUploads on the bucket " + b.name
	case "PermanentRedirect", "AuthorizationHeaderMalformed", "IllegalLocationConstraintException":
		remedy = "; set " + b.settings.region + " to " + cmp.Or(r.Region, "the bucket's region")
	case "InvalidObjectState":
		remedy = "; restore the object from its archive class, and remove the lifecycle rule that moved it there"
	}
	err = fmt.Errorf("%s (HTTP %d): %w%s", r.Code, r.StatusCode, classify(err, b.keys), remedy)
	return objstore.Throttled(err, r.StatusCode, nil)
}
