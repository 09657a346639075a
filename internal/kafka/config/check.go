package config

import (
	"fmt"
	"net"
	"net/netip"
	"path"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/text/finding"
)

// network parses the roles, listeners and voters, and validates them against each other.
func (l *loader) network() {
	c := l.c
	c.nodeID = model.NodeID(c.Int(NodeID))
	roles := c.List(ProcessRoles)
	c.isBroker = slices.Contains(roles, "broker")
	c.isController = slices.Contains(roles, "controller")
	c.voters, _ = parseVoters(c.List(ControllerQuorumVoters)) // already validated when the property was parsed

	protocols := l.protocolMap()
	c.protocols = protocols
	c.listeners = l.listenerList("listeners", c.List(Listeners), protocols)
	if len(c.listeners) < len(c.List(Listeners)) {
		return // further errors would only be consequences of the invalid listener
	}
	l.ports(c.listeners)
	l.controllerNames(protocols)
	l.advertise(protocols)
	l.interBroker()
	for _, name := range splitList(c.get("early.start.listeners").text) {
		if !slices.ContainsFunc(c.listeners, func(at Listener) bool { return at.Name == strings.ToUpper(name) }) &&
			!c.isControllerName(strings.ToUpper(name)) {
			l.fail("early.start.listeners", c.get("early.start.listeners").text,
				"listener %s is not defined in listeners", name)
		}
	}
	l.quorum()
	if !l.offline {
		l.security(protocols)
	}
	l.authorizer()
	for _, w := range l.c.Exposed() {
		l.warn(finding.Warn, w.Subject, w.What)
	}
}

// protocolMap parses listener.security.protocol.map. If it is not set, controller listeners default
// to PLAINTEXT, unless any listener name implies TLS or SASL.
func (l *loader) protocolMap() map[string]string {
	const key = "listener.security.protocol.map"
	out := make(map[string]string)
	text := l.c.String(ListenerSecurityProtocolMap)
	for _, e := range splitList(strings.TrimRight(text, ", ")) { // Kafka accepts trailing commas
		name, protocol, ok := strings.Cut(e, ":")
		name = strings.ToUpper(strings.TrimSpace(name))
		protocol = strings.ToUpper(strings.TrimSpace(protocol))
		switch {
		case !ok || name == "":
			l.fail(key, text, "invalid entry %q: expected LISTENER:PROTOCOL", e)
		case !slices.Contains(protocols[:], protocol):
			l.fail(key, text, "unknown security protocol %q; valid values: %s",
				protocol, strings.Join(protocols[:], ", "))
		case out[name] != "":
			l.fail(key, text, "duplicate listener name %s", name)
		}
		out[name] = protocol
	}
	if l.c.IsSet(key) {
		return out
	}
	secure := func(s string) bool {
		name, _, _ := strings.Cut(strings.ToUpper(s), "://")
		return name == "SSL" || strings.HasPrefix(name, "SASL_")
	}
	if !slices.ContainsFunc(l.c.List(Listeners), secure) &&
		!slices.ContainsFunc(l.c.List(ControllerListenerNames), secure) {
		for _, name := range l.c.List(ControllerListenerNames) {
			out[strings.ToUpper(name)] = "PLAINTEXT"
		}
	}
	return out
}

// listenerList parses the elements of listeners or advertised.listeners.
func (l *loader) listenerList(key string, elements []string, protocols map[string]string) []Listener {
	var out []Listener
	for _, e := range elements {
		at, err := parseListener(e)
		if err != nil {
			l.fail(key, strings.Join(elements, ","), "%v", err)
			continue
		}
		at.Protocol = protocols[at.Name]
		switch {
		case slices.ContainsFunc(out, func(o Listener) bool { return o.Name == at.Name }):
			l.fail(key, strings.Join(elements, ","), "duplicate listener name %s", at.Name)
		case at.Protocol == "":
			l.fail(key, strings.Join(elements, ","),
				"listener %s has no security protocol; add it to listener.security.protocol.map", at.Name)
		}
		out = append(out, at)
	}
	return out
}

