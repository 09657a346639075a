// Package serviceaddr has the default addresses of the services, and the environment variables that override them.
//
// It is separate from package local so that a command which only calls a service does not link the server.
package serviceaddr

import "strings"

// The addresses of a node with ottla.services.enable, unless its properties have others.
const (
	DefaultHTTP     = "127.0.0.1:8080"
	DefaultRegistry = "127.0.0.1:8081"
	DefaultREST     = "127.0.0.1:8082"
	DefaultConnect  = "127.0.0.1:8083"
	DefaultIceberg  = "127.0.0.1:8181"
	DefaultPostgres = "127.0.0.1:5433" // 5432 is left to a PostgreSQL server
)

// The environment variables with the URLs of the services. They also identify a service to command.Cluster.Endpoint.
const (
	RegistryURLEnv = "OTTLA_REGISTRY_URL"
	ConnectURLEnv  = "OTTLA_CONNECT_URL"
)

// WithScheme adds http:// to an address that has no scheme.
func WithScheme(address string) string {
	if strings.Contains(address, "://") {
		return address
	}
	return "http://" + address
}
