package s3

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/minio/minio-go/v7/pkg/tags"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/sys/awskeys"
	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/sys/objstore"
	s3client "ottla.dev/ottla/internal/sys/objstore/s3"
)

// bucket is the client of the store. It is safe for concurrent use.
type bucket struct {
	name      string
	client    *minio.Core
	keys      *credentials.Credentials
	transport *http.Transport
	log       *slog.Logger

	retries          int
	backoff, timeout time.Duration
	partSize         int
	conditional      bool
	unknownRegion    bool // it is new or mistyped

	sse               encrypt.ServerSide
	acl, storageClass string
	tags              map[string]string // nil without tagging
	tagsOptional      bool
	tagsRejected      atomic.Bool

	probed, ignoresConditions atomic.Bool // see probeConditions
}

func newBucket(env connect.Env) (b *bucket, err error) {
	cfg := env.Config
	b = &bucket{
		name:         cfg.String("s3.bucket.name"),
		log:          env.Log,
		retries:      int(cfg.Int("s3.part.retries")),
		backoff:      cfg.Millis("s3.retry.backoff.ms"),
		timeout:      cfg.Millis("ottla.s3.timeout.ms"),
		partSize:     int(cfg.Int("s3.part.size")),
		conditional:  cfg.Bool("enable.conditional.writes"),
		acl:          cfg.String("s3.acl.canned"),
		storageClass: cfg.String("ottla.s3.storage.class"),
		tagsOptional: cfg.String("s3.object.behavior.on.tagging.error") == "ignore",
	}
	b.keys = awskeys.NewCredentials(newProvider(env).retrieve, func() time.Duration { return b.timeout })
	switch {
	case s3utils.CheckValidBucketName(b.name) != nil:
		return nil, problem("s3.bucket.name",
			"invalid bucket name: give the name alone, and put a prefix in topics.dir")
	case (cfg.String("aws.access.key.id") == "") != (cfg.String("aws.secret.access.key") == ""):
		return nil, problem("aws.secret.access.key", "set both aws.access.key.id and aws.secret.access.key, or neither")
	case simpleName(cfg.String("s3.credentials.provider.class")) == assumeRoleClass &&
		cfg.String("s3.credentials.provider.sts.role.arn") == "":
		return nil, problem("s3.credentials.provider.sts.role.arn", assumeRoleClass+" needs the ARN of a role")
	}
	if b.sse, err = encryption(cfg); err != nil {
		return nil, err
	}
	if b.tags, err = fixedTags(cfg); err != nil {
		return nil, err
	}
	return b, b.connect(cfg, newProvider(env).machine)
}

// connect creates the client. The worker's machine supplies the endpoint if the connector names none.
func (b *bucket) connect(cfg connect.Config, machine awskeys.Machine) error {
	address := cmp.Or(cfg.String("store.url"), machine.S3Endpoint(), machine.Host("s3", cfg.String("s3.region")))
	if !strings.Contains(address, "://") {
		address = "https://" + address
	}
	u, err := objstore.ParseEndpoint(address)
	if err != nil {
		return problem("store.url",
			"invalid URL: use http://host:port or https://host:port, without credentials or a path")
	}
	proxy, err := proxyOf(cfg)
	if err != nil {
		return err
	}
	b.transport = httptransport.New(httptransport.Options{
		Proxy:       httptransport.Through(proxy),
		TLS:         machine.TLS(),
		IdleTimeout: 15 * time.Second,
		IdlePerHost: parallelUploads,
		RawBodies:   true,
	})
	options := &minio.Options{
		Creds: b.keys, Secure: u.Scheme == "https", Transport: b.transport, Region: cfg.String("s3.region"),
		BucketLookup: minio.BucketLookupDNS, MaxRetries: 1, // one attempt: request does the retrying
	}
	if options.Region == "" {
		return problem("s3.region", "the region is empty; for a store without regions, use us-east-1")
	}
	if cfg.Bool("s3.path.style.access.enabled") && !cfg.Bool("s3.wan.mode") {
		options.BucketLookup = minio.BucketLookupPath
	}
	b.client, b.unknownRegion, err = s3client.NewClient(u, b.name, options, "store.url")
	if errors.As(err, new(s3client.RegionError)) {
		return problem("s3.region", err.Error())
	}
	if err != nil {
		return problem("store.url", "invalid URL: "+err.Error())
	}
	if cfg.Bool("s3.wan.mode") {
		if cfg.String("store.url") != "" {
			return problem("s3.wan.mode", "Transfer Acceleration cannot be combined with store.url")
		}
		b.client.SetS3TransferAccelerate("s3-accelerate.amazonaws.com")
		b.unknownRegion = false
	}
	return nil
}

// proxyOf returns nil without a proxy. The environment's is never used.
func proxyOf(cfg connect.Config) (*url.URL, error) {
	address := cfg.String("s3.proxy.url")
	if address == "" {
		return nil, nil
	}
	proxy, err := url.Parse(address)
	if err != nil || proxy.Host == "" || proxy.Scheme != "http" && proxy.Scheme != "https" {
		return nil, problem("s3.proxy.url", "invalid URL: use http://host:port or https://host:port")
	}
	if user := cfg.String("s3.proxy.user"); user != "" {
		proxy.User = url.UserPassword(user, cfg.String("s3.proxy.password"))
	}
	return proxy, nil
}

