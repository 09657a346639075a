package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/clock"
	"ottla.dev/ottla/internal/sys/metric"
)

const (
	// controllerLostAfter is how long a broker may go without an accepted heartbeat before it reports
	// that. The election of another active controller is over sooner.
	controllerLostAfter = 15 * time.Second
	// controllerReportTimeout is how long a broker waits for the report of a dedicated controller.
	controllerReportTimeout = 2 * time.Second
)

// conditionsWith returns the node's current problems and those of some of its parts, causes before effects. It is the
// only source of /readyz, of the metric and of Report. It does no I/O, and takes no lock that is held across I/O.
func (n *Node) conditionsWith(parts []condition.Part) (found []condition.Condition) {
	if !n.started.Load() { // the fields below are still being assigned
		return nil
	}
	for _, dir := range n.allLogDirs() {
		found = append(found, n.dirConditions(dir)...)
	}
	for _, dir := range n.offline {
		found = append(found, failedDir("log directory "+dir.Path, dir.Err))
	}
	if jump, ok := n.clock.Jump(); ok {
		found = append(found, clockCondition(jump))
	}
	if n.migration == nil {
		found = append(found, outdatedVoters(n.staticVoters(), n.currentVoters())...)
	}
	found = append(found, n.events.Conditions()...)
	if n.quorum != nil {
		found = append(found, n.quorum.Conditions()...)
	}
	for _, part := range parts {
		if c, isProblem := part.Condition(); isProblem {
			found = append(found, c)
		}
	}
	if n.broker == nil {
		return found
	}
	if d := n.link.WithoutController(); d >= controllerLostAfter || n.broker.CutOff() {
		effect := "leaders and ISRs cannot change"
		if n.broker.CutOff() {
			effect = "this broker rejects writes until it knows that its metadata is current"
		}
		found = append(found, condition.New(condition.ControllerUnreachable, fmt.Sprintf(
			"no active controller has accepted a heartbeat for %v, so %s", d.Round(time.Second), effect)))
	}
	found = append(found, n.broker.LinkConditions()...)
	found = append(found, n.storeConditions()...)
	found = append(found, n.queue.Conditions()...)
	return append(found, n.broker.Conditions()...)
}

func (n *Node) dirConditions(dir *storage.LogDir) []condition.Condition {
	name := "log directory " + dir.Path()
	if !slices.Contains(n.logDirs, dir) || n.broker == nil {
		name = "metadata directory " + dir.Path()
	}
	stalled := dir.Stalled()
	switch {
	case dir.Failed() != nil:
		return []condition.Condition{failedDir(name, dir.Failed())}
	case stalled > 0:
		what := fmt.Sprintf("%s is stalled: its disk has completed no I/O for %v", name, stalled.Round(time.Second))
		return []condition.Condition{condition.New(condition.DiskStalled, what)}
	case dir.Full(), dir == n.meta && n.metadataLogFull(), n.broker != nil && n.broker.OutOfSpace(dir):
		return []condition.Condition{condition.New(condition.DiskFull, name+" is full, and rejects writes")}
	}
	return nil
}

func (n *Node) metadataLogFull() bool {
	if n.quorum != nil {
		return n.quorum.Full()
	}
	return n.replica.Full()
}

func failedDir(name string, err error) condition.Condition {
	if errors.Is(err, syscall.EROFS) {
		return condition.New(condition.DiskReadOnly, name+" is offline: its file system is read-only")
	}
	return condition.New(condition.DiskFailed, fmt.Sprintf("%s is offline: %v", name, err))
}

func clockCondition(jump clock.Jump) condition.Condition {
	lead := jump.Lead.Abs().Round(time.Second)
	cause := fmt.Sprintf("the clock jumped %v ahead", lead)
	switch {
	case jump.Lead < 0:
		cause = fmt.Sprintf("the clock jumped %v back", lead)
	case jump.AtStart:
		cause = fmt.Sprintf("the node was down for %v, or its clock jumped ahead", lead)
	}
	return condition.New(condition.ClockJumped, fmt.Sprintf(
		"%s, so retention and expiry ignore the new time for another %v", cause, jump.Remaining.Round(time.Second)))
}

