package host

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/restproxy"
	"ottla.dev/ottla/internal/security/revoke"
	"ottla.dev/ottla/internal/sys/listener"
)

// When Alice posts a record with her password, the REST proxy connects to the brokers with that password, so her ACLs
// and quotas apply. That does not work for a client certificate, whose key the proxy lacks, or for an ACL that names a
// host, because the brokers would see the node's address. In both cases the node connects, and assumes her principal
// and address before its first request (Node.DialAs).

// Confluent's error codes.
const (
	restUnauthenticated = 40101
	restDenied          = 40301
)

func unauthenticated(message string) error {
	return &restproxy.Error{Code: restUnauthenticated, Message: message}
}

// A restUser is an authenticated caller.
type restUser struct {
	principal model.Principal
	groups    []string  // from its token
	mechanism string    // that has accepted its password; "" for other credentials
	expires   time.Time // of its token; zero for other credentials
	options   []kgo.Opt // connect with its own credentials; nil for a certificate
}

// identify authenticates the sender of a request. A failure is a *restproxy.Error.
func (c *restCallers) identify(r *http.Request) (restproxy.Caller, error) {
	user, err := c.authenticate(r, httpauth.GuestOf(r))
	if err != nil {
		return restproxy.Caller{}, err
	}
	return c.callerOf(r, user)
}

// identifyUntilEnd is identify for the start of a request. It calls end with the response if the user is deleted or the
// token expires meanwhile, because a poll or a stream that waits would not notice.
func (c *restCallers) identifyUntilEnd(r *http.Request, end context.CancelCauseFunc) (restproxy.Caller, error) {
	sessions := c.node.Running.Sessions()
	mark := sessions.Mark()
	user, err := c.authenticate(r, httpauth.GuestOf(r))
	if err != nil {
		return restproxy.Caller{}, err
	}
	// Other requests are short, and are not worth the lock of the sessions.
	waits := r.Method == http.MethodGet || r.ContentLength < 0
	switch {
	case waits && user.mechanism != "":
		revoked := func() { end(unauthenticated("authentication failed: the user's credentials were revoked")) }
		remove := sessions.Add(mark, revoke.Session{User: user.principal.Name, Mechanism: user.mechanism, End: revoked})
		context.AfterFunc(r.Context(), remove)
	case !user.expires.IsZero():
		expired := func() { end(unauthenticated("authentication failed: " + httpauth.ErrExpired.Error())) }
		timer := time.AfterFunc(time.Until(user.expires), expired)
		context.AfterFunc(r.Context(), func() { timer.Stop() })
	}
	return c.callerOf(r, user)
}

func (c *restCallers) callerOf(r *http.Request, user restUser) (restproxy.Caller, error) {
	by := httpauth.GuestOf(r)
	authorization := r.Header.Get("Authorization")
	key := sha256.Sum256([]byte(c.salt + authorization))
	caller := restproxy.Caller{
		Identity: user.principal.String(),
		Scope:    fmt.Sprintf("%q", slices.Sorted(slices.Values(user.groups))),
		Key:      string(key[:]),
	}

	// The brokers cannot tell an anonymous caller on this machine from the proxy, which then needs no super user.
	isLocalGuest := by.Local && user.principal == model.Anonymous()
	byHost := !isLocalGuest && c.node.Running.HasHostACLs(user.principal, user.groups...)
	if byHost {
		caller.Scope += " at " + by.Address.String()
	}
	if byHost || user.options == nil {
		if strings.TrimSpace(c.node.Settings.String(config.SuperUsers)) == "" {
			return restproxy.Caller{}, &restproxy.Error{Code: restDenied, Message: "the proxy can act for a client " +
				"certificate, or apply ACLs that name hosts, only if the nodes' principals are in super.users"}
		}
		user.options = assume(c.node, user.principal, by.Address, user.groups...)
	}
	caller.Options = user.options
	caller.Registry = c.registry.as(user, by, authorization)
	return caller, nil
}

// authenticate ignores a kind of credentials that no listener accepts, because a reverse proxy may have checked them.
func (c *restCallers) authenticate(r *http.Request, by httpauth.Caller) (restUser, error) {
	if name, password, ok := r.BasicAuth(); ok && c.passwords != nil {
		return c.byPassword(r.Context(), by, name, password)
	}
	if token := listener.BearerOf(r); token != "" && c.tokens != nil {
		return c.byToken(r.Context(), by, token)
	}
	// Where all clients have the same rights, a certificate is ignored, so that the node need not be a super user.
	who := localACLs{c.node}.principalOn(c.listeners, by)
	if who != model.Anonymous() && RestrictionOf(&c.node, nil) != Unrestricted {
		return restUser{principal: who}, nil
	}
	if c.requiresLogin() {
		return restUser{}, unauthenticated("authentication is required: send " + strings.Join(c.ways(), ", or "))
	}
	// The addresses of a listener for clients, such as published ports, may be unreachable from the node.
	isInterBroker := func(l config.Listener) bool { return l.Name == c.node.Settings.InterBroker() }
	l := c.listeners[max(0, slices.IndexFunc(c.listeners, isInterBroker))]
	return restUser{principal: model.Anonymous(), options: listenerOptions(c.node, l, false)}, nil
}

