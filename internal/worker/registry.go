package worker

import (
	"net/http"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/httpauth"
)

// A node can run both a Connect worker and a schema registry. If the registry requires a login, an Avro converter would
// need a password just to call its own process. This file lets the node route such requests directly to the registry.
// The route gets the connector's Kafka principal, so that the converter can still do only what that is allowed to.

// A RegistryRoute returns the transport of a converter. It may serve the requests for a schema registry in the same
// process, and passes all others to network.
type RegistryRoute func(network http.RoundTripper, connector *httpauth.Sender) http.RoundTripper

// RegistryTransport lets a converter reach the schema registry of the worker's node without a password. It is not part
// of connect.Host, because only the built-in converters know that registry.
func (h host) RegistryTransport(network http.RoundTripper) http.RoundTripper {
	if h.rt.cfg.Registry == nil {
		return network
	}
	return h.rt.cfg.Registry(network, httpauth.SenderWith(h.recordOptions))
}

// recordOptions returns the options of the client that reads or writes the connector's records in the worker's cluster.
func (h host) recordOptions() ([]kgo.Opt, error) {
	overrides := h.prepared.Common.WithPrefix("consumer.override.")
	if h.prepared.Connector.Sink == nil || overrides["bootstrap.servers"] != "" {
		return h.KafkaOptions(nil)
	}
	return h.rt.connection(h.prepared, "consumer", overrides, "connector-"+h.prepared.name)
}
