package worker

import (
	"context"
	"net/http"

	"ottla.dev/ottla/internal/client/httpauth"
)

// A node can run both a Connect worker and a schema registry. If the registry requires a login, an Avro converter would
// need a password just to call its own process. This file lets the node route such requests directly to the registry.
// The route gets a PermissionCheck, so that the connector can still do only what its Kafka principal is allowed to.

// A PermissionCheck reports whether the brokers give a connector's principal a permission.
type PermissionCheck func(context.Context, httpauth.Permission) (bool, error)

// A RegistryRoute returns the transport of a converter. It may serve the requests for a schema registry in the same
// process, and passes all others to network.
type RegistryRoute func(network http.RoundTripper, allowed PermissionCheck) http.RoundTripper

// RegistryTransport lets a converter reach the schema registry of the worker's node without a password. It is not part
// of connect.Host, because only the built-in converters know that registry.
func (h host) RegistryTransport(network http.RoundTripper) http.RoundTripper {
	if h.rt.cfg.Registry == nil {
		return network
	}
	return h.rt.cfg.Registry(network, h.allowed)
}
