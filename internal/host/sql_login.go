package host

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	kafkasasl "github.com/twmb/franz-go/pkg/sasl"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/sql/pgwire"
)

// This file decides how PostgreSQL clients log in.

// sqlCluster returns how the listener's users reach the brokers. They never get the runner's credentials, so they must
// log in if the runner does. n is nil outside a node.
func sqlCluster(props Properties, n *local.Node) (c pgwire.Cluster, err error) {
	method := strings.ToLower(props[SQLListenerKey+".authentication"])
	wantsLogin := method != "" || props["ottla.sql.authentication.security.protocol"] != ""
	needsLogin := wantsLogin || RestrictionOf(n, props) >= byCredentials
	if needsLogin {
		c, err = sqlLogin(props, n, method)
	} else {
		c.Options, err = transportOf(props)
	}
	clientID := kgo.ClientID("ottla-sql-listener")
	c.Options = append(c.Options, clientID)
	if n == nil {
		return c, err
	}
	principal := func(user string) model.Principal {
		if !needsLogin {
			return model.Anonymous()
		}
		return model.Principal{Type: model.UserPrincipal, Name: user}
	}
	c.Sessions = sessionsOf(*n)
	c.ByHost = func(user string, groups ...string) bool { return n.Running.HasHostACLs(principal(user), groups...) }
	c.Assume = func(user string, host netip.Addr, groups ...string) []kgo.Opt {
		return append(assume(*n, principal(user), host, groups...), clientID)
	}
	return c, err
}

// sqlLogin prefers SCRAM, which only a node can offer, because it needs the users' stored keys.
func sqlLogin(props Properties, n *local.Node, method string) (c pgwire.Cluster, _ error) {
	if method != "" && method != scramLogin && method != passwordLogin {
		return c, fmt.Errorf("invalid %s.authentication %q: expected %s or %s",
			SQLListenerKey, method, scramLogin, passwordLogin)
	}
	k := SQLKind()
	c.Certificate = sqlCertificateLogin(props, n)
	if isOfNode(n, props) && method == "" && !config.UsesSASL(k.passwordProtocol(props)) { // the node has no passwords
		var err error
		if tokens := k.nodeTokens(props, *n); tokens != nil {
			c.Tokens, err = httpauth.NewUsers(httpauth.UsersConfig{Tokens: tokens})
		}
		if err != nil || c.RequiresLogin() {
			return c, err
		}
	}
	users, err := k.usersConfig(props, n)
	if err != nil {
		return c, err
	}
	checker, err := httpauth.NewUsers(users) // also checks the names of the mechanisms
	if err != nil {
		return c, err
	}
	if checker.TakesTokens() {
		c.Tokens = checker
	}
	c.Options = append(users.Options, kgo.SeedBrokers(users.Servers...))
	hasScram := n != nil && slices.Contains(users.Mechanisms, config.ScramSHA256)
	switch {
	case hasScram && method != passwordLogin:
		c.Scram = sasl.NewScramProxy(&api.Users{Image: n.Running.Image})
	case method == scramLogin:
		return c, errors.New(
			"SCRAM needs a node whose SASL listener has SCRAM-SHA-256; elsewhere, use " + passwordLogin)
	case checker.TakesPasswords():
		c.Passwords = func(user, password string) (mechanisms []kafkasasl.Mechanism) {
			for _, name := range users.Mechanisms {
				mechanisms = append(mechanisms, httpauth.Mechanism(name, user, password))
			}
			return mechanisms
		}
	}
	return c, nil
}

// isOfNode reports whether a runner uses the cluster of its node, whose principals would mean nothing in another.
func isOfNode(n *local.Node, props Properties) bool {
	return n != nil && (isViaNode(n, props) || isClientOf(*n, props))
}

// sqlCertificateListeners returns the listeners of the node whose client certificates also log in to the PostgreSQL
// listener. The node connects for such a user, which it may do only as a super user.
func sqlCertificateListeners(props Properties, n *local.Node) []config.Listener {
	if !isOfNode(n, props) || RestrictionOf(n, props) < byCredentials {
		return nil
	}
	if checkSuperUser(*n, "queries", config.OttlaSQLConfig) != nil {
		return nil
	}
	return certificateListenersForUsers(*n)
}

// sqlCertificateLogin returns pgwire.Cluster.Certificate.
func sqlCertificateLogin(props Properties, n *local.Node) func(*tls.ConnectionState) (string, bool) {
	listeners := sqlCertificateListeners(props, n)
	if len(listeners) == 0 {
		return nil
	}
	return func(state *tls.ConnectionState) (string, bool) {
		who := localACLs{*n}.principalOn(listeners, httpauth.Caller{TLS: state}) // verifies the chain
		return who.Name, who != model.Anonymous()
	}
}

// sqlTLS returns pgwire.Config.TLS. Where certificates can log in, it asks for one, but accepts any or none: psql sends
// ~/.postgresql/postgresql.crt to every server that asks, also if its user means to log in with a password.
func sqlTLS(props Properties, n *local.Node, store *cert.Store) func(*tls.ClientHelloInfo) (*tls.Config, error) {
	listeners := sqlCertificateListeners(props, n)
	if len(listeners) == 0 {
		return store.Server().GetConfigForClient
	}
	isBorrowed := store == certificatesOf(*n, listeners[0])
	return func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		cfg, err := store.Server().GetConfigForClient(hello)
		if err != nil || cfg.ClientAuth != tls.NoClientCert && !isBorrowed { // a SASL listener may require both
			return cfg, err
		}
		cfg = cfg.Clone()
		cfg.ClientAuth = tls.RequestClientCert
		cfg.ClientCAs = listenerTLS(*n, listeners[0]).ClientCAs // Java chooses its certificate by them
		return cfg, nil
	}
}
