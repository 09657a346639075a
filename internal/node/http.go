package node

import (
	"crypto/tls"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync/atomic"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/node/mistakes"
	"ottla.dev/ottla/internal/sys/listener"
	"ottla.dev/ottla/internal/sys/metric"
)

// httpServer serves the monitoring endpoints: /metrics for Prometheus, and for orchestrators
// /healthz (the process is alive) and /readyz (see health.Monitor.ServeReadiness).
type httpServer struct {
	console  atomic.Pointer[console]
	loginTLS *tls.Config // nil if the metrics are open, or the node has no certificate
	socket   net.Listener
	server   *listener.HTTP
}

// listenHTTP opens ottla.http.listener, unless it is empty.
func (n *Node) listenHTTP() error {
	n.metricsLogins = n.security.MetricsLogins(n.auditLog()) // the REST proxy needs them too
	addr := n.cfg.Settings.String(config.OttlaHTTPListener)
	if addr == "" {
		return nil
	}
	socket, err := n.cfg.Network.Listen(addr)
	if isAddressInUse(err) && n.cfg.HTTPFallback != "" {
		socket, err = n.cfg.Network.Listen(n.cfg.HTTPFallback)
	}
	if err != nil {
		return bindError(string(config.OttlaHTTPListener), addr, err)
	}
	conns := listener.NewConns(n.shares.http)
	socket = n.WatchListener(socket, Watch{Name: "http", Usage: conns.Usage, Evicts: true})
	h := &httpServer{socket: socket, loginTLS: n.security.MetricsTLS(n.metricsLogins)}
	mux := http.NewServeMux()
	for pattern, handler := range n.monitoringRoutes() {
		mux.Handle(pattern, handler)
	}
	mistaken := mistakes.New(n.log(wireLogger), string(config.OttlaHTTPListener), "HTTP")
	clients := listener.OptionalTLS(mistaken.HTTPOnly(socket, h.tls), h.tls)
	h.server = listener.ServeHTTP(h.route(mux), conns, n.log(nodeLogger), clients)
	n.http = h
	return nil
}

func (n *Node) monitoringRoutes() map[string]http.HandlerFunc {
	return map[string]http.HandlerFunc{
		"GET /metrics": n.WithMetricsLogin(n.metrics.Handler()),
		"GET /healthz": func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("ok\n")) },
		"GET /readyz": func(w http.ResponseWriter, r *http.Request) {
			n.health.ServeReadiness(w, r, !n.metricsLogins.Admits(r))
		},
	}
}

// HTTPRoutes returns the patterns of the HTTP listener's routes, without those of the console.
func (n *Node) HTTPRoutes() []string { return slices.Sorted(maps.Keys(n.monitoringRoutes())) }

func (h *httpServer) close() {
	if h != nil {
		_ = h.server.Close()
	}
}

// Metrics returns the registry that /metrics serves, for services that run inside the node.
func (n *Node) Metrics() *metric.Registry { return n.metrics }

// HTTPAddr returns the address of the HTTP listener, or "" if it is disabled.
func (n *Node) HTTPAddr() string {
	if n.http == nil {
		return ""
	}
	return n.http.socket.Addr().String()
}

// MetricsURL returns where the node serves its metrics, or "" without an HTTP listener.
func (n *Node) MetricsURL() string {
	switch {
	case n.http == nil:
		return ""
	case n.http.loginTLS != nil:
		return "https://" + n.HTTPAddr() + "/metrics"
	}
	return "http://" + n.HTTPAddr() + "/metrics"
}

// WithMetricsLogin returns a handler that passes on the requests of the callers who may read the node's metrics.
func (n *Node) WithMetricsLogin(next http.Handler) http.HandlerFunc {
	return n.metricsLogins.Guard(next)
}
