package local

import (
	"net"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/config"
)

// ClientAddress returns the advertised address of a listener, which its certificate names, or else
// the address that it is bound to.
func (n Node) ClientAddress(l config.Listener) string {
	for _, a := range n.Settings.Advertised() {
		if a.Name == l.Name && a.Host != "" && a.Port != 0 {
			return a.Address()
		}
	}
	host, port, _ := net.SplitHostPort(n.Addr(l.Name)) // a bound address is valid
	if net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1"
	}
	return net.JoinHostPort(host, port)
}

// InterBrokerAddress returns the ClientAddress of a broker's inter-broker listener.
func (n Node) InterBrokerAddress() string {
	s := n.Settings
	i := slices.IndexFunc(s.BrokerListeners(), func(l config.Listener) bool { return l.Name == s.InterBroker() })
	return n.ClientAddress(s.BrokerListeners()[i])
}

// SelfOptions returns the options of a client that has the rights of the node, which must be a broker.
func (n Node) SelfOptions() []kgo.Opt {
	return []kgo.Opt{kgo.SeedBrokers(n.InterBrokerAddress()), kgo.Dialer(n.Running.DialAsSelf())}
}