func (c *restCallers) byPassword(ctx context.Context, by httpauth.Caller, name, password string) (restUser, error) {
	if err := c.checkCertificate(c.passwords.listener, by); err != nil {
		return restUser{}, err
	}
	mechanism, err := c.passwords.PasswordLogin(ctx, name, password)
	if err != nil {
		return restUser{}, c.loginError(err, by)
	}
	return restUser{
		principal: model.Principal{Type: model.UserPrincipal, Name: name},
		mechanism: mechanism.Name(),
		options:   append(slices.Clip(c.passwords.options), kgo.SASL(mechanism)),
	}, nil
}

func (c *restCallers) byToken(ctx context.Context, by httpauth.Caller, text string) (restUser, error) {
	if err := c.checkCertificate(c.tokens.listener, by); err != nil {
		return restUser{}, err
	}
	token, err := c.tokens.TokenLogin(ctx, text)
	if err != nil {
		return restUser{}, c.loginError(err, by)
	}
	return restUser{
		principal: model.Principal{Type: model.UserPrincipal, Name: token.User},
		groups:    token.Groups,
		expires:   token.Expires,
		options:   token.Options,
	}, nil
}

// checkCertificate keeps a password or token from being enough where the SASL listener also requires a certificate.
func (c *restCallers) checkCertificate(l config.Listener, by httpauth.Caller) error {
	if clientAuth(c.node, l) == tls.RequireAndVerifyClientCert && !trustsCertificate(c.node, l, by) {
		return unauthenticated("the cluster also requires a client certificate: send one over HTTPS")
	}
	return nil
}

func (c *restCallers) loginError(err error, by httpauth.Caller) error {
	if errors.Is(err, httpauth.ErrCredentials) {
		c.log.Info("HTTP authentication failed", "client", by.Address) // the name may be a mistyped password
		return unauthenticated("authentication failed: " + err.Error())
	}
	c.log.Warn("cannot check credentials with the cluster", "client", by.Address, "error", err)
	return &restproxy.Error{
		Code:    http.StatusServiceUnavailable,
		Message: "cannot check the credentials with the cluster; the node's log has the cause",
	}
}

// identifyKey is the context key of a function that identifies the request's sender.
type identifyKey struct{}

// identifiedCaller is restproxy.Config.Caller for a request that has passed through identifying.
func identifiedCaller(r *http.Request) (restproxy.Caller, error) {
	return r.Context().Value(identifyKey{}).(func() (restproxy.Caller, error))()
}

// identifying prepares a request for identifiedCaller, which the proxy calls on all routes except its probes.
func (c *restCallers) identifying(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body := &recheckedBody{ReadCloser: r.Body, callers: c, request: r}
		ctx, cancel := context.WithCancelCause(r.Context())
		defer cancel(nil)
		inner := r.WithContext(context.WithValue(ctx, identifyKey{}, func() (restproxy.Caller, error) {
			caller, err := c.identifyUntilEnd(r, cancel)
			if failure, ok := errors.AsType[*restproxy.Error](err); ok && failure.Code == restUnauthenticated {
				listener.Challenge(w.Header(), c.passwords != nil, c.tokens != nil)
			}
			body.identity = caller.Identity
			body.scope = caller.Scope
			body.checked = time.Now()
			return caller, err
		}))
		if r.Body != http.NoBody {
			inner.Body = body
		}
		next.ServeHTTP(w, inner)
	})
}

// A recheckedBody fails once its sender could no longer start the request. A v3 stream can stay open for days, and
// must end when its password is replaced.
type recheckedBody struct {
	io.ReadCloser
	callers *restCallers
	request *http.Request

	identity string // of the caller; "" until it is identified
	scope    string
	checked  time.Time
	failed   error
}

// recheckInterval keeps a fast stream from verifying a certificate at each read.
const recheckInterval = 100 * time.Millisecond

// Read checks after reading, because the wait for data can be long.
func (b *recheckedBody) Read(p []byte) (int, error) {
	if b.failed != nil {
		return 0, b.failed
	}
	n, err := b.ReadCloser.Read(p)
	if n == 0 || b.identity == "" || time.Since(b.checked) < recheckInterval {
		return n, err
	}
	if b.failed = b.recheck(); b.failed != nil {
		return 0, b.failed
	}
	return n, err
}

func (b *recheckedBody) recheck() error {
	caller, err := b.callers.identify(b.request)
	b.checked = time.Now()
	if err == nil && (caller.Identity != b.identity || caller.Scope != b.scope) {
		return &restproxy.Error{
			Code:    http.StatusServiceUnavailable,
			Message: "the ACLs that name hosts have changed: start a new request",
		}
	}
	return err
}
