package host

import (
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/kafka/config"
)

// This file finds the ways in which the callers of the REST proxy can log in: the same as on the broker's listeners.

// restCallers identifies the callers of the REST proxy (rest_caller.go). It does not change after newRESTCallers.
type restCallers struct {
	node      local.Node
	log       *slog.Logger
	listeners []config.Listener // of the broker, for users
	salt      string
	cacheTime time.Duration
	registry  restRegistry

	passwords, tokens *saslLogin // nil if no listener accepts them
}

// A saslLogin checks credentials on one listener of the broker.
type saslLogin struct {
	*httpauth.Users
	listener config.Listener
	options  []kgo.Opt // without credentials
}

func newRESTCallers(props Properties, l Launch) (_ *restCallers, err error) {
	n := *l.node
	c := &restCallers{node: n, log: l.Log, listeners: listenersForUsers(n), salt: rand.Text()}
	if name := props["ottla.rest.broker.listener"]; name != "" {
		c.listeners = slices.DeleteFunc(slices.Clone(n.Settings.BrokerListeners()), func(l config.Listener) bool {
			return !strings.EqualFold(l.Name, name)
		})
		if len(c.listeners) == 0 {
			return nil, fmt.Errorf("invalid ottla.rest.broker.listener %q: expected a name from listeners", name)
		}
	}
	if c.cacheTime, err = restKind().cacheTime(props); err != nil {
		return nil, err
	}
	if c.registry, err = newRESTRegistry(props, l); err != nil {
		return nil, err
	}
	for _, protocol := range []string{"SASL_SSL", "SASL_PLAINTEXT"} {
		for _, listener := range c.listeners {
			if listener.Protocol == protocol {
				err = errors.Join(err, c.addSASL(listener))
			}
		}
	}

	switch method := props["authentication.method"]; {
	case err != nil:
		return nil, err
	case c.requiresLogin() && len(c.ways()) == 0:
		return nil, errors.New("the node requires authentication, but no listener accepts a password, " +
			"an OAuth token or a client certificate: add a SASL listener with SCRAM")
	case !c.requiresLogin() && method != "" && !strings.EqualFold(method, "none"):
		return nil, fmt.Errorf("authentication.method is %s, but callers log in as users of the cluster, "+
			"which requires no authentication: add a SASL listener with SCRAM", method)
	}
	return c, nil
}

// addSASL uses a listener for each kind of credentials that no earlier listener accepts.
func (c *restCallers) addSASL(l config.Listener) error {
	enabled := c.node.Settings.For(l.Name, "").List(config.SASLEnabledMechanisms)
	// On a SASL listener, the node's certificate gives no principal. See checkCertificate.
	needsCertificate := clientAuth(c.node, l) == tls.RequireAndVerifyClientCert
	cfg := httpauth.UsersConfig{
		Servers:   []string{c.node.ClientAddress(l)},
		Options:   listenerOptions(c.node, l, needsCertificate),
		CacheTime: c.cacheTime,
		Sessions:  sessionsOf(c.node),
	}
	if slices.Contains(enabled, config.OAuthBearer) {
		cfg.Tokens = tokensOn(c.node, l, needsCertificate)
	}
	// PLAIN is last, because it reveals the password.
	for _, name := range []string{config.ScramSHA512, config.ScramSHA256, config.Plain} {
		if slices.Contains(enabled, name) {
			cfg.Mechanisms = append(cfg.Mechanisms, name)
		}
	}
	if cfg.Tokens == nil && len(cfg.Mechanisms) == 0 {
		return nil
	}
	users, err := httpauth.NewUsers(cfg)
	if err != nil {
		return err
	}
	login := &saslLogin{Users: users, listener: l, options: cfg.Options}
	if c.passwords == nil && users.TakesPasswords() {
		c.passwords = login
	}
	if c.tokens == nil && users.TakesTokens() {
		c.tokens = login
	}
	return nil
}

// requiresLogin is decided for each request, because ssl.client.auth is dynamic.
func (c *restCallers) requiresLogin() bool { return RestrictionOf(&c.node, nil) == byListener }

func (c *restCallers) readsCertificates(l config.Listener) bool {
	return clientAuth(c.node, l) != tls.NoClientCert
}

// ways names the credentials that callers can send.
func (c *restCallers) ways() []string {
	names := httpauth.Ways(c.passwords != nil, c.tokens != nil)
	givesPrincipal := func(l config.Listener) bool { return l.Protocol == "SSL" && c.readsCertificates(l) }
	if slices.ContainsFunc(c.listeners, givesPrincipal) {
		names = append(names, "a client certificate (HTTPS)")
	}
	return names
}

// offerHTTPS gives the proxy's https listeners the stores of a broker listener. Where only a certificate can identify
// a caller, an address without a scheme means https.
func (c *restCallers) offerHTTPS(props Properties) {
	if c.requiresLogin() && c.passwords == nil && c.tokens == nil {
		props["listeners"] = defaultToHTTPS(props.List("listeners"))
	}
	if props["ssl.client.auth"] != "" || props["ssl.client.authentication"] != "" {
		return // the file must name its own stores, so that its check is not lost
	}
	if i := slices.IndexFunc(c.listeners, c.readsCertificates); i >= 0 {
		restKind().offerHTTPS(c.node, c.listeners[i], "requested", props) // probes have no certificate
	}
	for _, l := range c.listeners { // only the first offer has an effect
		restKind().offerHTTPS(c.node, l, "none", props)
	}
}
