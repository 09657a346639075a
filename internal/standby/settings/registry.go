package settings

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file creates the HTTP clients with which schemas are copied from the source's schema registry to this cluster's.
// A standby's definition has the properties of both in one map: "url" is the source's registry, and "target.url" is
// this cluster's. The values can contain passwords, even in a URL, so errors name a property but never quote its value.

const (
	// targetPrefix starts the properties of this cluster's registry.
	targetPrefix = "target."
	// parallelReads is low because hosted registries limit the rate of requests.
	parallelReads = 4
	// idleTimeout lets the requests of one run share their connections, which saves each the round trips of a
	// handshake.
	idleTimeout = 2 * time.Second
)

// A registry is a connection to the source's registry or to this cluster's.
type registry struct {
	restclient.Registry
	close func()
}

// openRegistry returns a client of the source's registry if prefix is "", and of this cluster's if it is targetPrefix.
func (cfg Config) openRegistry(prefix string) (registry, error) {
	return cfg.openPaced(prefix, new(pacer))
}

// openPaced is like openRegistry, but limits the rate of requests with p, which the caller can keep from one run to the
// next.
func (cfg Config) openPaced(prefix string, p *pacer) (registry, error) {
	props := map[string]string{}
	// Check the properties of both registries, in a fixed order, so that the same mistake always gives the same error.
	for _, key := range slices.Sorted(maps.Keys(cfg.Standby.Registry)) {
		name, isTarget := strings.CutPrefix(key, targetPrefix)
		// Also accept the names that Confluent's serializers use, such as schema.registry.url.
		name = strings.TrimPrefix(name, "schema.registry.")
		known := slices.Contains([]string{"url", "basic.auth.user.info", "basic.auth.credentials.source"}, name)
		if !known && !strings.HasPrefix(name, "ssl.") {
			return registry{}, fmt.Errorf("unsupported registry property %s: expected url, basic.auth.user.info "+
				"or ssl.*, with the prefix %s for this cluster's registry", key, targetPrefix)
		}
		// Use only the properties of the requested registry.
		if isTarget == (prefix == targetPrefix) {
			props[name] = cfg.Standby.Registry[key]
		}
	}
	endpoint, err := endpointOf(props, prefix)
	if err != nil {
		return registry{}, err
	}
	reg := registry{close: func() {}}
	if endpoint.Transport = cfg.Transport; endpoint.Transport == nil {
		if cfg.FS == nil {
			cfg.FS = vfs.OS()
		}
		trust, err := cert.FollowHTTPS(cfg.FS, props)
		if err != nil {
			return registry{}, fmt.Errorf("the registry properties %sssl.*: %w", prefix, err)
		}
		transport := httptransport.New(httptransport.Options{
			Proxy: httptransport.FromEnvironment, TLS: trust, IdlePerHost: parallelReads, IdleTimeout: idleTimeout,
		})
		endpoint.Transport = transport
		reg.close = transport.CloseIdleConnections
	}
	reg.Call = p.paced(endpoint.Call)
	return reg, nil
}

// endpointOf returns a registry's URL and login. basic.auth.user.info takes precedence over a login in the URL.
func endpointOf(props map[string]string, prefix string) (e restclient.Endpoint, _ error) {
	address, err := url.Parse(props["url"])
	// Confluent's clients accept several URLs separated by commas, which url.Parse can take for a single URL. The error
	// of url.Parse is dropped, because it quotes the URL.
	if err != nil || address.Host == "" || address.Scheme != "http" && address.Scheme != "https" ||
		strings.Contains(address.Host+address.Path, ",") {
		return e, fmt.Errorf("the registry property %surl must be one http:// or https:// URL", prefix)
	}
	e.Login = address.User
	if info := props["basic.auth.user.info"]; info != "" {
		user, password, found := strings.Cut(info, ":")
		if !found {
			return e, fmt.Errorf("the registry property %sbasic.auth.user.info must be user:password", prefix)
		}
		e.Login = url.UserPassword(user, password)
	}
	// Keep the password out of the URL, which can appear in errors.
	address.User = nil
	e.URL = strings.TrimRight(address.String(), "/")
	e.Timeout = requestTimeout
	return e, nil
}

// contextOf returns the qualifier of a subject, such as ":.orders:", or "" in the default context. A context is a
// namespace of a registry, with its own subjects and schema IDs.
func contextOf(subject string) string {
	rest, isQualified := strings.CutPrefix(subject, ":.")
	name, _, isClosed := strings.Cut(rest, ":")
	if !isQualified || !isClosed || name == "" {
		return ""
	}
	return ":." + name + ":"
}
