package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/text/textfile"
)

// tokenTimeout bounds one request to the token endpoint.
const tokenTimeout = 10 * time.Second

// A TokenSource returns the current OAuth token of a client.
type TokenSource func() (string, error)

func oauthBearer(props map[string]string, fs vfs.FS) (sasl.Mechanism, error) {
	current, err := Tokens(props, fs)
	if err != nil {
		return nil, err
	}
	return TokenMechanism(func(context.Context) (oauth.Auth, error) {
		token, err := current()
		return oauth.Auth{Token: token}, err
	}), nil
}

// Tokens returns the tokens of a client with OAUTHBEARER. A token is read from a file, or requested with
// the client credentials grant (RFC 6749, section 4.4). The client ID, secret and scope are
// properties since Apache Kafka 4.1 (KIP-1139), and JAAS options in earlier versions.
func Tokens(props map[string]string, fs vfs.FS) (TokenSource, error) {
	const property = "sasl.oauthbearer.token.endpoint.url"
	endpoint, err := url.Parse(props[property])
	if err != nil || endpoint.Scheme != "file" && endpoint.Scheme != "https" && endpoint.Scheme != "http" ||
		endpoint.Path == "" {
		return nil, fmt.Errorf("invalid %s: expected https://… for a token endpoint, or file:///… for a token file",
			property)
	}
	if endpoint.Scheme == "file" {
		return func() (string, error) {
			// The file is read each time, because it is replaced before the token expires.
			text, err := vfs.ReadFile(fs, filepath.FromSlash(endpoint.Path), config.MaxFile)
			if err == nil {
				text, err = textfile.Decode(text)
			}
			return strings.TrimSpace(string(text)), err
		}, nil
	}
	options := map[string]string{}
	if text := props["sasl.jaas.config"]; text != "" {
		m, err := config.ParseJAAS(text)
		if err != nil {
			return nil, fmt.Errorf("sasl.jaas.config: %w", err)
		}
		options = m.Options
	}
	credentials := clientcredentials.Config{
		TokenURL:     endpoint.String(),
		ClientID:     cmp.Or(props["sasl.oauthbearer.client.credentials.client.id"], options["clientId"]),
		ClientSecret: cmp.Or(props["sasl.oauthbearer.client.credentials.client.secret"], options["clientSecret"]),
		Scopes:       strings.Fields(cmp.Or(props["sasl.oauthbearer.scope"], options["scope"])),
	}
	if credentials.ClientID == "" || credentials.ClientSecret == "" {
		return nil, errors.New(
			"OAUTHBEARER requires sasl.oauthbearer.client.credentials.client.id and .client.secret, " +
				"or clientId and clientSecret in sasl.jaas.config")
	}
	trust, err := cert.FollowHTTPS(fs, options)
	if err != nil {
		return nil, fmt.Errorf("ssl options in sasl.jaas.config: %w", err)
	}
	transport := httptransport.New(httptransport.Options{Proxy: httptransport.FromEnvironment, TLS: trust})
	client := httptransport.NewClient(transport, tokenTimeout, httptransport.AllRedirects)
	tokens := credentials.TokenSource(context.WithValue(context.Background(), oauth2.HTTPClient, client))
	return func() (string, error) {
		token, err := tokens.Token()
		if err != nil {
			return "", fmt.Errorf("cannot obtain a token from %s: %v", endpoint.Redacted(), err) //nolint:errorlint // must not pass for a network error of the cluster
		}
		return token.AccessToken, nil
	}, nil
}

// tokenMechanism is franz-go's OAUTHBEARER mechanism, except that it reports the reason that a
// broker gives for rejecting a token.
type tokenMechanism struct{ sasl.Mechanism }

// ErrTokenRejected is the error of a connection whose token the broker has rejected.
var ErrTokenRejected = errors.New("the broker rejected the token")

// TokenMechanism returns the OAUTHBEARER mechanism for the tokens that get returns.
func TokenMechanism(get func(context.Context) (oauth.Auth, error)) sasl.Mechanism {
	return tokenMechanism{oauth.Oauth(get)}
}

func (m tokenMechanism) Authenticate(ctx context.Context, host string) (sasl.Session, []byte, error) {
	s, first, err := m.Mechanism.Authenticate(ctx, host)
	return tokenSession{s}, first, err
}

type tokenSession struct{ sasl.Session }

func (s tokenSession) Challenge(response []byte) (done bool, next []byte, err error) {
	if len(response) > 0 {
		return false, nil, fmt.Errorf("%w: %s; check its expiry time and audience", ErrTokenRejected, response)
	}
	return s.Session.Challenge(response)
}
