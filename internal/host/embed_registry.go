package host

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/schema/lookup"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/worker"
)

// localRegistry is the registry of a node, as the other services of that node reach it: in the process, without a
// password, and with the rights that the brokers give their principals.
type localRegistry struct {
	node    local.Node
	urls    []string // as its listeners are bound
	handler http.Handler
	isOpen  bool // its listener shows all schemas to every caller that it accepts
}

// localRegistryFor returns nil for a service that must use the registry's listener. An anonymous service is a guest
// like any other, and a principal of another cluster means nothing here.
func (l Launch) localRegistryFor(kafka Properties) *localRegistry {
	if l.schemas == nil || !l.schemas.ofNode {
		return nil
	}
	namesServers := kafka["producer.bootstrap.servers"] != "" || kafka["consumer.bootstrap.servers"] != ""
	isOfNode := isClientOf(*l.node, kafka) && !namesServers
	if !isOfNode || RestrictionOf(l.node, kafka) < byCredentials {
		return nil
	}
	return &localRegistry{
		node:    *l.node,
		urls:    l.schemas.http.URLs(),
		handler: l.schemas.backend.Handler(),
		isOpen:  l.schemas.http.Users() == nil,
	}
}

// isAt reports whether a request from this machine to a URL would reach the registry.
func (r *localRegistry) isAt(u *url.URL) bool {
	return slices.ContainsFunc(r.urls, func(text string) bool {
		bound, _ := url.Parse(text) // a bound address is valid
		isNamed := func(name string) bool { return strings.EqualFold(name, u.Hostname()) }
		return u.Port() == bound.Port() && slices.ContainsFunc(r.namesOf(bound), isNamed)
	})
}

// namesOf returns the host names of a listener that are known without a lookup.
func (r *localRegistry) namesOf(bound *url.URL) []string {
	const loopback = "127.0.0.1"
	names := []string{bound.Hostname()}
	configured, err := url.Parse(serviceaddr.WithScheme(r.node.Settings.String(config.OttlaRegistryListener)))
	if err == nil && configured.Port() == bound.Port() {
		names = append(names, configured.Hostname())
	}
	address, _ := netip.ParseAddr(bound.Hostname())
	if address.IsUnspecified() {
		for _, l := range r.node.Settings.Advertised() {
			names = append(names, l.Host)
		}
	}
	if address.IsUnspecified() || bound.Hostname() == loopback {
		names = append(names, loopback, "localhost")
	}
	return names
}

// readerAs is reader for the users of the PostgreSQL listener, who each read only the schemas of their topics.
func (r *localRegistry) readerAs(ctx context.Context, address string) func([]kgo.Opt) decode.Registry {
	if r.reader(ctx, address) == nil || r.isOpen {
		return nil
	}
	return func(options []kgo.Opt) decode.Registry {
		user := httpauth.SenderWith(func() ([]kgo.Opt, error) { return options, nil })
		return r.reader(httpauth.WithSender(ctx, user), address)
	}
}

// reader returns the schemas for SQL, with the rights of the httpauth.Sender of ctx if it has one. It returns nil if
// address names another registry, or has credentials. It is safe to call on nil.
func (r *localRegistry) reader(ctx context.Context, address string) decode.Registry {
	if r == nil {
		return nil
	}
	base, err := url.Parse(strings.TrimRight(serviceaddr.WithScheme(address), "/"))
	if err != nil || base.User != nil || !r.isAt(base) {
		return nil
	}
	endpoint := restclient.Endpoint{URL: base.String(), Transport: InProcess{r.handler}}
	return lookup.Registry(func(ctx context.Context, path string, into any) error {
		err := restclient.Call(endpoint.Call).Get(ctx, path, into)
		if status := restclient.Status(err); err != nil && !lookup.Rejected(status) && status != http.StatusForbidden {
			return decode.Unavailable(err)
		}
		return err
	}).Codecs(ctx)
}

// route returns how converters reach the registry. It is safe to call on nil.
func (r *localRegistry) route() worker.RegistryRoute {
	if r == nil {
		return nil
	}
	return func(network http.RoundTripper, connector *httpauth.Sender) http.RoundTripper {
		return converterTransport{registry: r, network: network, connector: connector}
	}
}

// converterTransport makes the check that the registry's listener would, for the principal of a connector.
type converterTransport struct {
	registry  *localRegistry
	network   http.RoundTripper
	connector *httpauth.Sender
}

func (t converterTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Header.Get("Authorization") != "" || !t.registry.isAt(r.URL) {
		return t.network.RoundTrip(r)
	}
	need := httpauth.RegistryPermission(r)
	isAllowed, err := t.connector.Allowed(r.Context(), need)
	switch {
	case err != nil:
		return nil, fmt.Errorf("cannot check the connector's permissions with the cluster: %w", err)
	case isAllowed && t.registry.isOpen:
		return InProcess{t.registry.handler}.RoundTrip(r)
	case isAllowed:
		return InProcess{t.registry.handler}.RoundTrip(r.WithContext(httpauth.WithSender(r.Context(), t.connector)))
	case RestrictionOf(&t.registry.node, nil) != byListener:
		return t.network.RoundTrip(r) // a guest may have the permission
	}
	const code = http.StatusForbidden
	denial := errorReply(code, code, "The connector's principal is not authorized: the request requires "+need.String())
	return InProcess{http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { denial.write(w) })}.RoundTrip(r)
}
