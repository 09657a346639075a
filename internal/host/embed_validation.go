package host

import (
	"net/http"

	"ottla.dev/ottla/internal/host/local"
)

// lendRegistry lets the broker validate schema IDs with the node's registry, which may be nil. The broker only reads,
// and bypasses the listener, so it needs neither a password nor a certificate.
func lendRegistry(n local.Node, registry *Server) {
	if registry == nil {
		return
	}
	handler := registry.backend.Handler()
	n.Running.SetSchemaRegistry(InProcess{http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// An unused registry would deny every subject because the node's metadata has no schema topic, although
		// another node may just have stored the cluster's first schema. The broker's probe alone is no use.
		if r.URL.Path != "/schemas/types" {
			registry.supervisor.start()
		}
		handler.ServeHTTP(w, r)
	})})
}
