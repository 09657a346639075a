package host

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/listener"
	"ottla.dev/ottla/internal/sys/vfs"
)

const defaultCacheTime = 10 * time.Second

// Kind describes how the worker and the registry differ in their listener's properties.
type Kind struct {
	name         string // "connect", "registry", "rest" or "sql"
	label        string // names its listener in the node's health, if that differs from name
	ClientPrefix string // of the Kafka client properties
	risk         string
	need         func(*http.Request) httpauth.Permission
	own          []string // properties under the prefix that only this kind has
	metricsOnly  bool     // it has no REST interface, and a listener only for metrics outside a node
	actsAsCaller bool     // it has no principal, and identifies its callers itself
	// differences warns of the properties that change what another product stores or delivers, and that this kind does
	// not obey. It may be nil.
	differences func(Properties) []string

	hostKey, portKey, port string // the older way to set the listener, and the default port
	advertisedKey          string

	// The properties of a node that runs the service.
	Enable         config.BoolKey
	file, listener config.StringKey
}

func (k Kind) prefix() string { return "ottla." + k.name + "." }

// known returns the properties under the prefix.
func (k Kind) known() []string {
	if k.actsAsCaller {
		return k.own
	}
	return slices.Concat(k.own, []string{
		"allowed.hosts", "authentication", "authentication.bootstrap.servers", "authentication.cache.ms",
		"authentication.sasl.mechanisms", "authentication.security.protocol",
	})
}

// listen binds the listeners of a service. props are resolved.
func (k Kind) listen(props Properties, l Launch) (*httpauth.Server, error) {
	cfg, err := k.listenerConfig(props, l)
	if err != nil {
		return nil, err
	}
	return httpauth.Listen(cfg)
}

func (k Kind) listenerConfig(props Properties, l Launch) (cfg httpauth.Config, _ error) {
	if err := props.checkNames(k.prefix(), k.known()); err != nil {
		return cfg, err
	}
	for _, name := range []string{
		"rest.servlet.initializor.classes", "resource.extension.class", "schema.registry.resource.extension.class",
	} {
		if props[name] != "" {
			return cfg, fmt.Errorf(
				"%s is not supported: Java classes cannot be loaded, and the REST interface would be left unprotected; use %sauthentication",
				name, k.prefix())
		}
	}
	users, err := k.users(props, l.node)
	if err != nil {
		return cfg, fmt.Errorf("%sauthentication: %w", k.prefix(), err)
	}
	machine, _ := os.Hostname()
	cfg = httpauth.Config{
		Prefix: k.prefix(), Risk: k.risk, FS: vfs.OS(), Users: users, Need: k.need, Log: l.Log,
		Notice:    k.notice(props, l.node, users),
		Listeners: props.List("listeners"), SSL: httpsProperties(props),
		Hosts:   append(props.List(k.prefix()+"allowed.hosts"), props[k.advertisedKey], machine),
		Origins: props.List("access.control.allow.origin"), Methods: props.List("access.control.allow.methods"),
	}
	if k.actsAsCaller {
		cfg.HandlerLogin = RestrictionOf(l.node, nil) == byListener
		cfg.Remedy = "Add a SASL listener to the node"
	}
	if cfg.HandlerLogin || users.TakesLogins() {
		if err := checkSchemes(cfg.Listeners); err != nil {
			return cfg, err
		}
	}
	if len(cfg.Listeners) == 0 {
		cfg.Listeners = []string{
			net.JoinHostPort(cmp.Or(props[k.hostKey], "127.0.0.1"), cmp.Or(props[k.portKey], k.port)),
		}
	}
	if len(cfg.Methods) == 0 {
		cfg.Methods = []string{http.MethodGet, http.MethodPost, http.MethodHead}
	}
	cfg.Watch = func(index int, socket net.Listener, certificates *cert.Store, conns *listener.Conns) net.Listener {
		name := cmp.Or(k.label, k.name)
		if index > 0 {
			name += " " + strconv.Itoa(index+1)
		}
		return l.watch(socket, node.Watch{Name: name, Certificates: certificates, Usage: conns.Usage, Evicts: true})
	}
	return cfg, nil
}

// checkSchemes rejects an address on the network that would get its callers' passwords over plain HTTP only because
// it has no scheme.
func checkSchemes(addresses []string) error {
	for _, address := range addresses {
		host, _, err := net.SplitHostPort(address)
		if err == nil && !strings.Contains(address, "://") && !admin.IsLoopback(host) {
			return fmt.Errorf("callers would send their passwords unencrypted to %[1]s: write https://%[1]s, or "+
				"http://%[1]s behind a proxy that encrypts (%[2]s)", address, config.UpgradeStep("Open access"))
		}
	}
	return nil
}

