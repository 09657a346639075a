package host

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file sets up a service that has no credentials in a node that needs them. Such a service reaches its own topics
// and groups as the node. The node is a super user, so nothing that a user has written may run on those connections:
// connectors and persistent queries run as their owners (owners.go).

// viaNodeKey is among the client properties of such a service. Only embeddedProperties sets it.
const viaNodeKey = "ottla.via.node"

// isViaNode reports whether a service connects as its node. n is nil outside a node.
func isViaNode(n *local.Node, kafka Properties) bool { return n != nil && kafka[viaNodeKey] != "" }

// stateOptions returns what a service adds to the options of the clients for its own topics.
func (l Launch) stateOptions(kafka Properties) []kgo.Opt {
	if !isViaNode(l.node, kafka) {
		return nil
	}
	return l.node.SelfOptions()
}

// namesConnection reports whether client properties say where or how to connect, for any kind of client.
func namesConnection(kafka Properties) bool {
	return slices.ContainsFunc(clientKindPrefixes(), func(prefix string) bool {
		return kafka[prefix+"bootstrap.servers"] != "" || kafka[prefix+"security.protocol"] != "" ||
			len(kafka.Under(prefix+"sasl.")) > 0
	})
}

// connectByDefault completes the properties of a service that names no connection. Where the node expects no
// credentials, the service is User:ANONYMOUS, as its callers are.
func (k Kind) connectByDefault(n local.Node, props Properties) (viaNode bool, _ error) {
	_, hasPlaintext := listenerWith(n.Settings, "PLAINTEXT")
	_, readsCertificates := certificateListener(n)
	limit := RestrictionOf(&n, nil)
	if limit == byListener || limit == byACLs && readsCertificates && !hasPlaintext {
		return true, k.connectViaNode(n, props)
	}
	if l, ok := listenerWith(n.Settings, "SSL"); ok && !hasPlaintext {
		props[k.ClientPrefix+"security.protocol"] = "SSL"
		k.trust(n, l, props)
	}
	return false, nil
}

// connectViaNode also prepares the logins of callers.
func (k Kind) connectViaNode(n local.Node, props Properties) error {
	props[k.ClientPrefix+viaNodeKey] = "true"
	props[k.ClientPrefix+"bootstrap.servers"] = n.InterBrokerAddress()
	passwords, mechanisms, takesPasswords := passwordListener(n, "")
	// A password alone must not be enough where the brokers also require a certificate.
	if takesPasswords && clientAuth(n, passwords) != tls.RequireAndVerifyClientCert {
		k.trust(n, passwords, props)
		k.offerHTTPSForLogins(n, passwords, props)
		return k.requireLoginOn(n, passwords, mechanisms, props)
	}
	certificates, readsCertificates := certificateListener(n)
	tokens, takesTokens := tokenListener(n)
	switch {
	case takesTokens && !readsCertificates:
		k.trust(n, tokens, props)
		k.offerHTTPS(n, tokens, "none", props)
		return k.requireLoginOn(n, tokens, nil, props)
	case k.metricsOnly:
	case !readsCertificates:
		return fmt.Errorf("the node requires authentication, but no listener accepts a password, a token or a "+
			"certificate alone, so the service cannot know its callers: add a SASL listener with SCRAM or PLAIN, or "+
			"give the service a principal of its own in %s", k.file)
	default:
		k.offerHTTPS(n, certificates, "requested", props) // probes have no certificate
	}
	return nil
}

// certificateListener returns a listener on which a client's certificate is its principal.
func certificateListener(n local.Node) (config.Listener, bool) {
	for _, l := range n.Settings.BrokerListeners() {
		if l.Protocol == "SSL" && clientAuth(n, l) != tls.NoClientCert {
			return l, true
		}
	}
	return config.Listener{}, false
}

// listenerSSL returns the static properties of a listener that start with one of the prefixes.
func listenerSSL(n local.Node, l config.Listener, prefixes ...string) Properties {
	if !strings.HasSuffix(l.Protocol, "SSL") {
		return nil
	}
	all := Properties(n.Settings.Static())
	maps.Copy(all, all.Under("listener.name."+strings.ToLower(l.Name)+"."))
	maps.DeleteFunc(all, func(name, _ string) bool {
		return !slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	})
	return all
}

// trust makes the service's clients accept the certificate of a listener, unless they have a truststore.
func (k Kind) trust(n local.Node, l config.Listener, props Properties) {
	if len(props.Under(k.ClientPrefix+"ssl.truststore.")) > 0 {
		return
	}
	for name, value := range listenerSSL(n, l, "ssl.truststore.", "ssl.endpoint.identification.algorithm") {
		props[k.ClientPrefix+name] = value
	}
}

