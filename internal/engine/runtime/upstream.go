package runtime

import (
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/sys/retry"
)

// A task that merges a repartition topic by time processes a record only when no upstream task can still send an older
// record. This file makes the requests with which task.Upstream finds that out.

// maxProbePause limits the pause between two probes, which is otherwise a quarter of the commit interval. A probe can
// have a new result only after an upstream task has committed.
const maxProbePause = 250 * time.Millisecond

// A prober gets the clearances for a worker's tasks of one sub-topology, with one series of requests for all of them.
type prober struct {
	upstream *task.Upstream // used in the background
	topics   []int          // SubLayout.Upstream
	busy     bool           // a probe or the pause after it is in progress
}

// probeUpstream starts a probe for each sub-topology whose tasks need a clearance.
func (w *worker) probeUpstream() {
	for sub, p := range w.probers {
		if p.busy {
			continue
		}
		var slots []*slot
		known := map[int32][]int64{}
		for _, s := range w.slots {
			if s.sub != sub || s.task == nil {
				continue
			}
			if ends := s.task.KnownEnds(); ends != nil {
				slots = append(slots, s)
				known[s.id.Partition] = ends
			}
		}
		if len(slots) > 0 {
			w.probe(p, slots, known)
		}
	}
}

func (w *worker) probe(p *prober, slots []*slot, known map[int32][]int64) {
	p.busy = true
	w.loop.background(func() func() error {
		clearances, err := p.upstream.Probe(clusterOffsets{w}, known)
		grown := false
		if err == nil {
			grown, err = w.hasGrown(p.topics)
		}
		return func() error {
			if err != nil {
				return err
			}
			for _, s := range slots {
				if s.ctx.Err() == nil && !grown {
					s.task.Clear(clearances[s.id.Partition])
				}
			}
			w.loop.after(min(w.cfg.CommitInterval/4, maxProbePause), func() { p.busy = false })
			return nil
		}
	})
}

// hasGrown reports whether one of some topics has more partitions than the plan. No task reads a new partition until
// session.monitor has noticed it and started another session. A probe would overlook that partition's records, and clear
// later records to go before them.
func (w *worker) hasGrown(topics []int) (bool, error) {
	if err := w.conn.retry(w.conn.ctx, w.conn.refresh); err != nil {
		return false, err
	}
	return slices.ContainsFunc(topics, func(i int) bool {
		return len(w.conn.topic(w.plan.Topics[i].Name).Leaders) > int(w.plan.Topics[i].Partitions)
	}), nil
}

func newProbers(layout *topology.Layout) map[int]*prober {
	probers := map[int]*prober{}
	for i, sub := range layout.Subs {
		if len(sub.Upstream) > 0 {
			probers[i] = &prober{upstream: task.NewUpstream(layout, i), topics: sub.Upstream}
		}
	}
	return probers
}

// after runs f on the loop's goroutine once d has passed.
func (l *loop) after(d time.Duration, f func()) {
	l.background(func() func() error {
		_ = retry.Sleep(l.conn.ctx, d) // it fails only when the loop is closing
		return func() error {
			f()
			return nil
		}
	})
}

// clusterOffsets implements task.Offsets. It retries until the worker stops.
type clusterOffsets struct{ w *worker }

func (c clusterOffsets) partitions(topic int) (ids []partitionID) {
	for p := range c.w.plan.Topics[topic].Partitions {
		ids = append(ids, partitionID{c.w.plan.Topics[topic].Name, p})
	}
	return ids
}

func (c clusterOffsets) Ends(topic int) ([]int64, error) {
	conn := c.w.conn
	isolation := fetch.ReadUncommitted
	if c.w.plan.Topics[topic].Role == topology.UserRole {
		isolation = fetch.ReadCommitted
	}
	ids := c.partitions(topic)
	ends := make([]int64, len(ids))
	return ends, conn.retry(conn.ctx, func() (err error) {
		byLeader := map[int32][]fetch.Request{}
		for _, id := range ids {
			leader := conn.leader(id)
			request := fetch.Request{Cursor: c.w.plan.cursor(id, fetch.At(0)), LeaderEpoch: leader.Epoch}
			byLeader[leader.ID] = append(byLeader[leader.ID], request)
		}
		for leader, requests := range byLeader {
			for _, r := range conn.cluster.ListEnds(conn.ctx, leader, requests, isolation) {
				ends[r.Cursor.Partition] = r.End(isolation)
				err = worse(err, ids[r.Cursor.Partition].wrap(needs("Describe", r.Err)))
			}
		}
		return conn.refreshAfter(err)
	})
}

func (c clusterOffsets) Committed(topic int) ([]task.Position, error) {
	ids := c.partitions(topic)
	// The offsets of an open transaction are not needed: the earlier offsets only make the task seem further behind.
	committed, err := fetchOffsets(c.w.conn.ctx, &c.w.member.coordinator, ids, false)
	if err != nil {
		return nil, c.w.member.explain(needs("Describe", err))
	}
	positions := make([]task.Position, len(ids))
	for i, id := range ids {
		positions[i] = committed[id].Position
	}
	return positions, nil
}
