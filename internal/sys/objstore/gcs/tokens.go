package gcs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/sys/objstore/bearer"
)

const (
	credentialsVariable = "GOOGLE_APPLICATION_CREDENTIALS" //nolint:gosec // the name of a variable
	maxCredentialsBytes = 1 << 20
	maxPathBytes        = 1024
	// metadataAddress is metadata.google.internal, without a dependency on DNS.
	metadataAddress = "169.254.169.254"
	// metadataDialTimeout is short, because outside Google Cloud that address usually drops the packets.
	metadataDialTimeout = 2 * time.Second
	// assumedLifetime applies to a token without a usable expiry. The status 401 ends its use earlier.
	assumedLifetime = 5 * time.Minute
)

// A TokenFunc returns an access token, and its expiry or the zero time. The store calls it again before the token
// expires, and after the server has rejected the token. The calls of one store do not overlap.
type TokenFunc = func(context.Context) (token string, expiry time.Time, err error)

// FixedToken returns the TokenFunc of a token that cannot be renewed.
func FixedToken(token string) TokenFunc {
	return func(context.Context) (string, time.Time, error) { return token, time.Time{}, nil }
}

// expiring returns a token with an expiry. An expiry in the past may come from a wrong clock, so the server decides.
func expiring(value string, expiry time.Time) bearer.Token {
	lifetime := time.Until(expiry)
	if lifetime <= 0 {
		lifetime = assumedLifetime
	}
	return bearer.Token{Value: strings.TrimSpace(value), Lifetime: lifetime}
}

// tokenTimeout is shorter than the timeout of an attempt, so that the error for a silent issuer names the issuer.
func (c Config) tokenTimeout() time.Duration { return c.Policy.Timeout / 4 * 3 }

func (c Config) issuerClient() *http.Client {
	return c.newClient(c.tokenTimeout(), httptransport.New(httptransport.Options{Proxy: proxyUnlessLinkLocal}))
}

// Tokens returns the access tokens of the credentials in c, for another service of Google than the store. Spaces
// separate several scopes, and "" stands for all services. It does no I/O.
func (c Config) Tokens(scope string) (func(context.Context) (string, error), error) {
	c = c.withDefaults()
	c.Endpoint = defaultEndpoint // an emulator of the store says nothing about the other service
	c.scope = cmp.Or(scope, platformScope)
	cache, err := c.tokens()
	if err != nil {
		return nil, err
	}
	return cache.Get, nil
}

// tokens chooses the credentials. It returns nil for anonymous requests.
func (c Config) tokens() (*bearer.Cache, error) {
	hasKey := len(c.Key) > 0
	fetch := c.defaultToken
	switch {
	case hasKey && c.Token != nil, c.Anonymous && (hasKey || c.Token != nil):
		return nil, errors.New("conflicting Google credentials: choose a key, an access token or anonymous access")
	case c.Token != nil:
		fetch = func(ctx context.Context) (bearer.Token, error) {
			value, expiry, err := c.Token(ctx)
			return expiring(value, expiry), err
		}
	case c.Anonymous, c.usesEmulator():
		return nil, nil
	case hasKey:
		key, err := parseUntrustedKey(c.Key)
		if err != nil {
			return nil, fmt.Errorf("invalid Google key: %w", err)
		}
		fetch = func(ctx context.Context) (bearer.Token, error) {
			return key.accessToken(ctx, c.issuerClient(), c.scope)
		}
	case c.NoAmbient:
		return nil, errors.New("no Google credentials: configure a service account's key or an access token")
	}
	return bearer.NewCache(fetch, c.tokenTimeout()), nil
}

// defaultToken searches for Application Default Credentials in the order of Google's libraries. It reads the file for
// each token, so a rotated key needs no restart.
func (c Config) defaultToken(ctx context.Context) (bearer.Token, error) {
	named := c.Getenv(credentialsVariable)
	path := cmp.Or(named, c.gcloudFile())
	if path == "" {
		return c.metadataToken(ctx)
	}
	if strings.Contains(named, `"type"`) || strings.Contains(named, "PRIVATE KEY") || len(named) > maxPathBytes {
		// The error for a missing file would repeat the key, which may also be in base64.
		return bearer.Token{}, objstore.Permanent(errors.New(
			credentialsVariable + " must be the path of a file, not its contents"))
	}
	text, err := c.ReadFile(path)
	if named == "" && err != nil { // also if a service may not enter the directory that HOME names
		return c.metadataToken(ctx)
	}
	var key *credentials
	if err == nil {
		key, err = parseCredentials(text)
	}
	if err == nil && key.subjectFile() != "" { // x/oauth2 opens this file itself, so ReadFile must allow it first
		_, err = c.ReadFile(key.subjectFile())
	}
	if err != nil {
		return bearer.Token{}, objstore.Permanent(fmt.Errorf(
			"cannot use the Google credentials in %s: %w; correct the file or %s", path, err, credentialsVariable))
	}
	return key.accessToken(ctx, c.issuerClient(), c.scope)
}

// gcloudFile returns the file that "gcloud auth application-default login" writes, or "" without a home directory.
func (c Config) gcloudFile() string {
	const name = "application_default_credentials.json"
	if dir := c.Getenv("CLOUDSDK_CONFIG"); dir != "" {
		return filepath.Join(dir, name)
	}
	if home := c.Getenv("HOME"); home != "" {
		return filepath.Join(home, ".config", "gcloud", name)
	}
	return ""
}

// metadataToken requests a token for the identity of a GKE pod or a Compute Engine instance.
func (c Config) metadataToken(ctx context.Context) (bearer.Token, error) {
	const none = "no Google credentials: set " + credentialsVariable +
		` to a key file, or run "gcloud auth application-default login"`
	if c.NoMetadata || strings.EqualFold(c.Getenv("NO_GCE_CHECK"), "true") {
		return bearer.Token{}, objstore.Permanent(errors.New(none))
	}
	host := cmp.Or(c.Getenv("GCE_METADATA_HOST"), metadataAddress)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet,
		"http://"+host+"/computeMetadata/v1/instance/service-accounts/default/token", nil)
	if err != nil || strings.Contains(host, "/") {
		return bearer.Token{}, objstore.Permanent(errors.New("invalid GCE_METADATA_HOST: use host or host:port"))
	}
	req.Header.Set("Metadata-Flavor", "Google")
	transport := httptransport.New(httptransport.Options{Proxy: httptransport.Direct, DialTimeout: metadataDialTimeout})
	token, err := bearer.Request(c.newClient(0, transport), req)
	if err != nil { // not permanent: GKE's server can fail during the first seconds of a pod
		return token, fmt.Errorf("%s, or give the instance or pod a service account (metadata server: %w)", none, err)
	}
	return token, nil
}