// keepHTTPS is offerHTTPS for a service with credentials, whose callers log in. The nodes of `ottla init` serve HTTPS
// with their own certificate, and a file that only adds credentials must not turn the service off. If the file or the
// broker asks for client certificates, the file must name its own stores, so that no check is lost.
func (k Kind) keepHTTPS(n local.Node, protocol string, props Properties) {
	logins, _, takesLogins := loginListener(n, protocol)
	if !takesLogins || !strings.Contains(props["listeners"], "https:") {
		return
	}
	asksForCertificates := props["ssl.client.auth"] != "" || props["ssl.client.authentication"] != ""
	if !asksForCertificates && clientAuth(n, logins) != tls.RequireAndVerifyClientCert {
		k.offerHTTPSForLogins(n, logins, props)
	}
}

// offerHTTPSForLogins is offerHTTPS for the SASL listener on which callers log in. If users can also log in to the
// node with a certificate, the service asks for one, and trusts the CAs of the listener that takes certificates.
func (k Kind) offerHTTPSForLogins(n local.Node, logins config.Listener, props Properties) {
	certificates := certificateListenersForUsers(n)
	if len(certificates) == 0 || k.metricsOnly || hasOwnHTTPS(props) {
		k.offerHTTPS(n, logins, "none", props)
		return
	}
	k.offerHTTPS(n, logins, "requested", props)
	k.offerHTTPS(n, certificates[0], "requested", props) // has an effect only if the SASL listener lacks TLS
	maps.DeleteFunc(props, func(name, _ string) bool { return strings.HasPrefix(name, httpsPrefix+"ssl.truststore.") })
	for name, value := range listenerSSL(n, certificates[0], "ssl.truststore.") {
		props[httpsPrefix+name] = value
	}
}

const httpsPrefix = "listeners.https."

func hasOwnHTTPS(props Properties) bool {
	return len(props.Under(httpsPrefix)) > 0 || len(props.Under("ssl.keystore.")) > 0
}

// offerHTTPS gives the service's https listeners the stores of a broker listener, unless they have their own.
func (k Kind) offerHTTPS(n local.Node, l config.Listener, clientAuth string, props Properties) {
	stores := listenerSSL(n, l, "ssl.keystore.", "ssl.key.password", "ssl.truststore.")
	if k.metricsOnly || hasOwnHTTPS(props) || len(stores) == 0 {
		return
	}
	for name, value := range stores {
		props[httpsPrefix+name] = value
	}
	props[httpsPrefix+"ssl.client.auth"] = clientAuth
}

// knowsCallersByCertificate reports whether a service that connects as its node takes certificates and no passwords.
func (k Kind) knowsCallersByCertificate(props Properties, n *local.Node) bool {
	requiresLogin := strings.EqualFold(props[k.prefix()+"authentication"], "basic")
	return isViaNode(n, props.Under(k.ClientPrefix)) && !k.metricsOnly && !requiresLogin
}

// withHTTPS returns a starter for which an address without a scheme in the property key means https.
func withHTTPS(start Starter, key string) Starter {
	return func(ctx context.Context, props Properties, l Launch) (*Server, error) {
		props = maps.Clone(props)
		props[key] = defaultToHTTPS(props.List(key))
		return start(ctx, props, l)
	}
}

// defaultToHTTPS adds https:// to the addresses without a scheme, and joins them with commas.
func defaultToHTTPS(addresses []string) string {
	for i, address := range addresses {
		if !strings.Contains(address, "://") && !strings.Contains(address, "${") {
			addresses[i] = "https://" + address
		}
	}
	return strings.Join(addresses, ",")
}

// withSender tells next who has sent each request. The listener must have authenticated the request.
func (k Kind) withSender(props Properties, n *local.Node, users *httpauth.Users, next http.Handler) http.Handler {
	if !isViaNode(n, props.Under(k.ClientPrefix)) {
		return next
	}
	certificates := k.certificateListeners(props, n)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		by := users.CallerOf(r)
		sender := httpauth.Actor{Address: by.Address}
		switch {
		case k.need(r).Level == httpauth.Public: // the listener has checked nothing
		case by.User != "":
			sender.Principal = model.Principal{Type: model.UserPrincipal, Name: by.User}
		case by.IsGuest() && len(certificates) > 0:
			sender.Principal = localACLs{*n}.principalOn(certificates, by)
		}
		if sender.Principal != (model.Principal{}) {
			r = r.WithContext(httpauth.WithActor(r.Context(), sender))
		}
		next.ServeHTTP(w, r)
	})
}

// checkOwners returns why a worker that connects as its node cannot run connectors as their owners.
func checkOwners(n local.Node, hasJavaCluster bool) error {
	if hasJavaCluster {
		return errors.New("the connectors of a Java cluster cannot run as their owners, so the service needs a " +
			"principal of its own: add its credentials to the file that ottla.connect.config names")
	}
	return checkSuperUser(n, "connectors", config.OttlaConnectConfig)
}

// checkSuperUser fails if no node may act as the owner of some work.
func checkSuperUser(n local.Node, work string, file config.StringKey) error {
	if strings.TrimSpace(n.Settings.String(config.SuperUsers)) != "" {
		return nil
	}
	return fmt.Errorf("the node requires authentication, and can run %s as their owners only as a super user: add the "+
		"nodes' principals to super.users, or set %s to a file with credentials", work, file)
}
