package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/sys/ptr"
	"ottla.dev/ottla/internal/text/finding"
)

const (
	// ProbeShare is the part of the timeout for which a live broker may stay silent: one quarter.
	ProbeShare = 4
	// directTimeout limits the wait for a broker that is fenced or has closed the connection, which is usually down.
	directTimeout = 2 * time.Second
	// hedgeAfter is how long a request that any broker can serve waits before another one gets it too.
	hedgeAfter = 500 * time.Millisecond
)

// NodeState is what a node has reported about itself.
type NodeState struct {
	ID         int32
	controller bool  // it is a dedicated controller
	Fenced     bool  // it was fenced when it was asked
	Err        error // why the node has not sent its report
	// Report is nil for Apache Kafka, whose brokers describe their log directories instead. With Err, another node has
	// relayed it.
	Report *condition.Report
	Dirs   []kmsg.DescribeLogDirsResponseDir
	// StaleAt is the offset of the newest metadata, if the node has stopped applying it; otherwise 0.
	StaleAt int64
}

// Node returns the state of a node, which is empty if it was not asked.
func (s *Cluster) Node(id int32) NodeState {
	if at := slices.IndexFunc(s.Nodes, func(n NodeState) bool { return n.ID == id }); at >= 0 {
		return s.Nodes[at]
	}
	return NodeState{ID: id}
}

// Name returns the role and the ID of the node, such as "broker 1".
func (n NodeState) Name() string {
	if n.controller {
		return fmt.Sprintf("controller %d", n.ID)
	}
	return fmt.Sprintf("broker %d", n.ID)
}

// Silent reports whether the node has sent no response, not even an error code.
func (n NodeState) Silent() bool {
	return n.Err != nil && !errors.As(n.Err, new(*kerr.Error)) && !errclass.Unsupported(n.Err)
}

// Has reports whether the node has reported a condition of one of the kinds.
func (n NodeState) Has(kinds ...finding.Kind) bool {
	return slices.ContainsFunc(ptr.Deref(n.Report).Conditions, func(c finding.Finding) bool {
		return slices.Contains(kinds, c.Kind)
	})
}

// Impaired reports whether the node has a condition that gets it fenced and may keep it from
// applying metadata.
func (n NodeState) Impaired() bool {
	return n.Has(condition.DiskFull, condition.DiskStalled, condition.ControllerUnreachable)
}

// InspectCluster is DescribeCluster for health checks. It also asks every node for its conditions,
// which health.Problems then includes, and it reads the metadata from a broker that works. It
// returns within the client's timeout even if some brokers hang.
func (c *Client) InspectCluster(ctx context.Context) (*Cluster, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	s, source, err := c.inspectBrokers(ctx)
	if err != nil {
		return nil, err
	}
	// A broker responds in order, so this request must precede those that wait for the active controller.
	controllers := askControllers(ctx, source)
	full, err := c.readCluster(ctx, preferring{source, AnyBroker(c.cl)}, silentNodes(s.Nodes), stalledNodes(s.Nodes))
	if err != nil {
		return nil, err
	}
	full.Nodes = slices.Concat(s.Nodes, controllers)
	for i, v := range full.Voters {
		// In an idle cluster such a voter has no lag, and it still responds to heartbeats.
		full.Voters[i].cannotWrite = slices.ContainsFunc(full.Nodes, func(n NodeState) bool {
			return n.ID == v.ID && ptr.Deref(n.Report).MetadataBlocked
		})
	}
	full.findDeadVoters(ctx, source)
	return full, nil
}

// DescribeNodes is a cheaper InspectCluster. Its result has only the brokers and the reports of all nodes.
func (c *Client) DescribeNodes(ctx context.Context) (*Cluster, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	s, source, err := c.inspectBrokers(ctx)
	if err != nil {
		return nil, err
	}
	s.Nodes = slices.Concat(s.Nodes, askControllers(ctx, source))
	return s, nil
}

// inspectBrokers returns a Cluster that has only the brokers and their states, and the source from
// which to read the rest.
func (c *Client) inspectBrokers(ctx context.Context) (*Cluster, kmsg.Requestor, error) {
	cl := AnyBroker(c.cl)
	meta, err := hedge(ctx, func(ctx context.Context) (*kmsg.MetadataResponse, error) {
		return brokerMetadata(ctx, cl)
	})
	if err != nil {
		return nil, nil, err
	}
	brokers, err := c.hedgedBrokers(ctx)
	if err != nil {
		return nil, nil, err
	}
	nodes := inParallel(brokers, func(b Broker) NodeState {
		n := c.probe(ctx, b, ptr.Deref(meta.ClusterID))
		n.Fenced = b.State != "live"
		return n
	})
	c.findStale(ctx, nodes)
	source := c.bestSource(nodes, meta.ControllerID)
	c.relayReports(ctx, source, nodes)
	return &Cluster{Brokers: brokers, Nodes: nodes}, source, nil
}

