package task

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
)

const (
	// The end offsets of a compacted topic are listed listingsPerRetention times within its delete.retention.ms, at an
	// interval between the two limits. maxListingInterval is below maxIdlePeriod, so that a listing is due at the end
	// of each idle period and the sink need not wake up for it.
	listingsPerRetention = 10
	minListingInterval   = time.Second
	maxListingInterval   = 5 * time.Minute
	// firstReadTime is a grace period after a sink's first fetch. During it, gaps below the high watermark of that
	// fetch count as having existed before the sink started. With a delete.retention.ms near 0, no sink could otherwise
	// start without a warning.
	firstReadTime = 10 * time.Second
)

// A tombstoneWatch warns if a sink that keeps a table may have missed a delete. Say the sink writes the row k and is
// stopped, and the topic gets a tombstone for k. After delete.retention.ms, compaction removes the tombstone. The sink
// later sees only a gap in the offsets, and its target keeps k forever.
//
// Most gaps are harmless. A gap is suspect only if more than delete.retention.ms has passed since the sink last had
// either all records of the partition or none. To learn that time, the watch lists the end offsets periodically: once
// the sink reaches an end that was listed at 10:00, it has all records as of 10:00. The time is committed with the
// offset, in a loss.Ledger, so it survives a restart.
//
// A tombstoneWatch belongs to an audit, and is guarded by sink.mu.
type tombstoneWatch struct {
	audit  *audit
	tables connect.TableSink
	topics map[string]compaction
	lister lister[logEnds]
}

// completeness tracks when a sink was last up to date with a partition.
type completeness struct {
	at time.Time // when the sink had all records or none; zero if that is unknown
	// origin is the offset up to which the sink has written nothing, or noOffset if it has written earlier records.
	origin int64
	// restarts means that the next fetch resets the field at to the current time, because the target has nothing from
	// the partition yet or the user has accepted all earlier losses.
	restarts  bool
	firstEnd  int64 // the high watermark of that fetch
	firstRead time.Time
	ahead     []listedEnd // the ends that the sink has yet to reach, in order
}

type listedEnd struct {
	offset int64
	at     time.Time
}

// logEnds has the compaction settings and the end offsets of topics. Errors only leave entries missing, and a later
// listing tries again.
type logEnds struct {
	topics  map[string]compaction
	offsets kadm.ListedOffsets
}

// resume initializes the completeness of a newly assigned partition from its committed offset.
func (w *tombstoneWatch) resume(tp connect.TopicPartition, logStart int64) {
	p := w.audit.partitions[tp]
	p.complete = completeness{at: w.audit.losses.completeAt(tp), origin: noOffset}
	_, isOutside := parseOutside(p.metadata)
	// A sink that starts at the beginning of the log has no row yet whose tombstone it could have missed.
	if p.complete.at.IsZero() && (p.stored.Offset <= logStart || isOutside) {
		p.complete.origin = logStart
		p.complete.restarts = true
	}
	if w.audit.losses.isAccepting(tp) {
		p.complete.at = time.Now()
		p.complete.restarts = true
	}
}

// check warns if a gap before or between the records of a fetch may have contained a tombstone.
func (w *tombstoneWatch) check(ctx context.Context, tp connect.TopicPartition, f kgo.FetchPartition) error {
	p := w.audit.partitions[tp]
	c := &p.complete
	now := time.Now()
	first := f.Records[0]
	switch {
	case c.restarts:
		c.restarts = false
		c.at = now
		c.firstRead = now
		c.firstEnd = f.HighWatermark
	case c.at.IsZero(): // another program has committed the offset, and only the waiting record shows how long ago
		c.at = now
		if first.Timestamp.UnixMilli() > 0 && first.Timestamp.Before(now) {
			c.at = first.Timestamp
		}
	}

	// Most fetches have consecutive offsets. Rule them out before calling the connector or reading the topic's config.
	next := p.next
	if next < 0 {
		next = first.Offset
	}
	hasGaps := f.Records[len(f.Records)-1].Offset-next >= int64(len(f.Records))
	if !hasGaps {
		return nil
	}
	if needs, err := w.tables.NeedsAllRows(ctx, tp.Topic); !needs || err != nil {
		return err
	}
	for _, r := range f.Records {
		gap := connect.Gap{TopicPartition: tp, From: next, To: r.Offset}
		next = r.Offset + 1
		if gap.From >= gap.To || (gap.To <= c.firstEnd && now.Sub(c.firstRead) < firstReadTime) {
			continue
		}
		topic := w.compactionOf(ctx, tp.Topic)
		// Neither condition depends on the gap, so the remaining gaps need no check.
		if !topic.MayHaveRemovedTombstones(c.at, now) || w.audit.losses.has(tp, lossCompacted) {
			return nil
		}
		// An aborted transaction explains this gap, so nothing suggests that the topic is really compacted.
		if topic.assumed && isAbortMarker(r) {
			continue
		}
		if err := w.audit.task.reportMissing(ctx, gap, w.warn); err != nil {
			return err
		}
	}
	return nil
}

