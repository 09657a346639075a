package node

import (
	"container/list"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/vfs"
)

// httpServer serves the monitoring endpoints: /metrics for Prometheus, and for orchestrators
// /healthz (the process is alive) and /readyz (see serveReadiness). All methods are safe to call on nil.
type httpServer struct {
	ready   atomic.Bool
	caught  atomic.Bool // all replicas have been in sync at some point since startup
	console atomic.Pointer[console]
	socket  net.Listener
	server  *http.Server
}

// listenHTTP opens ottla.http.listener, unless it is empty.
func (n *Node) listenHTTP() error {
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
	socket = n.WatchListener(socket, Watch{Name: "http"})
	h := &httpServer{socket: socket}
	mux := http.NewServeMux()
	for pattern, handler := range n.monitoringRoutes(h) {
		mux.Handle(pattern, handler)
	}
	conns := &httpConns{max: n.shares.http, at: make(map[net.Conn]*list.Element)}
	h.server = &http.Server{
		Handler: h.route(mux), ConnContext: withConn, ConnState: conns.track, MaxHeaderBytes: 16 << 10,
		ReadTimeout: 10 * time.Second, WriteTimeout: time.Minute, IdleTimeout: time.Minute,
		ErrorLog: slog.NewLogLogger(n.log(nodeLogger).Handler(), slog.LevelWarn),
	}
	clients := httpOnly{
		keepOpen{socket}, newMistakeLog(n.log(wireLogger), string(config.OttlaHTTPListener), "HTTP"), h.servesTLS,
	}
	go func() { // exits after close
		// Serve retries EMFILE and ENFILE by itself, but not ENOMEM.
		for vfs.Shortage(h.server.Serve(dualListener{clients, h})) {
			_ = retry.Sleep(n.background, 100*time.Millisecond)
		}
	}()
	n.http = h
	return nil
}

func (n *Node) monitoringRoutes(h *httpServer) map[string]http.HandlerFunc {
	return map[string]http.HandlerFunc{
		"GET /metrics": n.metrics.Handler().ServeHTTP,
		"GET /healthz": func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("ok\n")) },
		"GET /readyz":  func(w http.ResponseWriter, r *http.Request) { n.serveReadiness(h, w, r) },
	}
}

// HTTPRoutes returns the patterns of the HTTP listener's routes, without those of the console.
func (n *Node) HTTPRoutes() []string { return slices.Sorted(maps.Keys(n.monitoringRoutes(n.http))) }

func (h *httpServer) setReady(ready bool) {
	if h != nil {
		h.ready.Store(ready)
	}
}

func (h *httpServer) close() {
	if h != nil {
		_ = h.socket.Close()
		_ = h.server.Close()
	}
}

// keepOpen is a listener that stays open when http.Server.Serve returns.
type keepOpen struct{ net.Listener }

func (keepOpen) Close() error { return nil }

// Metrics returns the registry that /metrics serves, for services that run inside the node.
func (n *Node) Metrics() *metric.Registry { return n.metrics }

// HTTPAddr returns the address of the HTTP listener, or "" if it is disabled.
func (n *Node) HTTPAddr() string {
	if n.http == nil {
		return ""
	}
	return n.http.socket.Addr().String()
}
