package host

import (
	"context"
	"crypto/tls"
	"slices"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file decides whether a client certificate logs in the caller of a service in a node. A service outside a node
// cannot ask the brokers about a certificate, because it lacks the key.

// certificateListenersForUsers returns the listeners on which a user's certificate is their principal.
func certificateListenersForUsers(n local.Node) []config.Listener {
	return slices.DeleteFunc(slices.Clone(listenersForUsers(n)), func(l config.Listener) bool {
		return l.Protocol != "SSL" || clientAuth(n, l) == tls.NoClientCert
	})
}

// certificateListeners returns the listeners of the node that give the service's callers a principal for their
// certificates. n is nil outside a node.
func (k Kind) certificateListeners(props Properties, n *local.Node) []config.Listener {
	if k.knowsCallersByCertificate(props, n) {
		return n.Settings.BrokerListeners()
	}
	// A service that requires a certificate needs the password or token too. The certificate may be that of a reverse
	// proxy, whose rights must not go to a caller without credentials.
	if RestrictionOf(n, nil) != byListener || httpsProperties(props)["ssl.client.auth"] != "requested" {
		return nil
	}
	return certificateListenersForUsers(*n)
}

// certificateRights returns the rights that some listeners give a caller's certificate. They are decided for each
// request, because ssl.client.auth is dynamic.
func (n localACLs) certificateRights(listeners []config.Listener) httpauth.GuestRights {
	return func(_ context.Context, by httpauth.Caller, topics []string) (httpauth.Rights, error) {
		who := n.principalOn(listeners, by)
		if who == model.Anonymous() && RestrictionOf(&n.Node, nil) == byListener {
			return httpauth.Rights{Anonymous: true}, nil // whatever its ACLs are, the brokers would not admit it
		}
		return n.rights(who, by, topics), nil
	}
}