func (w *tombstoneWatch) warn(_ context.Context, gap connect.Gap) error {
	limit := "the topic's delete.retention.ms"
	if w.topics[gap.Topic].assumed {
		limit = "the default delete.retention.ms. Whether the topic is compacted is unknown without DescribeConfigs"
	}
	since := w.audit.partitions[gap.TopicPartition].complete.at.UTC().Format(time.RFC3339)
	message := fmt.Sprintf("compaction may have removed tombstones from %v, at offset %d or later, before the sink "+
		"had read them, so the target may keep deleted rows. The sink has been behind since %s, which is longer "+
		"than %s", gap.TopicPartition, gap.From, since, limit)
	w.audit.losses.add(gap.TopicPartition, lossCompacted, message)
	return nil
}

// compactionOf returns the compaction settings of a topic. If they cannot be read, it falls back to the last known
// settings or to the defaults, because a check that can only warn must not stop the task.
func (w *tombstoneWatch) compactionOf(ctx context.Context, topic string) compaction {
	last, known := w.topics[topic]
	if !last.needsRequest() {
		return last
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	read, err := describeCompaction(ctx, kadm.NewClient(w.audit.task.client()), topic)
	if err != nil {
		w.audit.task.Env.Log.Warn("cannot check when compaction removes tombstones", "error", err)
		read = assumedCompaction()
		if known {
			read = last
			read.ReadAt = time.Now() // or each poll would wait for the request
		}
	}
	w.topics[topic] = read
	return read
}

// follow uses a listing that has finished, or starts one if it is due.
func (w *tombstoneWatch) follow(ctx context.Context) {
	select {
	case listed := <-w.lister.result:
		w.lister.result = nil
		w.addEnds(listed)
		w.advance()
	default:
	}
	elapsed := time.Since(w.lister.startedAt)
	isDue := elapsed >= minListingInterval && elapsed >= w.interval()
	if w.lister.result != nil || !isDue || len(w.audit.partitions) == 0 {
		return
	}
	topics := map[string]compaction{}
	for tp := range w.audit.partitions {
		topics[tp.Topic] = w.topics[tp.Topic]
	}
	admin := kadm.NewClient(w.audit.task.client())
	w.lister.start(ctx, func(ctx context.Context) logEnds { return listLogEnds(ctx, admin, topics) })
}

// listLogEnds lists the last stable offsets, beyond which nothing is compacted. It also refreshes outdated topic
// configs.
func listLogEnds(ctx context.Context, admin *kadm.Client, topics map[string]compaction) logEnds {
	listed := logEnds{topics: map[string]compaction{}}
	listed.offsets, _ = admin.ListCommittedOffsets(ctx, slices.Collect(maps.Keys(topics))...)
	for name, known := range topics {
		if !known.needsRequest() {
			continue
		}
		if read, err := describeCompaction(ctx, admin, name); err == nil {
			listed.topics[name] = read
		}
	}
	return listed
}

// interval returns the time between two listings.
func (w *tombstoneWatch) interval() time.Duration {
	interval := maxListingInterval
	for tp := range w.audit.partitions {
		switch topic, known := w.topics[tp.Topic]; {
		case !known:
			interval = min(interval, idleAfter)
		case topic.Compacts:
			interval = min(interval, topic.DeleteRetention/listingsPerRetention)
		}
	}
	return interval
}

// hasWork reports whether the watch needs polls although no records arrive.
func (w *tombstoneWatch) hasWork() bool {
	return w.lister.result != nil || w.interval() < maxListingInterval
}

// addEnds queues the listed end offsets, for advance to compare with the sink's progress.
func (w *tombstoneWatch) addEnds(listed logEnds) {
	maps.Copy(w.topics, listed.topics)
	at := w.lister.startedAt
	for tp, p := range w.audit.partitions {
		end, found := listed.offsets.Lookup(tp.Topic, tp.Partition)
		if !found || end.Err != nil || end.Offset < 0 {
			continue
		}
		// Drop an earlier entry if the new end is no higher, or if the entry is already too old to rule out a warning.
		p.complete.ahead = slices.DeleteFunc(p.complete.ahead, func(earlier listedEnd) bool {
			return earlier.offset >= end.Offset || at.Sub(earlier.at) > w.topics[tp.Topic].DeleteRetention
		})
		p.complete.ahead = append(p.complete.ahead, listedEnd{offset: end.Offset, at: at})
	}
}

// advance moves each partition's time of completeness to the latest listed end that the sink has written, and stores
// the time for the next commit.
func (w *tombstoneWatch) advance() {
	for tp, p := range w.audit.partitions {
		c := &p.complete
		safe := p.start.Offset
		if progress := w.audit.task.partitions[tp]; progress != nil {
			safe = progress.safe
		}
		if !p.resumed || safe <= c.origin {
			continue
		}
		for len(c.ahead) > 0 && c.ahead[0].offset <= safe {
			if c.ahead[0].at.After(c.at) {
				c.at = c.ahead[0].at
			}
			c.ahead = c.ahead[1:]
		}
		if !c.at.IsZero() {
			w.audit.losses.setCompleteAt(tp, c.at)
		}
	}
}
