package host

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file keeps one rule for all listeners: none acts for a caller with more rights than the brokers give that
// caller.

// A restriction is the reason why the brokers may give a caller fewer rights than a service. Each includes those
// before it.
type restriction int

const (
	// Unrestricted means that every client has the rights of the service.
	Unrestricted restriction = iota
	// byACLs means that the service is User:ANONYMOUS like its callers, but the cluster has ACLs, which may name hosts.
	byACLs
	// byCredentials means that the service has a principal of its own, or that of its node.
	byCredentials
	// byListener means that a listener of the node accepts no client without credentials.
	byListener
)

// RestrictionOf is the only place that decides whether a listener must know its callers. n is nil outside a node.
// kafka are the client properties of the service, or nil for one that has none.
func RestrictionOf(n *local.Node, kafka Properties) restriction {
	hasSASL, hasCertificate := credentialsOf(kafka)
	if n == nil {
		if hasSASL || hasCertificate {
			return byCredentials
		}
		return Unrestricted
	}
	listeners := n.Settings.BrokerListeners()
	_, hasACLs := n.Settings.Authorizer()
	requiresCredentials := slices.ContainsFunc(listeners, func(l config.Listener) bool {
		return config.UsesSASL(l.Protocol) || clientAuth(*n, l) == tls.RequireAndVerifyClientCert
	})
	readsCertificates := slices.ContainsFunc(listeners, func(l config.Listener) bool {
		return clientAuth(*n, l) != tls.NoClientCert
	})
	switch {
	case requiresCredentials:
		return byListener
	case isViaNode(n, kafka):
		return byCredentials
	case hasSASL, hasCertificate && !isClientOf(*n, kafka), hasCertificate && readsCertificates && hasACLs:
		return byCredentials
	case hasACLs:
		return byACLs
	}
	return Unrestricted
}

// clientKindPrefixes returns the prefixes of client properties. A worker has properties for each kind of client.
func clientKindPrefixes() []string { return []string{"", "admin.", "consumer.", "producer."} }

// credentialsOf reports how the clients of a service authenticate.
func credentialsOf(kafka Properties) (hasSASL, hasCertificate bool) {
	for _, prefix := range clientKindPrefixes() {
		get := func(name string) string { return cmp.Or(kafka[prefix+name], kafka[name]) }
		protocol := strings.ToUpper(get("security.protocol"))
		hasKeystore := get("ssl.keystore.location") != "" || get("ssl.keystore.key") != ""
		hasSASL = hasSASL || config.UsesSASL(protocol)
		hasCertificate = hasCertificate || protocol == "SSL" && hasKeystore
	}
	return hasSASL, hasCertificate
}

// isClientOf reports whether a service is known to connect to the node that it runs in.
func isClientOf(n local.Node, kafka Properties) bool {
	servers := client.Servers(kafka["bootstrap.servers"])
	return len(servers) == 0 || slices.ContainsFunc(n.Settings.BrokerListeners(), func(l config.Listener) bool {
		return slices.Contains(servers, n.ClientAddress(l))
	})
}

// listenerTLS returns the TLS settings that a listener has now, with its dynamic configs, or nil if it has none.
func listenerTLS(n local.Node, l config.Listener) *tls.Config {
	store := certificatesOf(n, l)
	if store == nil {
		return nil
	}
	current, _ := store.Server().GetConfigForClient(nil) // it never fails
	return current
}

func clientAuth(n local.Node, l config.Listener) tls.ClientAuthType {
	if current := listenerTLS(n, l); current != nil {
		return current.ClientAuth
	}
	return tls.NoClientCert
}

// transportOf returns the options of a client of the service's cluster that has none of its credentials.
func transportOf(kafka Properties) ([]kgo.Opt, error) {
	anonymous := Properties{}
	for name, value := range kafka {
		if !strings.HasPrefix(name, "ssl.keystore.") && name != "ssl.key.password" {
			anonymous[name] = value
		}
	}
	anonymous["security.protocol"] = strings.TrimPrefix(strings.ToUpper(kafka["security.protocol"]), "SASL_")
	return clientOptions(anonymous)
}

func clientOptions(kafka Properties) ([]kgo.Opt, error) {
	options, err := client.Options(kafka, vfs.OS())
	servers := client.Servers(cmp.Or(kafka["bootstrap.servers"], "localhost:9092"))
	return append(options, kgo.SeedBrokers(servers...)), err
}

// lends reports whether the operator has chosen to give all callers the rights of a service, such as behind a proxy
// that authenticates them. A node does not offer that choice.
func (k Kind) lends(props Properties, n *local.Node) bool {
	isOff := strings.EqualFold(props[k.prefix()+"authentication"], "none")
	return n == nil && isOff && RestrictionOf(n, props.Under(k.ClientPrefix)) != Unrestricted
}

// opensMetrics reports whether the file of a service that serves only metrics states, as a node's would, that they
// need no login.
func (k Kind) opensMetrics(props Properties) bool {
	return k.metricsOnly && slices.Contains(props.List(string(config.OttlaSecurityOpen)), string(config.OpenMetrics))
}

