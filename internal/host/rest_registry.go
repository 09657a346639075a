package host

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/httptransport"
	"ottla.dev/ottla/internal/sys/vfs"
)

// restRegistry is the schema registry of the REST proxy. The node's own registry is called in the process, after the
// check that its listener would make, because the proxy cannot present a caller's certificate. Any other
// registry gets the caller's Authorization header.
type restRegistry struct {
	url     string            // "" if there is no registry
	own     *Server           // nil for another registry
	network http.RoundTripper // nil for the node's own
}

func newRESTRegistry(props Properties, l Launch) (restRegistry, error) {
	addresses := append(props.List("schema.registry.url"), nodeRegistry(l.node.Settings, l.schemas).url)
	if addresses[0] == "" {
		return restRegistry{}, nil
	}
	base, err := url.Parse(strings.TrimRight(serviceaddr.WithScheme(addresses[0]), "/"))
	if err != nil || base.Host == "" || base.User != nil {
		return restRegistry{}, errors.New("invalid schema.registry.url: expected http://host:port or " +
			"https://host:port, without credentials, because the proxy uses the registry as its caller")
	}
	if own := l.schemas; own != nil && own.ofNode {
		// A registry that only requires a client certificate has a check that no ACL replaces.
		followsACLs := own.http.Users() != nil || !own.http.Authenticates()
		if followsACLs && (&localRegistry{node: *l.node, urls: own.http.URLs()}).isAt(base) {
			return restRegistry{url: base.String(), own: own}, nil
		}
	}

	trust := Properties{}
	for name, value := range props.Under("schema.registry.ssl.truststore.") {
		trust["ssl.truststore."+name] = value
	}
	options := httptransport.Options{Proxy: httptransport.FromEnvironment}
	if len(trust) > 0 {
		if options.TLS, err = cert.FollowHTTPS(vfs.OS(), trust); err != nil {
			return restRegistry{}, fmt.Errorf("schema.registry.ssl.truststore: %w", err)
		}
	}
	return restRegistry{url: base.String(), network: httptransport.New(options)}, nil
}

// as returns the registry for one caller, or nil if there is none.
func (r restRegistry) as(user restUser, by httpauth.Caller, authorization string) restclient.Call {
	if r.url == "" {
		return nil
	}
	transport := callerTransport{registry: r, user: user, by: by, authorization: authorization}
	return restclient.Endpoint{URL: r.url, Transport: transport}.Call
}

// callerTransport sends the registry requests of one caller of the REST proxy.
type callerTransport struct {
	registry      restRegistry
	user          restUser
	by            httpauth.Caller
	authorization string
}

func (t callerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if t.registry.own == nil {
		if t.authorization != "" {
			r = r.Clone(r.Context())
			r.Header.Set("Authorization", t.authorization)
		}
		return t.registry.network.RoundTrip(r)
	}
	need := httpauth.RegistryPermission(r)
	isAllowed, err := t.allowed(r.Context(), need)
	if err != nil {
		return nil, fmt.Errorf("cannot check the caller's permissions with the cluster: %w", err)
	}
	if isAllowed {
		r = r.WithContext(httpauth.WithSender(r.Context(), t.sender()))
		return InProcess{t.registry.own.backend.Handler()}.RoundTrip(r)
	}
	denial := errorReply(http.StatusForbidden, restDenied,
		fmt.Sprintf("%s is not authorized: the request requires %s", t.user.principal, need))
	return InProcess{http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { denial.write(w) })}.RoundTrip(r)
}

// sender returns nil if the registry's listener would not restrict the caller.
func (t callerTransport) sender() *httpauth.Sender {
	switch users := t.registry.own.http.Users(); {
	case users == nil:
		return nil
	case t.user.principal == model.Anonymous():
		return users.Sender(httpauth.Caller{Address: t.by.Address, Local: t.by.Local})
	}
	return httpauth.SenderWith(func() ([]kgo.Opt, error) { return t.user.options, nil })
}

func (t callerTransport) allowed(ctx context.Context, need httpauth.Permission) (bool, error) {
	switch users := t.registry.own.http.Users(); {
	case users == nil, need.Level == httpauth.Public:
		return true, nil
	case t.user.principal == model.Anonymous():
		guest := httpauth.Caller{Address: t.by.Address, Local: t.by.Local}
		denied, err := users.Denied(ctx, guest, []httpauth.Permission{need})
		if errors.Is(err, httpauth.ErrCredentials) {
			return false, nil
		}
		return !denied[need], err
	case need.Level == httpauth.AnyUser:
		return true, nil
	}
	// Only the registration of a new schema gets here, so a client is not worth keeping.
	cl, err := kgo.NewClient(t.user.options...)
	if err != nil {
		return false, err
	}
	defer cl.Close()
	return httpauth.Allowed(ctx, cl, need)
}
