// Package ottlaclient reads a file of client settings, so that a Go program logs in as the `ottla` commands do.
//
//	settings, err := ottlaclient.Load("turnover.json")
//	if err != nil {
//		return err
//	}
//	registry := formats.NewRegistry(settings.RegistryURL, settings.HTTP)
//	err = streams.Run(ctx, b, streams.Config{ID: "turnover", Client: settings.Kafka})
package ottlaclient

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/clientfile"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/sys/vfs"
)

const (
	httpTimeout = 30 * time.Second
	// httpIdleTimeout is shorter than the time after which the registry closes an idle connection.
	httpIdleTimeout = 30 * time.Second
)

// Settings are what a program needs to connect to a cluster.
type Settings struct {
	// Kafka has the seed brokers, TLS and SASL, for kgo.NewClient or streams.Config.Client.
	Kafka []kgo.Opt
	// RegistryURL is the file's first schema registry, or "". It contains the password, so do not log it.
	RegistryURL string
	// HTTP trusts the file's CA, for requests to the registry.
	HTTP *http.Client
}

// Load reads a file of `ottla app create` in any of its formats, or other client properties with the names of Kafka or
// librdkafka. It uses only the properties that decide where a client connects and how it logs in; group.id and acks,
// for example, have no effect. Its errors contain no passwords.
func Load(path string) (Settings, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return Settings{}, fmt.Errorf("client settings: %w", err)
	}
	settings, err := parse(text, filepath.Dir(path))
	if err != nil {
		return Settings{}, fmt.Errorf("client settings %s: %w", path, err)
	}
	return settings, nil
}

func parse(text []byte, dir string) (s Settings, _ error) {
	props, err := clientfile.Parse(text, dir, new(clientfile.ReadFiles))
	if err != nil {
		return s, err
	}
	if err := client.TranslateLibrdkafka(props, os.ReadFile); err != nil {
		return s, err
	}
	servers := client.Servers(props["bootstrap.servers"])
	if len(servers) == 0 {
		return s, errors.New("bootstrap.servers is not set")
	}
	if err := clientfile.Check(props); err != nil {
		return s, err
	}
	security, err := client.Options(props, vfs.OS())
	if err != nil {
		return s, err
	}
	s.Kafka = append([]kgo.Opt{kgo.SeedBrokers(servers...)}, security...)

	options := httptransport.Options{Proxy: httptransport.FromEnvironment, IdleTimeout: httpIdleTimeout}
	if options.TLS, err = cert.FollowHTTPS(vfs.OS(), props); err != nil {
		return s, err
	}
	s.HTTP = httptransport.NewClient(httptransport.New(options), httpTimeout, httptransport.SecureRedirects)
	s.RegistryURL, err = registryURL(props)
	return s, err
}

func registryURL(props map[string]string) (string, error) {
	first, _, _ := strings.Cut(props[clientfile.RegistryURL], ",")
	if first == "" {
		return "", nil
	}
	u, err := url.Parse(strings.TrimSpace(first))
	if err != nil {
		return "", fmt.Errorf("%s is not a URL", clientfile.RegistryURL) // the cause could show a password
	}
	if user, password, ok := strings.Cut(props[clientfile.RegistryLogin], ":"); ok {
		u.User = url.UserPassword(user, password)
	}
	return u.String(), nil
}