// httpsProperties returns the ssl.* properties of a service's https listeners.
func httpsProperties(props Properties) Properties {
	ssl := props.Under(httpsPrefix)
	if len(ssl) == 0 { // as in Kafka Connect
		ssl = props.Under("")
	}
	if auth := cmp.Or(ssl["ssl.client.authentication"], ssl["ssl.client.auth"]); auth != "" { // Confluent has both names
		auth = strings.ToLower(auth)
		ssl["ssl.client.auth"] = cmp.Or(map[string]string{"true": "required", "false": "none"}[auth], auth)
	}
	return ssl
}

// watch adds a listener to the health of the node, if there is one. The server must accept from the result.
func (l Launch) watch(socket net.Listener, w node.Watch) net.Listener {
	if l.node == nil || l.node.Running == nil {
		return socket
	}
	return l.node.Running.WatchListener(socket, w)
}

// notice returns the warning for a service whose callers cannot log in, although it has credentials.
func (k Kind) notice(props Properties, n *local.Node, users *httpauth.Users) string {
	key := k.prefix() + "authentication"
	switch {
	case k.actsAsCaller:
		return ""
	case k.metricsOnly, users.TakesLogins(), RestrictionOf(n, props.Under(k.ClientPrefix)) < byCredentials:
		return ""
	case k.knowsCallersByCertificate(props, n):
		return ""
	case k.lends(props, n):
		return key + " is none, so the cluster's ACLs do not apply to callers: each may " + k.risk
	case n != nil:
		return "requests have only the rights of their client certificate or of User:ANONYMOUS, and not those in " +
			k.prefix() + "config. For passwords, add a SASL listener with SCRAM or PLAIN"
	}
	return "requests have only the rights of a client without credentials. For passwords, set " + key +
		".bootstrap.servers and .security.protocol to a SASL listener; to give all callers the rights of the " +
		"service, set " + key + "=none"
}

// passwordProtocol returns the security protocol of the listener on which the service's users log in.
func (k Kind) passwordProtocol(props Properties) string {
	own := props[k.prefix()+"authentication.security.protocol"]
	return strings.ToUpper(cmp.Or(own, props[k.ClientPrefix+"security.protocol"]))
}

// cacheTime returns how long a login is valid without another check.
func (k Kind) cacheTime(props Properties) (time.Duration, error) {
	text := props[k.prefix()+"authentication.cache.ms"]
	millis, err := strconv.ParseInt(cmp.Or(text, fmt.Sprint(defaultCacheTime.Milliseconds())), 10, 32)
	if err != nil || millis < 0 {
		return 0, fmt.Errorf("invalid cache.ms %q: expected a number of milliseconds", text)
	}
	return time.Duration(millis) * time.Millisecond, nil
}

// usersConfig returns where and how the service's users log in to the cluster. n is nil outside a node.
func (k Kind) usersConfig(props Properties, n *local.Node) (cfg httpauth.UsersConfig, err error) {
	own := props.Under(k.prefix() + "authentication.")
	kafka := props.Under(k.ClientPrefix)
	protocol := k.passwordProtocol(props)
	if !config.UsesSASL(protocol) {
		return cfg, errors.New(
			"passwords are checked on a SASL listener of the cluster, but the client does not use one; set " +
				k.prefix() + "authentication.bootstrap.servers, and .security.protocol to SASL_SSL or SASL_PLAINTEXT")
	}
	cfg = httpauth.UsersConfig{
		Servers:    client.Servers(cmp.Or(own["bootstrap.servers"], kafka["bootstrap.servers"])),
		Mechanisms: slices.DeleteFunc(own.List("sasl.mechanisms"), isTokenMechanism),
	}
	if len(own.List("sasl.mechanisms")) == 0 {
		cfg.Mechanisms = []string{config.ScramSHA256, config.ScramSHA512}
		if strings.EqualFold(kafka["sasl.mechanism"], config.Plain) { // otherwise never, because it reveals the password
			cfg.Mechanisms = slices.Insert(cfg.Mechanisms, 0, config.Plain)
		}
	}
	if cfg.CacheTime, err = k.cacheTime(props); err != nil {
		return cfg, err
	}
	kafka["security.protocol"] = strings.TrimPrefix(protocol, "SASL_") // the transport, without the service's own credentials
	cfg.Options, err = client.Options(kafka, vfs.OS())
	cfg.Tokens = k.tokens(props, n, cfg)
	return cfg, err
}
