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

const (
	// targetPrefix starts the properties of this cluster's registry.
	targetPrefix = "target."
	// parallelReads is low because hosted registries limit the rate of requests.
	parallelReads = 4
	// idleTimeout lets the requests of one run share their connections, which saves each the round trips of a handshake.
	idleTimeout = 2 * time.Second
)

// A registry is a connection to the source's registry or to this cluster's.
type registry struct {
	restclient.Registry
	close func()
}

// openRegistry uses the properties that start with prefix, which is "" or targetPrefix. Its errors have no values.
func (cfg Config) openRegistry(prefix string) (registry, error) {
	return cfg.openPaced(prefix, new(pacer))
}

// openPaced is openRegistry with a pacer that outlasts the connection.
func (cfg Config) openPaced(prefix string, p *pacer) (registry, error) {
	props := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(cfg.Standby.Registry)) {
		name, isTarget := strings.CutPrefix(key, targetPrefix)
		name = strings.TrimPrefix(name, "schema.registry.")
		known := slices.Contains([]string{"url", "basic.auth.user.info", "basic.auth.credentials.source"}, name)
		if !known && !strings.HasPrefix(name, "ssl.") {
			return registry{}, fmt.Errorf("unsupported registry property %s: expected url, basic.auth.user.info "+
				"or ssl.*, with the prefix %s for this cluster's registry", key, targetPrefix)
		}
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

func endpointOf(props map[string]string, prefix string) (e restclient.Endpoint, _ error) {
	address, err := url.Parse(props["url"])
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
	address.User = nil
	e.URL = strings.TrimRight(address.String(), "/")
	e.Timeout = requestTimeout
	return e, nil
}

// contextOf returns the qualifier of a subject, such as ":.orders:", or "" in the default context.
func contextOf(subject string) string {
	rest, isQualified := strings.CutPrefix(subject, ":.")
	name, _, isClosed := strings.Cut(rest, ":")
	if !isQualified || !isClosed || name == "" {
		return ""
	}
	return ":." + name + ":"
}