// ports rejects two listeners on the same port, unless one is IPv4 and the other IPv6.
func (l *loader) ports(list []Listener) {
	for i, a := range list {
		for _, b := range list[:i] {
			if a.Port == 0 || a.Port != b.Port || differentIPFamilies(a.Host, b.Host) {
				continue
			}
			l.fail("listeners", a.String(), "port %d is already used by listener %s; each listener needs its own port",
				a.Port, b.Name)
		}
	}
}

// differentIPFamilies reports whether one host is an IPv4 and the other an IPv6 address.
func differentIPFamilies(a, b string) bool {
	x, errX := netip.ParseAddr(a)
	y, errY := netip.ParseAddr(b)
	return errX == nil && errY == nil && x.Is4() != y.Is4()
}

// controllerNames checks controller.listener.names against roles and listeners.
func (l *loader) controllerNames(protocols map[string]string) {
	c := l.c
	const key = "controller.listener.names"
	names := strings.Join(c.List(ControllerListenerNames), ",")
	here := c.ControllerListeners()
	switch {
	case c.isController && len(here) == 0:
		l.fail(key, names, "the controller role requires one of these listeners (%s) to be defined in listeners", names)
	case !c.isController && len(here) > 0:
		l.fail(key, names,
			"controller listener %s is defined in listeners, but process.roles does not include controller",
			here[0].Name)
	case !c.isBroker && len(here) < len(c.listeners):
		l.fail("listeners", strings.Join(c.List(Listeners), ","),
			"process.roles does not include broker, so only the listeners in controller.listener.names=%s are allowed",
			names)
	case c.isBroker && len(c.listeners) > 0 && len(here) == len(c.listeners):
		l.fail("listeners", strings.Join(c.List(Listeners), ","),
			"the broker role needs a listener that is not in controller.listener.names=%s", names)
	}
	for _, n := range c.List(ControllerListenerNames) {
		if protocols[strings.ToUpper(n)] == "" {
			l.fail(key, names, "listener %s has no security protocol; add it to listener.security.protocol.map", n)
		}
	}
}

// advertise determines and validates the broker's advertised listeners.
func (l *loader) advertise(protocols map[string]string) {
	c := l.c
	const key = "advertised.listeners"
	given := strings.Join(c.List(AdvertisedListeners), ",")
	if c.IsNull(key) {
		if c.isBroker {
			c.advertised = c.BrokerListeners()
		}
		for _, a := range c.advertised {
			if wildcard(a.Host) && a.Host != "" {
				l.fail("listeners", a.String(), "cannot advertise the wildcard address %s; set advertised.listeners, "+
					"or omit the host to advertise this machine's host name", a.Host)
			}
		}
		return
	}
	all := l.listenerList(key, c.List(AdvertisedListeners), protocols)
	for _, a := range all {
		if !c.isBroker { // a controller-only node does not advertise broker listeners
			break
		}
		i := slices.IndexFunc(c.listeners, func(o Listener) bool { return o.Name == a.Name })
		switch {
		case i < 0:
			l.fail(key, given, "listener %s is not defined in listeners", a.Name)
		case wildcard(a.Host) && a.Host != "":
			l.fail(key, given,
				"cannot advertise the wildcard address %s; use a host name or an address that clients can reach",
				a.Host)
		case a.Port == 0 && c.listeners[i].Port != 0:
			l.fail(key, given, "cannot advertise port 0; specify the port of listener %s", a.Name)
		}
	}
	if !c.isBroker {
		return
	}
	c.advertised = slices.DeleteFunc(all, func(a Listener) bool { return c.isControllerName(a.Name) })
	if len(c.advertised) == 0 {
		l.fail(key, given, "must contain at least one listener that is not a controller listener")
	}
}

func wildcard(host string) bool {
	addr, err := netip.ParseAddr(host)
	return host == "" || err == nil && addr.IsUnspecified()
}

