package host

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/client/httpauth"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/security/revoke"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/worker"
)

// This file runs the part of each service's start that comes before it binds a port, for `ottla config validate`.

// A checker finds the faults in a service's resolved properties, and returns the host:port of its listeners.
type checker func(props Properties, l Launch) (addresses []string, err error)

// Check returns the error that would end Embed, and a warning for each service that Embed would leave out and for each
// setting that would not be obeyed. It needs only the node's Settings, OpenBucket and DefaultHTTP.
func Check(n local.Node) (warnings []string, _ error) {
	s := n.Settings
	n.Log = slog.New(slog.DiscardHandler)
	ports := portOwners{}
	addresses := map[string]string{}
	for _, l := range s.Listeners() {
		addresses[l.Name] = l.Address()
		ports[l.Address()] = "listener " + l.Name
	}
	n.Addr = func(listener string) string { return addresses[listener] }
	errs := []error{checkSQLSwitch(s), checkConsole(n)}
	if at := s.String(config.OttlaHTTPListener); at != "" && !n.DefaultHTTP {
		errs = append(errs, ports.claim(at, string(config.OttlaHTTPListener)))
	}
	for _, row := range (Program{}).table() {
		how := row.mode(s)
		if how == modeOff {
			continue
		}
		warnings = append(warnings, row.kind.fileDifferences(s)...)
		listens, err := row.checkProperties(n, how)
		switch {
		case err != nil && how == modeRequired:
			errs = append(errs, fmt.Errorf("%s: %w", row.title, err))
		case err != nil && !row.isUnasked(s):
			warnings = append(warnings, fmt.Sprintf("the service %s would be off: %v", row.name, err))
		case row.hasOwnAddress(s) || !offersServices(s): // otherwise it moves to a free port
			for _, at := range listens {
				errs = append(errs, ports.claim(at, string(row.listener.nodeKey)))
			}
		}
	}
	return warnings, errors.Join(errs...)
}

func (k Kind) fileDifferences(s *config.Config) (warnings []string) {
	if k.differences == nil {
		return nil
	}
	raw, _ := ReadProperties(s.String(k.file)) // checkProperties reports the errors
	props, _ := raw.Resolved()
	for _, warning := range k.differences(props) {
		warnings = append(warnings, s.String(k.file)+": "+warning)
	}
	return warnings
}

func (row service) checkProperties(n local.Node, how mode) (addresses []string, err error) {
	props, err := row.kind.embeddedProperties(n)
	if err != nil {
		return nil, err
	}
	if props, err = props.Resolved(); err != nil {
		return nil, err
	}
	l := Launch{Protected: protectedFiles(n), Log: n.Log, OpenBucket: n.OpenBucket, embedded: true, node: &n}
	l.Protected.store = nil // only a running node knows the cluster's store
	if how == modeOffered {
		l.demand = new(demand)
	}
	return row.check(props, l)
}

func (k Kind) checkListeners(props Properties, l Launch) (addresses []string, err error) {
	cfg, err := k.listenerConfig(props, l)
	if err != nil {
		return nil, err
	}
	return httpauth.Check(cfg)
}

func checkRegistryStart(props Properties, l Launch) (addresses []string, err error) {
	k := RegistryKind()
	if _, err := client.Options(props.Under(k.ClientPrefix), vfs.OS()); err != nil {
		return nil, err
	}
	return k.checkListeners(props, l)
}

func checkCatalogStart(props Properties, l Launch) (addresses []string, err error) {
	_, err = warehouseConfig(props, l.Protected.access(props, nil), l)
	address := props[string(config.OttlaIcebergListener)]
	if err != nil || address == "" {
		return nil, err
	}
	props["listeners"] = address
	return WorkerKind().checkListeners(props, l)
}

func checkWorkerStart(props Properties, l Launch) (addresses []string, err error) {
	err = checkWorkerProperties(props)
	if err == nil && isViaNode(l.node, props) {
		err = checkOwners(*l.node, props[worker.JavaPrefix+"url"] != "")
	}
	if err != nil {
		return nil, err
	}
	return WorkerKind().checkListeners(props, l)
}

func checkSQLStart(props Properties, l Launch) (addresses []string, err error) {
	_, err = runnerConfig(props)
	err = cmp.Or(err, props.checkNames(SQLKind().prefix(), SQLKind().known()))
	if err != nil || props[SQLListenerKey] == "" {
		return nil, err
	}
	address, invalidAddress := sqlAddress(props)
	certificates, err := sqlCertificates(props, l.node, l.Log)
	if err == nil {
		_, err = sqlListenerConfig(props, l, certificates)
	}
	if err = cmp.Or(invalidAddress, err); err != nil {
		return nil, fmt.Errorf("%s: %w", SQLListenerKey, err)
	}
	return []string{address}, nil
}

func checkRESTStart(props Properties, l Launch) (addresses []string, err error) {
	if _, err := restConfig(props); err != nil {
		return nil, err
	}
	callers, err := newRESTCallers(props, l)
	if err != nil {
		return nil, err
	}
	callers.offerHTTPS(props)
	return restKind().checkListeners(props, l)
}

// checkConsole returns why a node would fail whose properties ask for the console.
func checkConsole(n local.Node) error {
	s := n.Settings
	if s.String(config.OttlaConsoleEnable) != "true" {
		return nil
	}
	var at netip.AddrPort
	if s.String(config.OttlaHTTPListener) != "" {
		at = netip.AddrPortFrom(netip.IPv4Unspecified(), 0) // such a console is served at any address
	}
	off := whyConsoleOff(s, at)
	hasKeystore := slices.ContainsFunc(slices.Collect(maps.Keys(s.Static())), func(name string) bool {
		return strings.Contains(name, "ssl.keystore.")
	})
	if off == nil && !hasKeystore && RestrictionOf(&n, nil) != Unrestricted {
		off = errNoConsoleCertificate
	}
	if off != nil {
		return fmt.Errorf("%s: %w", config.OttlaConsoleEnable, off)
	}
	return nil
}

// certificatesOf returns the certificates of a listener, or nil. For a node that does not run, it reads the files.
func certificatesOf(n local.Node, l config.Listener) *cert.Store {
	if n.Running != nil {
		return n.Running.Certificates(l.Name)
	}
	if !config.UsesTLS(l.Protocol) {
		return nil
	}
	store, _ := cert.Open(vfs.OS(), n.Settings, l.Name) // node.Check reports the error
	return store
}

// sessionsOf returns the node's registry of sessions, or an empty one for a node that does not run.
func sessionsOf(n local.Node) *revoke.Registry {
	if n.Running == nil {
		return new(revoke.Registry)
	}
	return n.Running.Sessions()
}

// portOwners has the listener or the property that binds each host:port.
type portOwners map[string]string

// claim fails if another listener of the node has the same port, on the same address or on all addresses.
func (p portOwners) claim(address, owner string) error {
	host, port, _ := net.SplitHostPort(address) // the callers have parsed it
	isWildcard := func(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }
	for _, taken := range slices.Sorted(maps.Keys(p)) {
		otherHost, otherPort, _ := net.SplitHostPort(taken)
		if port != "0" && port == otherPort && (host == otherHost || isWildcard(host) || isWildcard(otherHost)) {
			return fmt.Errorf("%s: port %s is already used by %s; each listener needs its own port",
				owner, port, p[taken])
		}
	}
	p[address] = owner
	return nil
}
