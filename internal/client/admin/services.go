package admin

import (
	"context"
	"net"
	"net/netip"
	"net/url"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/kafka/condition"
)

// ServiceLocation is where the nodes of a cluster offer a service, such as "registry" or "connect".
type ServiceLocation struct {
	ClusterID string
	URLs      []string // in the order of the brokers
	// Degraded means that a listener has a problem, such as a temporary port because its default port is in use.
	Degraded bool
	// Denied means that the user may not ask, so the service may run although URLs is empty.
	Denied bool
}

// LocateService asks all brokers for the URL of a service, which needs Describe on the cluster. It leaves out a broker
// that denies the request, does not respond in time, or is not Ottla.
func (c *Client) LocateService(ctx context.Context, name string) (ServiceLocation, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	cluster, err := c.adm.BrokerMetadata(ctx)
	if err != nil {
		return ServiceLocation{}, err
	}
	nodes := inParallel(cluster.Brokers, func(b kadm.BrokerDetail) NodeState {
		return askBroker(ctx, c.cl.Broker(int(b.NodeID)), b.NodeID)
	})

	found := ServiceLocation{ClusterID: cluster.Cluster}
	for i, n := range nodes {
		found.Denied = found.Denied || errclass.Denied(n.Err)
		for _, part := range n.OwnParts() {
			if part.Name != name {
				continue
			}
			if address := clientURL(part.URL, cluster.Brokers[i].Host); address != "" {
				found.URLs = append(found.URLs, address)
			}
			if part.Kind == condition.Listener && part.State == condition.Degraded {
				found.Degraded = true
			}
		}
	}
	return found, nil
}

// clientURL turns the URL of a node's listener into the URL for a client that knows the node as brokerHost. It returns
// "" for the loopback address of another machine, which would lead to a process on the client's own machine.
func clientURL(listener, brokerHost string) string {
	u, err := url.Parse(listener)
	if err != nil || u.Port() == "" {
		return ""
	}
	host := u.Hostname()
	switch {
	case IsLoopback(host) && !IsLoopback(brokerHost):
		return ""
	case net.ParseIP(host).IsUnspecified(), host == "127.0.0.1" && brokerHost == "localhost":
		host = brokerHost // the node's certificate has this name
	}
	return u.Scheme + "://" + net.JoinHostPort(host, u.Port())
}

// IsLoopback reports whether a host name or an IP address always means the machine that uses it.
func IsLoopback(host string) bool {
	address, _ := netip.ParseAddr(host)
	return address.IsLoopback() || strings.EqualFold(host, "localhost")
}