// interBroker determines the inter-broker listener.
func (l *loader) interBroker() {
	c := l.c
	name := c.String(InterBrokerListenerName)
	protocol := c.String(SecurityInterBrokerProtocol)
	if c.IsSet("inter.broker.listener.name") && c.IsSet("security.inter.broker.protocol") {
		l.fail("inter.broker.listener.name",
			name, "cannot be set together with security.inter.broker.protocol=%s; remove one of them", protocol)
	}
	if name == "" {
		name = protocol
		if !c.IsSet("security.inter.broker.protocol") && len(c.advertised) > 0 &&
			!slices.ContainsFunc(c.advertised, func(a Listener) bool { return a.Name == name }) {
			l.fail("inter.broker.listener.name",
				"", "must be set to one of advertised.listeners, because there is no listener named %s", name)
			return
		}
	}
	c.interListener = strings.ToUpper(name)
	if c.isBroker && !slices.ContainsFunc(c.advertised, func(a Listener) bool { return a.Name == c.interListener }) {
		l.fail("inter.broker.listener.name", c.interListener, "listener not found in advertised.listeners")
	}
}

// quorum validates controller.quorum.voters and controller.quorum.bootstrap.servers against the
// node's roles.
func (l *loader) quorum() {
	c := l.c
	given := strings.Join(c.List(ControllerQuorumVoters), ",")
	in := slices.ContainsFunc(c.voters, func(v Voter) bool { return v.ID == c.nodeID })
	switch {
	case len(c.voters) > 0 && c.isController && !in:
		l.fail("controller.quorum.voters",
			given, "process.roles includes controller, so node.id=%d must be among the voters", c.nodeID)
	case in && !c.isController:
		l.fail("controller.quorum.voters",
			given, "node.id=%d is a voter, but process.roles does not include controller", c.nodeID)
	case len(c.voters) == 0 && len(c.List(ControllerQuorumBootstrapServers)) == 0 && !c.isController:
		l.fail("controller.quorum.bootstrap.servers",
			"", "must list at least one controller (host:port, …), because process.roles does not include controller")
	}
}

// limits validates the constraints that involve more than one property.
func (l *loader) limits() {
	c := l.c
	l.atLeast("log.roll.ms", 1)
	l.atLeast("log.roll.jitter.ms", 0)
	l.retention()
	if v := c.Long(QueuedMaxRequestBytes); v > 0 && v < int64(c.Int(SocketRequestMaxBytes)) {
		l.fail("queued.max.request.bytes",
			fmt.Sprint(v), "must be at least socket.request.max.bytes=%d, or -1", c.Int(SocketRequestMaxBytes))
	}
	seen := make(map[string]string)
	for _, dir := range c.LogDirs() {
		if other, twice := seen[path.Clean(dir)]; twice {
			l.fail("log.dirs", strings.Join(c.LogDirs(), ","), "%s and %s are the same directory", other, dir)
		}
		seen[path.Clean(dir)] = dir
	}
	for _, dir := range c.List(CordonedLogDirs) {
		if _, ok := seen[path.Clean(dir)]; !ok && dir != "*" {
			l.fail("cordoned.log.dirs", strings.Join(c.List(CordonedLogDirs), ","), "%s is not in log.dirs", dir)
		}
	}
	if at := c.String(OttlaHTTPListener); at != "" {
		if _, _, err := net.SplitHostPort(at); err != nil {
			l.fail("ottla.http.listener", at, "must be host:port or empty")
		}
	}
	if c.Int(MaxConnectionsPerIP) == 0 && c.String(MaxConnectionsPerIPOverrides) == "" {
		l.fail("max.connections.per.ip", "0",
			"would reject all connections; allow some addresses in max.connections.per.ip.overrides")
	}
	if heartbeat := c.Int(BrokerHeartbeatIntervalMs); heartbeat >= c.Int(BrokerSessionTimeoutMs) {
		l.warn(finding.Warn, "broker.heartbeat.interval.ms",
			fmt.Sprintf("should be less than broker.session.timeout.ms=%d, or this broker will be fenced repeatedly",
				c.Int(BrokerSessionTimeoutMs)))
	}
	l.order("replica.fetch.wait.max.ms", "replica.socket.timeout.ms")
	l.order("replica.fetch.wait.max.ms", "replica.lag.time.max.ms")
	l.groups()
}

