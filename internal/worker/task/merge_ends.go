package task

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/fetch"
)

const (
	// listInterval is the least time between two listings. A record that reaches its partition this
	// much later than a later record reaches another one is still delivered first.
	listInterval = 400 * time.Millisecond
	// idleListInterval applies while no records arrive.
	idleListInterval = 10 * time.Second
	listTimeout      = 5 * time.Second
	// probeAfter is how long a partition may stay short of its end before the task looks for the reason.
	probeAfter = 2 * time.Second
)

// A listing is the offsets of all partitions of the task's topics at one time.
//
// A record below the ends of one listing was written before the next listing. So a partition that has
// been fetched up to its end in the next listing has no earlier record.
type listing struct {
	at time.Time
	// ends are high watermarks, so that the merge also waits for the records of an open transaction.
	starts, ends map[connect.TopicPartition]int64
	previous     *listing // nil for the first; has no previous itself
}

// A horizon is the records that no empty queue can precede.
type deliveryLimit struct {
	unlimited bool
	listing   *listing // nil for none
}

func (h *deliveryLimit) restrict(cleared *listing) {
	if h.unlimited || cleared == nil || h.listing != nil && cleared.at.Before(h.listing.at) {
		h.listing = cleared
	}
	h.unlimited = false
}

func (h *deliveryLimit) covers(o connect.Origin) bool {
	return h.unlimited || h.listing != nil && o.Offset < h.listing.ends[o.TopicPartition]
}

// followEnds lists the offsets when that is due, and compares each queue with them.
func (m *merge) followEnds(ctx context.Context) error {
	interval := idleListInterval
	if m.active || m.records > 0 || m.latest == nil {
		interval = listInterval
	}
	if len(m.task.starts) > 0 && time.Since(m.listedAt) >= interval {
		m.relist(ctx)
	}
	if m.latest == nil {
		return nil
	}
	for tp := range m.latest.ends {
		q := m.queue(tp)
		if m.task.holds.isFull(tp.Topic) { // it is not being fetched
			continue
		}
		if err := m.skipEmptyOffsets(ctx, q); err != nil {
			return err
		}
		if q.position >= m.latest.ends[tp] {
			q.awaited = m.latest
		}
		if q.awaited != nil && q.position >= q.awaited.ends[tp] {
			q.cleared = q.awaited.previous
			q.awaited = nil
		}
		// A target that moved with each listing might never be reached.
		q.awaited = cmp.Or(q.awaited, m.latest)
	}
	return nil
}

// relist replaces the latest listing. After a failure, the records that need a new one wait.
func (m *merge) relist(ctx context.Context) {
	next, err := m.list(ctx)
	m.listedAt = time.Now()
	m.active = false
	if err != nil {
		m.task.Meter.SetError("cannot list offsets to merge the partitions: " + err.Error())
		return
	}
	if m.latest != nil {
		next.previous = &listing{at: m.latest.at, ends: m.latest.ends}
	}
	m.latest = next
	for tp, q := range m.queues {
		if _, exists := next.ends[tp]; !exists && len(q.records) == 0 {
			delete(m.queues, tp)
		}
	}
}

func (m *merge) list(ctx context.Context) (*listing, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	assigned := map[string]bool{}
	for tp := range m.task.starts {
		assigned[tp.Topic] = true
	}
	topics := slices.Collect(maps.Keys(assigned))
	admin := kadm.NewClient(m.client())
	l := &listing{at: time.Now()}
	var err error
	if l.ends, err = offsetsOf(admin.ListEndOffsets(ctx, topics...)); err != nil {
		return nil, err
	}
	l.starts, err = offsetsOf(admin.ListStartOffsets(ctx, topics...))
	return l, err
}

// offsetsOf leaves out the topics that have been deleted.
func offsetsOf(listed kadm.ListedOffsets, err error) (map[connect.TopicPartition]int64, error) {
	offsets := map[connect.TopicPartition]int64{}
	listed.Each(func(o kadm.ListedOffset) {
		switch {
		case o.Err == nil:
			offsets[connect.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = o.Offset
		case o.Partition >= 0 || !errors.Is(o.Err, kerr.UnknownTopicOrPartition):
			err = cmp.Or(err, o.Err)
		}
	})
	return offsets, err
}

// skipEmptyOffsets advances a queue over the last offsets of its partition if they have no records,
// which the consumer does not show.
func (m *merge) skipEmptyOffsets(ctx context.Context, q *queue) error {
	end := m.latest.ends[q.TopicPartition]
	_, assigned := m.task.starts[q.TopicPartition]
	gaps, err := m.task.gapsOf(ctx, q.TopicPartition, end)
	if err != nil {
		return err
	}
	if beyond := gaps.Skip(q.position); assigned && beyond > q.position {
		return m.skipTo(ctx, q, beyond, false)
	}
	switch {
	case !assigned || len(q.records) > 0 || q.position >= end:
		q.stalledSince = time.Time{}
		return nil
	case !q.started && m.latest.starts[q.TopicPartition] >= end:
		return m.skipTo(ctx, q, end, true)
	case q.stalledSince.IsZero():
		q.stalledSince = time.Now()
		return nil
	case time.Since(q.stalledSince) < probeAfter:
		return nil
	}
	result := m.probe(ctx, q)
	q.stalledSince = time.Now()
	switch {
	case errors.Is(result.Err, kerr.OffsetOutOfRange):
		return m.skipTo(ctx, q, m.latest.starts[q.TopicPartition], true)
	case result.Err == nil && len(result.Batches) == 0:
		return m.skipTo(ctx, q, result.Next(), false)
	}
	return nil
}

// probe fetches the next batch of a partition.
func (m *merge) probe(ctx context.Context, q *queue) fetch.Result {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	options := fetch.Options{KeepAborted: true, KeepControl: true, MaxBytes: 1}
	return fetch.NewTopic(fetch.Via(m.client()), q.Topic).Fetch(ctx, q.Partition, fetch.At(q.position), options)
}

// reportCaughtUp tells the merger when all records of a listing have been delivered.
func (m *merge) reportCaughtUp() {
	for _, l := range []*listing{m.latest, m.catchUpTarget} {
		if l != nil && m.hasDelivered(l) {
			m.merger.CaughtUp(l.at)
			m.catchUpTarget = nil
			return
		}
	}
	m.catchUpTarget = cmp.Or(m.catchUpTarget, m.latest)
}

func (m *merge) hasDelivered(l *listing) bool {
	for tp, q := range m.queues {
		next := q.position
		if len(q.records) > 0 {
			next = q.records[0].Offset
		}
		if next < l.ends[tp] {
			return false
		}
	}
	return true
}
