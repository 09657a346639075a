package host

import (
	"crypto/tls"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
)

// anonymousCheck returns worker.Config.IsAnonymous, or nil if connectors have no owners or all principals are equal.
func anonymousCheck(n *local.Node, props Properties) func(*kmsg.MetadataResponse, bool) bool {
	if !isViaNode(n, props) {
		return nil
	}
	if _, hasACLs := n.Settings.Authorizer(); !hasACLs {
		return nil
	}
	return func(cluster *kmsg.MetadataResponse, hasCertificate bool) bool {
		name, isOwn := respondingListener(*n, cluster)
		readsCertificates := slices.ContainsFunc(n.Settings.BrokerListeners(), func(l config.Listener) bool {
			return l.Name == name && clientAuth(*n, l) != tls.NoClientCert
		})
		isAuthenticated := hasCertificate && readsCertificates
		return isOwn && !isAuthenticated
	}
}

// respondingListener reports whether a response is from the node's cluster, and names the listener if it can.
// The cluster ID alone does not show that, because clusters that were set up from one template share it.
func respondingListener(n local.Node, cluster *kmsg.MetadataResponse) (name string, isOwn bool) {
	if cluster.ClusterID == nil || *cluster.ClusterID != n.Running.ClusterID().String() {
		return "", false
	}
	for _, listed := range cluster.Brokers {
		registered, exists := n.Running.Image().Broker(model.NodeID(listed.NodeID))
		if !exists {
			continue
		}
		for _, endpoint := range registered.Endpoints {
			if endpoint.Host == listed.Host && int32(endpoint.Port) == listed.Port {
				return endpoint.Name, true
			}
		}
	}
	return "", len(cluster.Brokers) == 0
}
