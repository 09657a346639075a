package host

import (
	"crypto/tls"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/kafka/config"
)

// This file finds the listener of the cluster on which a service checks the OAuth tokens of its callers.

func isTokenMechanism(name string) bool { return strings.EqualFold(name, config.OAuthBearer) }

// tokenListener returns a listener of the node on which users log in with a token alone.
func tokenListener(n local.Node) (config.Listener, bool) {
	for _, protocol := range []string{"SASL_SSL", "SASL_PLAINTEXT"} {
		for _, l := range listenersForUsers(n) {
			enabled := n.Settings.For(l.Name, "").List(config.SASLEnabledMechanisms)
			takesTokens := l.Protocol == protocol && slices.Contains(enabled, config.OAuthBearer)
			if takesTokens && clientAuth(n, l) != tls.RequireAndVerifyClientCert {
				return l, true
			}
		}
	}
	return config.Listener{}, false
}

// tokensOn describes a listener of the node that takes tokens; see useListener for certificate.
func tokensOn(n local.Node, l config.Listener, certificate bool) *httpauth.TokenListener {
	return &httpauth.TokenListener{
		Servers:   []string{n.ClientAddress(l)},
		Options:   listenerOptions(n, l, certificate),
		NameClaim: n.Settings.For(l.Name, config.OAuthBearer).String(config.SASLOAuthBearerSubClaimName),
		Groups:    func(token string) []string { return n.Running.TokenGroups(l.Name, token) },
	}
}

// allowsTokens is false if the service's properties list the mechanisms of its callers, and leave out OAUTHBEARER.
func (k Kind) allowsTokens(props Properties) bool {
	listed := props.List(k.prefix() + "authentication.sasl.mechanisms")
	return len(listed) == 0 || slices.ContainsFunc(listed, isTokenMechanism)
}

// nodeTokens returns where a service in a node checks tokens, or nil if it takes none.
func (k Kind) nodeTokens(props Properties, n local.Node) *httpauth.TokenListener {
	l, found := tokenListener(n)
	if !found || !k.allowsTokens(props) {
		return nil
	}
	return tokensOn(n, l, false)
}

// tokens is nodeTokens for a service that checks passwords as the given config says.
// n is nil outside a node.
func (k Kind) tokens(
	props Properties, n *local.Node, passwords httpauth.UsersConfig,
) *httpauth.TokenListener {
	if !k.allowsTokens(props) {
		return nil
	}
	if RestrictionOf(n, nil) == Unrestricted {
		return &httpauth.TokenListener{Servers: passwords.Servers, Options: passwords.Options}
	}
	// The node applies ACLs that name hosts to the user of a token, and knows that user only for its own listeners.
	if !isClientOf(*n, Properties{"bootstrap.servers": strings.Join(passwords.Servers, ",")}) {
		return nil
	}
	return k.nodeTokens(props, *n)
}