func encryption(cfg connect.Config) (encrypt.ServerSide, error) {
	algorithm := cfg.String("s3.ssea.name")
	kms := cfg.String("s3.sse.kms.key.id")
	customer := cfg.String("s3.sse.customer.key")
	switch {
	case kms != "" && algorithm != "aws:kms":
		return nil, problem("s3.sse.kms.key.id", "a KMS key needs s3.ssea.name=aws:kms")
	case customer != "" && algorithm != "AES256":
		return nil, problem("s3.sse.customer.key", "a customer-provided key needs s3.ssea.name=AES256")
	case customer != "":
		key, err := base64.StdEncoding.DecodeString(customer)
		if err != nil || len(key) != 32 {
			return nil, problem("s3.sse.customer.key", "the key must be 32 bytes in base64")
		}
		return encrypt.NewSSEC(key)
	}
	return s3client.Encryption(algorithm, kms)
}

// customerKey returns the encryption that every request for an object must repeat, if any.
func (b *bucket) customerKey() encrypt.ServerSide {
	if b.sse != nil && b.sse.Type() == encrypt.SSEC {
		return b.sse
	}
	return nil
}

func fixedTags(cfg connect.Config) (map[string]string, error) {
	const property = "s3.object.tagging.key.value.pairs"
	if !cfg.Bool("s3.object.tagging") {
		return nil, nil
	}
	all := map[string]string{"startOffset": "0", "endOffset": "0", "recordCount": "0"}
	for _, pair := range cfg.List(property) {
		key, value, ok := strings.Cut(pair, ":")
		if !ok {
			return nil, problem(property, fmt.Sprintf("invalid tag %q: use key:value", pair))
		}
		all[key] = value
	}
	if _, err := tags.NewTags(all, true); err != nil { // minio-go would silently drop them
		return nil, problem(property, "invalid tags, counting the connector's own three: "+err.Error())
	}
	return all, nil
}

// request calls send until it succeeds or may not be retried; see objstore.Retry.
func request[T any](ctx context.Context, b *bucket, retries int, send func(context.Context) (T, error)) (T, error) {
	policy := objstore.Policy{
		Timeout: b.timeout,
		Retries: retries,
		Backoff: b.backoff,
		OnRetry: func(err error) { b.log.Warn("S3 request failed; retrying", "error", explain(err)) },
	}
	result, err := s3client.Request(ctx, policy, b.keys, send)
	if errors.Is(err, objstore.ErrStalled) {
		err = fmt.Errorf("timeout: %w (ottla.s3.timeout.ms)", err)
	}
	return result, err
}

// explain adds the code of an error response, and the remedy if there is a likely one.
func explain(err error) error {
	r := s3client.Response(err)
	remedy := ""
	switch r.Code {
	case "":
		return err
	case "NoSuchBucket":
		remedy = "; create the bucket, or correct s3.bucket.name"
	case "InvalidAccessKeyId", "SignatureDoesNotMatch", "InvalidToken", "ExpiredToken":
		remedy = "; check the credentials"
	case "AccessDenied":
		remedy = "; the credentials need s3:GetObject and s3:ListBucket, for a sink also s3:PutObject and " +
			"s3:AbortMultipartUpload, and the permissions for any tags, ACL or KMS key"
	case "PermanentRedirect", "AuthorizationHeaderMalformed", "IllegalLocationConstraintException":
		remedy = "; set s3.region to " + cmp.Or(r.Region, "the bucket's region")
	case "NotImplemented":
		remedy = "; remove the encryption, ACL or storage class that the store lacks, " +
			"or set enable.conditional.writes=false if it has no conditional writes"
	}
	return fmt.Errorf("%s (HTTP %d): %w%s", r.Code, r.StatusCode, err, remedy)
}

// check tests the address, credentials and bucket by reading an object that does not exist. Unlike
// the response to HEAD, that to GET names the cause of a failure.
func (b *bucket) check(ctx context.Context, prefix string, retries int) []connect.Problem {
	_, err := request(ctx, b, retries, func(ctx context.Context) (any, error) {
		body, _, _, err := b.client.GetObject(ctx, b.name, prefix+"ottla-access-check", minio.GetObjectOptions{})
		if err != nil {
			return nil, err
		}
		return nil, body.Close()
	})
	p := connect.Problem{Property: "s3.bucket.name"}
	switch code := s3client.Response(err).Code; {
	case err == nil, code == "NoSuchKey", code == "AccessDenied" && !b.conditional: // which needs only to write
		return nil
	case errors.As(err, new(awskeys.CredentialsError)), code == "InvalidAccessKeyId", code == "SignatureDoesNotMatch":
		p.Property = "aws.access.key.id"
	case code == "PermanentRedirect", code == "AuthorizationHeaderMalformed":
		p.Property = "s3.region"
	case code == "" && b.unknownRegion:
		p.Property = "s3.region"
	case code == "":
		p.Property = "store.url"
	}
	p.Message = fmt.Sprintf("cannot access the bucket %s at %s: %v", b.name, b.client.EndpointURL().Host, explain(err))
	return []connect.Problem{p}
}
