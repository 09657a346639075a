package config

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
)

// Listener is an address that the node listens on or advertises.
type Listener struct {
	Name     string // upper case, unique
	Host     string // "" means all interfaces; IPv6 without brackets
	Port     int    // 0 lets the operating system choose; 0 is never advertised
	Protocol string // PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL
}

// String returns NAME://host:port, as in a properties file.
func (l Listener) String() string {
	return l.Name + "://" + l.Address()
}

// Address returns host:port, for net.Listen and net.Dial.
func (l Listener) Address() string { return net.JoinHostPort(l.Host, strconv.Itoa(l.Port)) }

// Voter is one controller of controller.quorum.voters.
type Voter struct {
	ID   model.NodeID
	Host string
	Port int
}

// protocols lists the security protocols, indexed by Kafka's numeric IDs.
var protocols = [...]string{"PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"}

// ProtocolNumber returns a security protocol's numeric ID, as used in registration records.
func ProtocolNumber(protocol string) int16 { return int16(slices.Index(protocols[:], protocol)) }

// NodeID returns node.id.
func (c *Config) NodeID() model.NodeID { return c.nodeID }

// IsBroker reports whether process.roles includes broker.
func (c *Config) IsBroker() bool { return c.isBroker }

// IsController reports whether process.roles includes controller.
func (c *Config) IsController() bool { return c.isController }

// Listeners returns a copy of all listeners, in configured order.
func (c *Config) Listeners() []Listener { return slices.Clone(c.listeners) }

// BrokerListeners returns the listeners that serve clients and other brokers.
func (c *Config) BrokerListeners() []Listener {
	return slices.DeleteFunc(c.Listeners(), func(l Listener) bool { return c.isControllerName(l.Name) })
}

// ControllerListeners returns the controller's listeners, or none if the node is not a controller.
func (c *Config) ControllerListeners() []Listener {
	return slices.DeleteFunc(c.Listeners(), func(l Listener) bool { return !c.isControllerName(l.Name) })
}

// Advertised returns the addresses at which clients and brokers reach this broker. An empty host
// means this machine's host name, and port 0 means the port that the listener of the same name is
// bound to.
func (c *Config) Advertised() []Listener { return slices.Clone(c.advertised) }

// AdvertisedControllers returns the addresses at which other nodes reach this controller (KIP-853).
// Each comes from advertised.listeners if it is listed there, and from listeners otherwise.
func (c *Config) AdvertisedControllers() []Listener {
	out := c.ControllerListeners()
	for _, e := range c.List(AdvertisedListeners) {
		a, err := parseListener(e)
		if i := slices.IndexFunc(out, func(l Listener) bool { return l.Name == a.Name }); err == nil && i >= 0 {
			out[i].Host = a.Host
			out[i].Port = a.Port
		}
	}
	return out
}

// InterBroker returns the name of the inter-broker listener.
func (c *Config) InterBroker() string { return c.interListener }

// Voters returns the static voters in configured order, or none if the quorum is dynamic.
func (c *Config) Voters() []Voter { return slices.Clone(c.voters) }

// BootstrapServers returns the addresses (host:port) used to discover the controller quorum.
func (c *Config) BootstrapServers() []string {
	return slices.Clone(c.List(ControllerQuorumBootstrapServers))
}

// LogDirs returns the log directories: log.dirs if it is set, otherwise log.dir.
func (c *Config) LogDirs() []string {
	if dirs := c.List(LogDirs); len(dirs) > 0 {
		return slices.Clone(dirs)
	}
	return slices.Clone(c.List(LogDir))
}

// MetadataLogDir returns the directory of the metadata log: metadata.log.dir if it is set,
// otherwise the first of LogDirs.
func (c *Config) MetadataLogDir() string {
	if dir := c.String(MetadataLogDir); dir != "" {
		return dir
	}
	return c.LogDirs()[0]
}

func (c *Config) isControllerName(name string) bool {
	return slices.ContainsFunc(c.List(ControllerListenerNames), func(n string) bool {
		return strings.ToUpper(n) == name
	})
}

// parseListener reads NAME://host:port.
func parseListener(s string) (Listener, error) {
	name, rest, ok := strings.Cut(s, "://")
	colon := strings.LastIndexByte(rest, ':')
	if !ok || name == "" || colon < 0 {
		return Listener{}, fmt.Errorf("invalid listener %s: expected NAME://host:port", s)
	}
	host := rest[:colon]
	if h, bracketed := strings.CutPrefix(host, "["); bracketed {
		if host, ok = strings.CutSuffix(h, "]"); !ok {
			return Listener{}, fmt.Errorf("invalid listener %s: missing ] after %s", s, h)
		}
	}
	if strings.ContainsFunc(host, func(r rune) bool { return !hostRune(r) }) {
		return Listener{}, fmt.Errorf("invalid listener %s: %q is not a host name or address", s, host)
	}
	port, err := strconv.ParseUint(rest[colon+1:], 10, 16)
	if err != nil {
		return Listener{}, fmt.Errorf("invalid listener %s: port must be from 0 to 65535", s)
	}
	return Listener{Name: strings.ToUpper(name), Host: host, Port: int(port)}, nil
}

// hostRune reports whether Kafka allows r in a listener's host.
func hostRune(r rune) bool {
	return 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || strings.ContainsRune("-._%:", r)
}

// parseVoters parses a list of id@host:port and rejects duplicate IDs.
func parseVoters(list []string) ([]Voter, error) {
	var out []Voter
	for _, e := range list {
		id, addr, ok := strings.Cut(e, "@")
		n, err := strconv.ParseUint(id, 10, 31)
		if !ok || err != nil {
			return nil, fmt.Errorf("invalid voter %s: expected id@host:port", e)
		}
		host, port, err := splitHostPort(addr)
		if err != nil {
			return nil, err
		}
		v := Voter{ID: model.NodeID(n), Host: host, Port: port}
		if slices.ContainsFunc(out, func(o Voter) bool { return o.ID == v.ID }) {
			return nil, fmt.Errorf("duplicate voter ID %d", v.ID)
		}
		out = append(out, v)
	}
	return out, nil
}