func silentNodes(nodes []NodeState) (ids []int32) {
	for _, n := range nodes {
		if n.Silent() {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// stalledNodes returns the nodes at which a listing of the log directories would hang, and block the connection.
func stalledNodes(nodes []NodeState) (ids []int32) {
	for _, n := range nodes {
		if n.Has(condition.DiskStalled) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// hedge returns the first result of attempt, which it starts again every hedgeAfter. The client
// sends each attempt to the next broker, so a silent broker does not use up the timeout.
func hedge[T any](ctx context.Context, attempt func(context.Context) (T, error)) (T, error) {
	type outcome struct {
		result T
		err    error
	}
	const maxAttempts = 8
	outcomes := make(chan outcome, maxAttempts)
	tick := time.NewTicker(hedgeAfter)
	defer tick.Stop()
	for started := 0; ; started++ {
		// An attempt that loses runs until ctx ends: canceling it would close a connection that the
		// next request may be using.
		if started < maxAttempts {
			go func() {
				result, err := attempt(ctx)
				outcomes <- outcome{result, err}
			}()
		}
		select {
		case o := <-outcomes:
			return o.result, o.err
		case <-tick.C:
		}
	}
}

// probe asks one broker for its conditions.
func (c *Client) probe(ctx context.Context, b Broker, cluster string) NodeState {
	ctx, cancel := context.WithTimeout(ctx, c.timeout/ProbeShare)
	defer cancel()
	if b.State != "live" {
		return c.askAddress(ctx, b, cluster) // it may be running with a full or stalled disk
	}
	// A broker that has just stopped is fenced by the time that the retries end.
	n, _ := retryWhile(ctx,
		func() (NodeState, error) {
			n := askBroker(ctx, c.cl.Broker(int(b.ID)), b.ID).verified(cluster)
			if n.Silent() && n.Misrouted() == nil && ctx.Err() == nil {
				// At a wrong address, the client drops its connections to all brokers, so b may work.
				if direct := c.askAddress(ctx, b, cluster); direct.Misrouted() != nil || direct.Report != nil {
					n = direct
				}
			}
			return n, n.Err
		},
		func(_ NodeState, err error) bool { return errclass.Disconnected(err) && !errclass.Untrusted(err) })
	return n
}

func askBroker(ctx context.Context, to kmsg.Requestor, id int32) NodeState {
	resp, reports, err := requestReports(ctx, to, feature.OfNode)
	switch {
	case err != nil:
		return NodeState{ID: id, Err: err}
	case len(reports) > 0:
		return NodeState{ID: id, Report: &reports[0]}
	}
	return NodeState{ID: id, Dirs: resp.Dirs}
}

// askControllers returns the states of the dedicated controllers that a broker can reach. The
// others, and all of them if this fails, are judged by DescribeQuorum alone.
func askControllers(ctx context.Context, broker kmsg.Requestor) (nodes []NodeState) {
	if _, pinned := broker.(*kgo.Broker); !pinned { // the client would send the request to all brokers
		return nil
	}
	_, reports, _ := requestReports(ctx, broker, feature.OfControllers)
	for i, r := range reports {
		nodes = append(nodes, NodeState{ID: r.Node, controller: true, Report: &reports[i]})
	}
	return nodes
}

// requestReports sends ottlatag.Conditions with a value.
func requestReports(
	ctx context.Context, to kmsg.Requestor, value string,
) (resp *kmsg.DescribeLogDirsResponse, reports []condition.Report, err error) {
	req := kmsg.NewPtrDescribeLogDirsRequest()
	req.Topics = []kmsg.DescribeLogDirsRequestTopic{} // no partitions
	req.UnknownTags.Set(ottlatag.Conditions, []byte(value))
	resp, err = req.RequestWith(ctx, to)
	if err != nil {
		return nil, nil, err
	}
	err = decodeTag(&resp.UnknownTags, ottlatag.Conditions, &reports, nil)
	return resp, reports, cmp.Or(kerr.ErrorForCode(resp.ErrorCode), err)
}

// findStale marks the live brokers that are behind another broker's metadata and do not advance.
// Such a broker rejects writes to partitions without knowing that it leads them.
func (c *Client) findStale(ctx context.Context, nodes []NodeState) {
	var newest int64
	for _, n := range nodes {
		newest = max(newest, ptr.Deref(n.Report).MetadataOffset)
	}
	ctx, cancel := context.WithTimeout(ctx, c.timeout/ProbeShare)
	defer cancel()
	var wg sync.WaitGroup
	for i, n := range nodes {
		if n.Fenced || n.Report == nil || n.Report.MetadataOffset == newest || n.Impaired() {
			continue
		}
		unchanged := func(now NodeState, _ error) bool {
			return now.Report != nil && now.Report.MetadataOffset == n.Report.MetadataOffset
		}
		wg.Go(func() {
			last, err := retryWhile(ctx, func() (NodeState, error) {
				now := askBroker(ctx, c.cl.Broker(int(n.ID)), n.ID)
				return now, now.Err
			}, unchanged)
			if unchanged(last, err) {
				nodes[i].StaleAt = newest
			}
		})
	}
	wg.Wait()
}

// bestSource returns the broker that is most likely to have current metadata and to reach the
// active controller, or the whole client if no live broker has responded.
func (c *Client) bestSource(nodes []NodeState, controller int32) kmsg.Requestor {
	var source kmsg.Requestor = c.cl
	best := 0
	for _, n := range nodes {
		var rank int
		switch {
		case n.Fenced || n.Silent():
		case n.StaleAt > 0 || n.Impaired():
			rank = 1
		case n.ID != controller:
			rank = 2
		default: // with ZooKeeper, only this broker lists the reassignments
			rank = 3
		}
		if rank > best {
			best = rank
			source = c.cl.Broker(int(n.ID))
		}
	}
	return source
}

// decodeTag decodes the JSON in a tagged field into v. It returns ifMissing if there is no such field.
func decodeTag(tags *kmsg.Tags, tag uint32, v any, ifMissing error) error {
	err := ifMissing
	tags.Each(func(found uint32, text []byte) {
		if found == tag {
			err = json.Unmarshal(text, v)
		}
	})
	return err
}
