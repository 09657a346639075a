package task

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/sys/retry"
)

// lagInterval is how often a sink that is not polling looks up the ends of its partitions.
const lagInterval = 2 * time.Second

// lag reports how many records a sink has yet to receive. Normally the high watermarks in fetch responses keep it
// current. But a sink that is blocked in Put, say by a database lock, does not poll, and its lag would seem constant
// while it grows. The goroutine in watch then lists the end offsets instead.
type lag struct {
	meter *Meter
	// pending is set if the lag also counts the records that the sink has received but not yet written.
	pending bool
	// holding is set while a topic is held, which means that it waits after a failed write. The consumer may have
	// paused that topic, so fetches do not show its end.
	holding atomic.Bool

	mu      sync.Mutex
	spans   map[connect.TopicPartition]span
	updated time.Time
}

// span is the offsets of a partition that the sink has yet to receive. It is a copy, because the
// poll loop holds sink.mu while it is blocked in Put.
type span struct {
	next, end int64
	gaps      gap.List // offsets that a restore has skipped, which are not records
}

func (l *lag) update(partitions map[connect.TopicPartition]*partition, gaps gap.Topics) {
	l.mu.Lock()
	defer l.mu.Unlock()
	spans := make(map[connect.TopicPartition]span, len(partitions))
	for tp, p := range partitions {
		s := span{next: p.next, end: p.end, gaps: gaps.Of(tp.Topic, tp.Partition)}
		if l.pending {
			s.next = p.safe
		}
		// Keep an end that watch has listed, which may be later than the last fetch.
		if l.holding.Load() {
			s.end = max(s.end, l.spans[tp].end)
		}
		spans[tp] = s
	}
	l.spans = spans
	l.updated = time.Now()
	l.report()
}

// report publishes the sum. The caller holds l.mu.
func (l *lag) report() {
	var sum int64
	for _, s := range l.spans {
		sum += s.gaps.Count(s.next, s.end)
	}
	l.meter.lag.Store(&sum)
}

func (l *lag) watch(ctx context.Context, admin *kadm.Client, idle *idleMode) {
	for retry.Sleep(ctx, lagInterval) == nil {
		if idle.awaitEnd() { // the lag cannot grow in idle mode, because a new record ends it
			continue
		}
		topics := map[string]bool{}
		l.mu.Lock()
		for tp := range l.spans {
			topics[tp.Topic] = true
		}
		blocked := time.Since(l.updated) >= lagInterval || l.holding.Load()
		l.mu.Unlock()
		if !blocked || len(topics) == 0 {
			continue
		}

		ends, _ := admin.ListEndOffsets(ctx, slices.Collect(maps.Keys(topics))...) // on an error, the old ends stay
		l.mu.Lock()
		for tp, s := range l.spans {
			s.end = max(s.end, ends[tp.Topic][tp.Partition].Offset)
			l.spans[tp] = s
		}
		l.report()
		l.mu.Unlock()
	}
}
