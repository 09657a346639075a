package schemacheck

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/sys/vfs"
)

// idleTimeout keeps a connection for the requests of one lookup, and closes it soon after the node stops.
const idleTimeout = 2 * time.Second

// Configured returns the registry that a broker's confluent.* properties name, or nil if they name none.
//
// A mistake in these properties fails the lookups, and not the node: files from Confluent Server often have them
// although no topic validates.
func Configured(s *config.Config, fs vfs.FS) *Registry {
	urls, err := registryURLs(s)
	if err != nil {
		return &Registry{transport: func() (http.RoundTripper, error) { return nil, err }}
	}
	if len(urls) == 0 {
		return nil
	}
	transport := sync.OnceValues(func() (http.RoundTripper, error) { return newTransport(s, fs) })
	return &Registry{urls: urls, transport: transport}
}

func registryURLs(s *config.Config) (urls []*url.URL, _ error) {
	login := s.String(config.ConfluentBasicAuthUserInfo)
	switch strings.ToUpper(s.String(config.ConfluentBasicAuthCredentialsSource)) {
	case "", "USER_INFO":
	case "URL":
		login = ""
	default:
		return nil, fmt.Errorf("%s must be USER_INFO or URL", config.ConfluentBasicAuthCredentialsSource)
	}
	for _, text := range strings.Fields(strings.ReplaceAll(s.String(config.ConfluentSchemaRegistryURL), ",", " ")) {
		u, err := url.Parse(strings.TrimRight(text, "/"))
		if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
			// The text may contain a password.
			return nil, fmt.Errorf("%s must be a list of http:// or https:// URLs", config.ConfluentSchemaRegistryURL)
		}
		if login != "" {
			user, password, _ := strings.Cut(login, ":")
			u.User = url.UserPassword(user, password)
		}
		urls = append(urls, u)
	}
	return urls, nil
}

func newTransport(s *config.Config, fs vfs.FS) (http.RoundTripper, error) {
	ssl := make(map[string]string)
	for key, value := range s.Static() {
		if name, ok := strings.CutPrefix(key, config.SchemaTLSPrefix); ok {
			ssl["ssl."+name] = value
		}
	}
	options := httptransport.Options{
		Proxy:            httptransport.FromEnvironment,
		DialTimeout:      requestTimeout,
		HandshakeTimeout: requestTimeout,
		IdleTimeout:      idleTimeout,
	}
	if len(ssl) > 0 {
		settings, err := config.ClientSSL(ssl)
		if err == nil {
			options.TLS, err = cert.FollowClient(fs, settings, "")
		}
		if err != nil {
			return nil, fmt.Errorf("the broker's %s* properties: %w; correct them and restart it",
				config.SchemaTLSPrefix, err)
		}
	}
	return httptransport.New(options), nil
}