// atLeast checks a nullable number against its minimum.
func (l *loader) atLeast(key string, least int64) {
	if v := l.c.get(key); !v.null && v.num < least {
		l.fail(key, v.text, "must be %d or more", least)
	}
}

// order checks that the value of one property (small) does not exceed that of another (large). The
// check applies only if at least one of them was set, statically or dynamically.
func (l *loader) order(small, large string) {
	a := l.c.get(small)
	b := l.c.get(large)
	if a.num > b.num && (l.c.given(small) || l.c.given(large)) {
		l.fail(small, a.text, "must not exceed %s=%s", large, b.text)
	}
}

// retention rejects a retention time of 0, which would delete all data immediately. Kafka rejects
// it too.
func (l *loader) retention() {
	for _, key := range []string{"log.retention.ms", "log.retention.minutes", "log.retention.hours"} {
		v := l.c.get(key)
		if v.null {
			continue
		}
		if v.num == 0 {
			l.fail(key, v.text, "must be 1 or more, or -1 for no limit")
		}
		return // the first property that is set takes precedence, so the others are ignored
	}
}

// parseCounts parses a list of address:count pairs. Addresses are normalized to the form that
// sockets report. The only host name accepted is localhost, because other names can resolve
// differently over time.
func parseCounts(s string) (map[string]int, error) {
	out := make(map[string]int)
	for _, e := range splitList(strings.TrimSpace(s)) {
		i := strings.LastIndexByte(e, ':')
		if i <= 0 {
			return nil, fmt.Errorf("invalid entry %q: expected address:count", e)
		}
		n, err := parseInt(strings.TrimSpace(e[i+1:]), 32)
		if err != nil || n < 0 {
			return nil, fmt.Errorf("invalid entry %q: the count must be 0 or more", e)
		}
		host := strings.TrimSpace(e[:i])
		if host == "localhost" {
			host = "127.0.0.1"
		}
		addr, err := netip.ParseAddr(host)
		if err != nil {
			return nil, fmt.Errorf("%q is not an IP address", host)
		}
		out[addr.Unmap().WithZone("").String()] = int(n)
	}
	return out, nil
}

// PerIPOverrides returns max.connections.per.ip.overrides as a map from address to connection
// limit.
func (c *Config) PerIPOverrides() map[string]int {
	m, _ := parseCounts(c.String(MaxConnectionsPerIPOverrides)) // already validated when the property was parsed
	return m
}

// groups checks that the group defaults are within their configured bounds.
func (l *loader) groups() {
	for _, kind := range []string{"consumer", "share", "streams"} {
		for _, what := range []string{"session.timeout.ms", "heartbeat.interval.ms", "assignment.interval.ms"} {
			p := "group." + kind + "."
			l.order(p+"min."+what, p+"max."+what)
			l.order(p+"min."+what, p+what)
			l.order(p+what, p+"max."+what)
		}
		heartbeat := l.c.get("group." + kind + ".heartbeat.interval.ms")
		session := l.c.get("group." + kind + ".session.timeout.ms")
		if heartbeat.num >= session.num {
			l.fail("group."+kind+".heartbeat.interval.ms",
				heartbeat.text, "must be less than group.%s.session.timeout.ms=%s", kind, session.text)
		}
	}
	l.order("group.streams.num.standby.replicas", "group.streams.max.standby.replicas")
	if p := l.c.List(GroupCoordinatorRebalanceProtocols); !slices.Contains(p, "classic") {
		l.fail("group.coordinator.rebalance.protocols", strings.Join(p, ","), "must include classic")
	}
	for _, what := range []string{"record.lock.duration.ms", "delivery.count.limit", "partition.max.record.locks"} {
		l.order("group.share.min."+what, "group.share."+what)
		l.order("group.share."+what, "group.share.max."+what)
	}
}
