package node

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/condition"
)

// serveReadiness handles /readyz. It fails while the node has a bad condition, and lists all
// conditions in the body. With ?exclude=writes it ignores them: a probe that routes clients must
// keep a node with a full disk reachable, for reads and for the deletion that frees the space.
func (n *Node) serveReadiness(h *httpServer, w http.ResponseWriter, r *http.Request) {
	if !h.ready.Load() {
		http.Error(w, "starting or stopping", http.StatusServiceUnavailable)
		return
	}
	var lines []string
	ready := true
	if !slices.Contains(r.URL.Query()["exclude"], "writes") {
		for _, c := range n.conditions() {
			lines = append(lines, fmt.Sprintf("%s: node %d: %s; %s", c.Level, n.cfg.Settings.NodeID(), c.What, c.Fix))
			ready = ready && c.Level != condition.Bad
		}
	}
	if !h.caught.Load() && n.broker != nil {
		if behind, one := n.broker.CatchingUp(); behind > 0 {
			lines = append(lines, fmt.Sprintf("catching up: %d replicas are not in sync yet, including %s",
				behind, one))
			ready = false
		} else {
			h.caught.Store(true)
		}
	}
	if !ready {
		http.Error(w, strings.Join(lines, "\n"), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = fmt.Fprintln(w, strings.Join(slices.Insert(lines, 0, "ready"), "\n"))
}
