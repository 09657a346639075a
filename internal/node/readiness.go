package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/link"
)

// peerReportTimeout is how long the check for rolling restarts waits for the other brokers.
const peerReportTimeout = 2 * time.Second

// serveReadiness handles /readyz, which fails if this node cannot serve clients. Problems that other nodes may share do
// not count, because they would take all nodes out of a load balancer at once. The body lists them. Their texts
// name topics and groups, so a caller who may not read the metrics gets only their kinds.
//
// With ?check=restart it also fails while the node could not take over from another.
func (n *Node) serveReadiness(h *httpServer, w http.ResponseWriter, r *http.Request) {
	check := r.URL.Query().Get("check")
	if check != "" && check != "restart" {
		http.Error(w, "unknown check; the only one is check=restart", http.StatusBadRequest)
		return
	}
	parts := publicParts(n.Parts())
	conditions := n.conditionsWith(parts)

	status := http.StatusServiceUnavailable
	verdict := n.whyNotReady(h, parts)
	if verdict == "" && check != "" {
		verdict = n.whyNoRestart(r.Context(), conditions)
	}
	if verdict == "" {
		status = http.StatusOK
		verdict = "ready"
	}
	hidesNames := !n.metricsLogins.Admits(r)
	if hidesNames {
		verdict, _, _ = strings.Cut(verdict, ": ")
	}
	lines := []string{verdict}
	for _, c := range conditions {
		text := c.What + "; " + c.Fix
		if hidesNames {
			text = string(c.Kind) + "; `ottla cluster health` has the details"
		}
		lines = append(lines, fmt.Sprintf("%s: node %d: %s", c.Level, n.cfg.Settings.NodeID(), text))
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	_, _ = fmt.Fprintln(w, strings.Join(lines, "\n"))
}

// publicParts returns what a route that needs no credentials may show: neither the errors of services and their work,
// nor the paths of keystores.
func publicParts(parts []condition.Part) (public []condition.Part) {
	for _, p := range parts {
		if p.Essential {
			p.Cause = cmp.Or(p.PublicCause, p.Cause)
			public = append(public, p)
		}
	}
	return public
}

// whyNotReady returns why /readyz fails, or "". It takes the server, which handles requests before n.http is set.
func (n *Node) whyNotReady(h *httpServer, parts []condition.Part) string {
	if h == nil {
		return ""
	}
	if !h.ready.Load() {
		return "starting or stopping"
	}
	if !h.caught.Load() && n.broker != nil {
		if behind, one := n.broker.CatchingUp(); behind > 0 {
			return fmt.Sprintf("catching up: %d replicas are not in sync yet, including %s", behind, one)
		}
		h.caught.Store(true)
	}

	listeners := n.cfg.Settings.BrokerListeners()
	if n.broker == nil {
		listeners = n.cfg.Settings.ControllerListeners()
	}
	for _, l := range listeners {
		failed := slices.ContainsFunc(parts, func(p condition.Part) bool {
			return p.Kind == condition.Listener && p.Name == l.Name && p.State == condition.Failed
		})
		if !failed {
			return ""
		}
	}
	return "no listener accepts new clients"
}

const (
	certificateRejected = "other nodes will reject this node's certificate"
	loginFailed         = "this node cannot log in to another node"
)

// whyNoTakeover returns why the node could not take over from another, or "". The node must be serving.
func (n *Node) whyNoTakeover(conditions []condition.Condition) string {
	why := cmp.Or(n.whyNeverLoggedIn(), n.whyOutOfSync(conditions))
	switch {
	case why != "":
		return why
	case n.security.RejectedByPeers(): // it stays in sync only while its connections last
		return certificateRejected
	case n.logins.HasFailed():
		return loginFailed
	}
	return ""
}

// whyOutOfSync returns why the node does not keep up with the cluster, or "".
func (n *Node) whyOutOfSync(conditions []condition.Condition) string {
	for _, c := range conditions {
		switch c.Kind {
		// With these, the node's own metadata may be too old to show that it has left the ISRs.
		case condition.DiskFull, condition.DiskStalled, condition.DiskReadOnly, condition.DiskFailed,
			condition.ControllerUnreachable:
			return "out of sync: " + c.What
		}
	}
	if n.broker == nil {
		if n.quorum != nil && n.quorum.Status().Leader == model.NoNode {
			return "out of sync: this controller knows no active controller"
		}
		return ""
	}
	if self, ok := n.Image().Broker(n.cfg.Settings.NodeID()); !ok || self.Fenced {
		return "out of sync: this broker is fenced"
	}
	if behind, one := n.broker.CatchingUp(); behind > 0 {
		return fmt.Sprintf("out of sync: %d replicas are not in their ISR, including %s", behind, one)
	}
	return ""
}

// lastBroker remembers whether this broker is the one that passes the check for rolling restarts although it is out
// of sync.
type lastBroker struct {
	asking atomic.Bool // one request at a time queries the other brokers
	is     atomic.Bool
}

// whyNoRestart returns why the check for rolling restarts fails on a node that is ready, or "".
//
// Kubernetes has one probe for both routing and disruption budgets. If no broker is in sync, as when all disks are
// full, one of them therefore passes, so that clients can still connect. The others keep the budget exhausted.
func (n *Node) whyNoRestart(ctx context.Context, conditions []condition.Condition) string {
	why := n.whyNoTakeover(conditions)
	// A node whose logins have never worked is of no use as the last endpoint.
	if why == "" || n.broker == nil || n.whyNeverLoggedIn() != "" {
		n.last.is.Store(false)
		return why
	}
	if n.last.asking.CompareAndSwap(false, true) {
		peers := n.askBrokers(ctx)
		// Brokers that all reject each other may still serve clients on another listener. They cannot compare their
		// states, so the metadata selects one.
		responded := slices.ContainsFunc(peers, func(p peerReport) bool { return p.err == nil })
		mayBeMutual := why == certificateRejected || why == loginFailed && !n.logins.IsOneSided()
		selected := mayBeMutual && !responded && n.isFirstLiveBroker()
		n.last.is.Store(selected || isLastBroker(int32(n.cfg.Settings.NodeID()), peers))
		n.last.asking.Store(false)
	}
	if n.last.is.Load() {
		return ""
	}
	return why
}

// peerReport is another broker's report, or the error of requesting it.
type peerReport struct {
	condition.Report
	err error
}

// isFirstLiveBroker reports whether every broker with a lower ID is fenced.
func (n *Node) isFirstLiveBroker() bool {
	for b := range n.Image().Brokers() {
		if b.ID < n.cfg.Settings.NodeID() && !b.Fenced {
			return false
		}
	}
	return true
}

// isLastBroker reports whether a broker that is ready but out of sync must pass the check, because no other does.
func isLastBroker(self int32, peers []peerReport) bool {
	// A broker that gets no sign from any other may be cut off from a cluster that works.
	isolated := len(peers) > 0
	for _, p := range peers {
		if p.err == nil || link.IsStopped(p.err) {
			isolated = false
		}
		if p.err == nil && !p.NotReady && (!p.OutOfSync || p.Node < self) {
			return false
		}
	}
	return !isolated
}

// askBrokers requests the reports of all other registered brokers, including fenced ones.
func (n *Node) askBrokers(ctx context.Context) []peerReport {
	ctx, cancel := context.WithTimeout(ctx, peerReportTimeout)
	defer cancel()
	others := slices.DeleteFunc(slices.Collect(n.Image().Brokers()), func(b *image.Broker) bool {
		return b.ID == n.cfg.Settings.NodeID()
	})
	peers := make([]peerReport, len(others))
	var wg sync.WaitGroup
	for i, b := range others {
		wg.Go(func() { peers[i] = n.askBroker(ctx, b) })
	}
	wg.Wait()
	return peers
}

// askBroker requests the report of one broker. One that responds without a report counts as ready and in sync.
func (n *Node) askBroker(ctx context.Context, b *image.Broker) peerReport {
	endpoint, ok := b.Endpoint(n.cfg.Settings.InterBroker())
	if !ok {
		return peerReport{err: errors.New("it has no inter-broker listener")}
	}
	req := kmsg.NewPtrDescribeLogDirsRequest()
	req.SetVersion(2)                                 // the first with tagged fields
	req.Topics = []kmsg.DescribeLogDirsRequestTopic{} // no partitions
	req.UnknownTags.Set(feature.ConditionsTag, []byte(feature.OfNode))
	resp, err := link.Peer{Dial: n.dialBrokers(), Addr: endpoint.Address()}.Request(ctx, req)
	if err != nil {
		return peerReport{err: err}
	}
	if reports := n.reportsOf(b.ID, &resp.(*kmsg.DescribeLogDirsResponse).UnknownTags); len(reports) > 0 {
		return peerReport{Report: reports[0]}
	}
	return peerReport{}
}

// whyNeverLoggedIn returns why a kind of login has not worked since the node started, or "". It has no grace period,
// because a rolling restart would use that time to spread a wrong password to the next node.
func (n *Node) whyNeverLoggedIn() string {
	return cmp.Or(n.logins.WhyNeverAccepted(), n.security.WhyNoSigningKeys())
}