// registerConditionMetrics exports the conditions. Each kind always has a series, so that an alert
// rule can tell a healthy node from one that is not scraped.
func (n *Node) registerConditionMetrics() {
	t := n.metrics.NewCollector()
	gauge := t.Gauge("ottla_node_conditions",
		"Number of problems of each kind that the node reports to `ottla cluster health`; level is bad or warn.",
		"condition", "level")
	t.Register(func(s metric.Scrape) {
		counts := make(map[condition.Kind]int)
		for _, c := range n.conditionsWith(n.Parts()) {
			counts[c.Kind]++
		}
		for _, d := range condition.Definitions() {
			gauge(s, float64(counts[d.Kind]), string(d.Kind), d.Level)
		}
	})
}

// reporter implements api.Conditions.
type reporter struct{ n *Node }

// Report returns the node's conditions.
func (r reporter) Report() condition.Report {
	parts := r.n.Parts()
	report := condition.Report{
		Cluster:    r.n.clusterID.String(),
		Node:       int32(r.n.cfg.Settings.NodeID()),
		Conditions: r.n.conditionsWith(parts),
		Parts:      parts,
		Trust:      r.n.security.Trust(),
		NotReady:   true,
	}
	if r.n.started.Load() {
		report.MetadataOffset = int64(r.n.Image().Offset())
		report.MetadataBlocked = len(r.n.dirConditions(r.n.meta)) > 0
		report.NotReady = r.n.whyNotReady(r.n.http, parts) != "" || r.n.whyNeverLoggedIn() != ""
		report.OutOfSync = !report.NotReady && r.n.whyNoTakeover(report.Conditions) != ""
	}
	return report
}

// ControllerReports requests the reports of the registered controllers that are not brokers. One
// that does not respond is left out; DescribeQuorum shows whether it is a voter that is down.
func (r reporter) ControllerReports(ctx context.Context) []condition.Report {
	ctx, cancel := context.WithTimeout(ctx, controllerReportTimeout)
	defer cancel()
	img := r.n.Image()
	controllers := slices.Collect(img.Controllers())
	reports := make([][]condition.Report, len(controllers))
	var wg sync.WaitGroup
	for i, c := range controllers {
		if _, isBroker := img.Broker(c.ID); !isBroker {
			wg.Go(func() { reports[i] = r.askController(ctx, c) })
		}
	}
	wg.Wait()
	return slices.Concat(reports...)
}

func (r reporter) askController(ctx context.Context, c *image.Controller) []condition.Report {
	endpoint, ok := c.Endpoint(r.n.cfg.Settings.Controllers())
	if !ok {
		return nil
	}
	const controllerEndpoints = 2
	req := kmsg.NewPtrDescribeClusterRequest()
	req.SetVersion(1)
	req.EndpointType = controllerEndpoints
	req.UnknownTags.Set(feature.ConditionsTag, []byte(feature.OfNode))
	resp, err := link.Peer{Dial: r.n.dialControllers(), Addr: endpoint.Address()}.Request(ctx, req)
	if err != nil {
		return nil
	}
	return r.n.reportsOf(c.ID, &resp.(*kmsg.DescribeClusterResponse).UnknownTags)
}

// reportsOf returns the report of a node, if the tags of its response have one.
func (n *Node) reportsOf(id model.NodeID, tags *kmsg.Tags) (reports []condition.Report) {
	tags.Each(func(tag uint32, value []byte) {
		if tag == feature.ConditionsTag && json.Unmarshal(value, &reports) != nil {
			reports = nil
		}
	})
	// The address of a node that was removed may belong to another one by now.
	return slices.DeleteFunc(reports, func(report condition.Report) bool {
		return report.Node != int32(id) || report.Cluster != n.clusterID.String()
	})
}
