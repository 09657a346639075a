// Package gcs is the object store back end for Google Cloud Storage. It calls the JSON API with net/http, because
// Google's library would add tens of megabytes to the program.
//
// The back end makes no request about the bucket itself, so the role roles/storage.objectUser on the bucket is enough.
// Uploads and whole downloads are verified with CRC32C.
package gcs

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"time"

	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/vfs"
)

const (
	defaultEndpoint  = "https://storage.googleapis.com"
	emulatorVariable = "STORAGE_EMULATOR_HOST"
	// idleConnections is enough for the parallel reads of a broker.
	idleConnections = 64
	idleTimeout     = time.Minute
)

// A Config describes a store. It has at most one of Key, Token and Anonymous. Without any of them, the store uses
// Application Default Credentials.
type Config struct {
	Bucket string
	Prefix string
	// Endpoint is the URL of the server, which receives the access tokens. The default is STORAGE_EMULATOR_HOST, or
	// else Google's server. A store that uses that variable requests no token from Google.
	Endpoint    string
	KMSKeyName  string // encrypts new objects; empty for the bucket's default
	UserProject string // is billed for the requests to a Requester Pays bucket

	// Key is the JSON of a service account's key or of a user's credentials. It may come from an untrusted config: New
	// rejects the types of credentials that name files or programs, and any token URL but Google's.
	Key []byte
	// Token provides access tokens, such as the tokens that an Iceberg catalog vends.
	Token     TokenFunc
	Anonymous bool
	// NoAmbient turns Application Default Credentials off.
	NoAmbient bool
	// NoMetadata limits Application Default Credentials to files, as NO_GCE_CHECK=true does.
	NoMetadata bool

	// Getenv is nil for the environment of the process. For an external account, x/oauth2 reads the AWS variables and
	// GOOGLE_EXTERNAL_ACCOUNT_ALLOW_EXECUTABLES from the process in any case.
	Getenv func(name string) string
	// ReadFile reads the files of Application Default Credentials. It is nil for the files of the machine.
	ReadFile   func(name string) ([]byte, error)
	Policy     objstore.Policy // without a timeout, objstore.DefaultPolicy
	ChunkBytes int64           // of a resumable upload, rounded up to a multiple of 256 KiB; 0 means 16 MiB

	scope     string            // of the access tokens
	transport http.RoundTripper // replaces every transport in tests
}

// New returns a store. It does no I/O, so a store that is down can be opened.
func New(c Config) (objstore.Store, error) {
	address, err := objstore.ParseLocation(objstore.Location{URL: "gs://" + url.PathEscape(c.Bucket)})
	if err != nil {
		return nil, err
	}
	c = c.withDefaults()
	endpoint, err := c.endpoint()
	if err != nil {
		return nil, err
	}
	tokens, err := c.tokens()
	if err != nil {
		return nil, err
	}
	b := &bucket{
		name:        address.Bucket,
		endpoint:    endpoint.Scheme + "://" + endpoint.Host,
		kmsKeyName:  c.KMSKeyName,
		userProject: c.UserProject,
		tokens:      tokens,
		policy:      c.Policy,
		chunkBytes:  (c.ChunkBytes + chunkUnit - 1) / chunkUnit * chunkUnit,
	}
	b.client = c.newClient(0, httptransport.New(httptransport.Options{
		Proxy:            httptransport.FromEnvironment,
		DialTimeout:      c.Policy.Timeout,
		HandshakeTimeout: c.Policy.Timeout,
		IdleTimeout:      idleTimeout,
		IdlePerHost:      idleConnections,
		RawBodies:        true,
	}))
	// The timeout is longer than one request with the wait before its retry.
	once := objstore.Policy{Timeout: c.Policy.Timeout + 2*time.Minute}
	return objstore.Prefixed(store{Store: objstore.New(b, c.Policy), once: objstore.New(b, once)}, c.Prefix), nil
}

func (c Config) withDefaults() Config {
	if c.ReadFile == nil {
		c.ReadFile = func(name string) ([]byte, error) { return vfs.ReadFile(vfs.OS(), name, maxCredentialsBytes) }
	}
	if c.Getenv == nil {
		c.Getenv = os.Getenv
	}
	if c.Policy.Timeout == 0 {
		c.Policy = objstore.DefaultPolicy()
	}
	if c.ChunkBytes <= 0 {
		c.ChunkBytes = defaultChunkBytes
	}
	c.scope = storageScope
	return c
}

func (c Config) usesEmulator() bool { return c.Endpoint == "" && c.Getenv(emulatorVariable) != "" }

func (c Config) endpoint() (*url.URL, error) {
	if !c.usesEmulator() {
		return parseEndpoint(cmp.Or(c.Endpoint, defaultEndpoint))
	}
	host := c.Getenv(emulatorVariable)
	if !strings.Contains(host, "://") {
		host = "http://" + host
	}
	endpoint, err := parseEndpoint(host)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", emulatorVariable, err)
	}
	return endpoint, nil
}

// parseEndpoint also accepts the path of the API, which the endpoints of Google's Go library include.
func parseEndpoint(endpoint string) (*url.URL, error) {
	u, err := objstore.ParseEndpoint(strings.TrimSuffix(strings.TrimSuffix(endpoint, "/"), apiPath))
	// Google also rejects such a request, but only after the token has crossed the network unencrypted.
	if err == nil && u.Scheme != "https" && strings.HasSuffix(strings.ToLower(u.Hostname()), ".googleapis.com") {
		return nil, fmt.Errorf("the endpoint %s needs TLS; use https://", u.Hostname())
	}
	return u, err
}

func (c Config) newClient(timeout time.Duration, transport http.RoundTripper) *http.Client {
	if c.transport != nil {
		transport = c.transport
	}
	return httptransport.NewClient(transport, timeout, httptransport.NoRedirects)
}

// proxyUnlessLinkLocal keeps a proxy from seeing the credentials that an external account reads from the metadata
// service of AWS or Azure.
func proxyUnlessLinkLocal(r *http.Request) (*url.URL, error) {
	if address, err := netip.ParseAddr(r.URL.Hostname()); err == nil && address.IsLinkLocalUnicast() {
		return httptransport.Direct(r)
	}
	return httptransport.FromEnvironment(r)
}

// A store differs from objstore.New in that Put and Delete retry each of their requests, not the whole call. Otherwise
// a server that throttles one request in a hundred would fail every attempt to delete a thousand objects.
type store struct {
	objstore.Store
	once objstore.Store
}

func (s store) Put(ctx context.Context, key string, body io.ReaderAt, size int64) error {
	return s.once.Put(ctx, key, body, size)
}

func (s store) Delete(ctx context.Context, keys ...string) error {
	return s.once.Delete(ctx, keys...)
}