// users returns what checks the callers of a service's HTTP listeners, or nil if all may do everything.
func (k Kind) users(props Properties, n *local.Node) (*httpauth.Users, error) {
	if k.actsAsCaller {
		return nil, nil //nolint:nilnil // see restCallers
	}
	// Confluent's authentication.method must not be ignored, or the listener would be open.
	method := strings.ToLower(cmp.Or(props[k.prefix()+"authentication"], props["authentication.method"], "none"))
	if method != "none" && method != "basic" {
		return nil, fmt.Errorf("unsupported method %q: expected none or basic", method)
	}
	kafka := props.Under(k.ClientPrefix)
	limit := RestrictionOf(n, kafka)
	isOpen := limit == Unrestricted || k.opensMetrics(props) || k.lends(props, n)
	if method == "none" && isOpen {
		return nil, nil //nolint:nilnil // no authentication is a valid setting
	}

	cfg := httpauth.UsersConfig{CacheTime: defaultCacheTime}
	var err error
	if method == "basic" || config.UsesSASL(k.passwordProtocol(props)) {
		if cfg, err = k.usersConfig(props, n); err != nil {
			return nil, err
		}
	}
	// A node with such a listener or such ACLs is the authority, under whichever address the service knows it.
	hasLocalACLs := RestrictionOf(n, nil) != Unrestricted
	if hasLocalACLs {
		cfg.ByHost = localACLs{*n}.byHost
	}
	if n != nil {
		cfg.Sessions = sessionsOf(*n)
	}
	switch {
	case k.knowsCallersByCertificate(props, n):
		if method == "basic" {
			return nil, errors.New("no listener of the node accepts a password alone; use client certificates")
		}
		cfg.Guest = localACLs{*n}.certificateRights(k.certificateListeners(props, n))
		cfg.Tokens = k.nodeTokens(props, *n)
	case len(k.certificateListeners(props, n)) > 0:
		cfg.Guest = localACLs{*n}.certificateRights(k.certificateListeners(props, n))
	case method == "basic", limit == byListener:
	case hasLocalACLs:
		cfg.Guest = localACLs{*n}.guestOf(kafka)
	default:
		if cfg.Guest, err = remoteGuest(kafka, cfg.CacheTime); err != nil {
			return nil, err
		}
	}
	return httpauth.NewUsers(cfg)
}

// localACLs takes the rights of callers from the node's own authorizer, which can apply them to any address.
type localACLs struct{ local.Node }

func (n localACLs) rights(who model.Principal, by httpauth.Caller, topics []string, groups ...string) httpauth.Rights {
	rights := httpauth.Rights{
		Cluster:   n.Running.AuthorizedOperations(who, by.Address, acl.Cluster, acl.ClusterName, groups...),
		Topics:    map[string]int32{},
		Anonymous: who == model.Anonymous(),
	}
	for _, topic := range topics {
		rights.Topics[topic] = n.Running.AuthorizedOperations(who, by.Address, acl.Topic, topic, groups...)
	}
	return rights
}

func (n localACLs) byHost(by httpauth.Caller, topics []string, groups ...string) (_ httpauth.Rights, ok bool) {
	who := model.Principal{Type: model.UserPrincipal, Name: by.User}
	if !n.Running.HasHostACLs(who, groups...) {
		return httpauth.Rights{}, false
	}
	return n.rights(who, by, topics, groups...), true
}

// guestOf returns the rights of the guests of a service. One that the brokers cannot tell from the service may do
// everything. That is decided for each request, because a dynamic ssl.client.auth can give the service a principal.
func (n localACLs) guestOf(kafka Properties) httpauth.GuestRights {
	return func(_ context.Context, by httpauth.Caller, topics []string) (httpauth.Rights, error) {
		serviceIsAnonymous := RestrictionOf(&n.Node, kafka) == byACLs
		if serviceIsAnonymous && (by.Local || !n.Running.HasHostACLs(model.Anonymous())) {
			return httpauth.AllRights(), nil
		}
		return n.rights(n.principal(by), by, topics), nil
	}
}

// principal returns who a caller would be on the node's SSL listeners. The service may trust other issuers than they.
func (n localACLs) principal(by httpauth.Caller) model.Principal {
	return n.principalOn(n.Settings.BrokerListeners(), by)
}

func (n localACLs) principalOn(listeners []config.Listener, by httpauth.Caller) model.Principal {
	for _, l := range listeners {
		if l.Protocol != "SSL" || !trustsCertificate(n.Node, l, by) {
			continue
		}
		if who, err := n.Running.Certificates(l.Name).Principal(by.TLS); err == nil {
			return who
		}
	}
	return model.Anonymous()
}

// trustsCertificate reports whether a listener of the broker would ask for the caller's certificate, and accept it.
func trustsCertificate(n local.Node, l config.Listener, by httpauth.Caller) bool {
	if by.TLS == nil || clientAuth(n, l) == tls.NoClientCert {
		return false
	}
	chain := by.TLS.PeerCertificates
	intermediates := x509.NewCertPool()
	for _, issuer := range chain[1:] {
		intermediates.AddCert(issuer)
	}
	_, untrusted := chain[0].Verify(x509.VerifyOptions{
		Roots:         listenerTLS(n, l).ClientCAs,
		Intermediates: intermediates,
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	return untrusted == nil
}
