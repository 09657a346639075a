package registry

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
)

// The records of a mirror, of a dead-letter topic or of RecordNameStrategy have IDs whose subjects are not named after
// their topic. This file reads a topic to learn those IDs, when a request for one would otherwise be denied.
//
// A topic can be far larger than a request has time to read. But an ID usually occurs in a long run of records, so the
// search reads the newest records, then the oldest, and then the middle of the largest unread range. It remembers what
// it has read, and the next request continues there.

const (
	probeRecords    = 256 // that one step of a search reads
	maxSearchers    = 8   // topics that one request reads at a time
	maxCarriedIDs   = 4096
	maxKnownTopics  = 4096
	stepsOfASample  = 2 // the newest and the oldest records
	maxUnreadRanges = 1024
)

// carriedIDs has the IDs in the topics that have been searched. The zero value is empty.
type carriedIDs struct {
	mu     sync.Mutex
	topics map[listedTopic]*topicIDs
}

func (c *carriedIDs) of(topic listedTopic) *topicIDs {
	c.mu.Lock()
	defer c.mu.Unlock()
	if known := c.topics[topic]; known != nil {
		return known
	}
	if c.topics == nil || len(c.topics) >= maxKnownTopics { // which also forgets deleted topics
		c.topics = map[listedTopic]*topicIDs{}
	}
	c.topics[topic] = &topicIDs{turn: make(chan struct{}, 1), ids: map[batch.SchemaID]bool{}}
	return c.topics[topic]
}

// topicIDs has the IDs in the records that have been read of one topic.
type topicIDs struct {
	turn       chan struct{} // held by the request that reads the topic; guards partitions
	partitions []unread

	mu  sync.Mutex
	ids map[batch.SchemaID]bool
}

func (t *topicIDs) has(id batch.SchemaID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ids[id]
}

func (t *topicIDs) note(r *kgo.Record) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	add := func(data []byte, limit int) {
		if id, _, ok := batch.CutSchemaID(data); ok && len(t.ids) < limit {
			t.ids[id] = true
		}
	}
	add(r.Key, maxCarriedIDs/2) // binary keys look like countless IDs, and must leave room for those of the values
	add(r.Value, maxCarriedIDs)
	for _, h := range r.Headers {
		if h.Key == batch.KeySchemaHeader || h.Key == batch.ValueSchemaHeader {
			add(h.Value, maxCarriedIDs)
		}
	}
	return nil
}

// An ownTopic is a topic that the sender of a request may read or write.
type ownTopic struct {
	name     string
	writable bool
	ids      *topicIDs
	client   *kgo.Client
}

// search reads topics until found returns true for one. It returns false if the time was over first. If found is nil,
// it reads only a sample.
func search(ctx context.Context, topics []ownTopic, limit time.Duration, found func(ownTopic) bool) (finished bool) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	// All topics are sampled first, so that a large one cannot use up the time of the others.
	passes := []int{stepsOfASample, math.MaxInt}
	if found == nil {
		passes = passes[:1]
	}
	for _, steps := range passes {
		var searchers errgroup.Group
		searchers.SetLimit(maxSearchers)
		for _, t := range topics {
			searchers.Go(func() error {
				t.read(ctx, steps, func() {
					if found != nil && found(t) {
						cancel()
					}
				})
				return nil
			})
		}
		_ = searchers.Wait() // none fails
	}
	return ctx.Err() != context.DeadlineExceeded
}

// read takes some steps in each partition, and calls progress after each. A partition that cannot be read, for example
// because the ACLs deny it to the client, shows no IDs.
func (t ownTopic) read(ctx context.Context, steps int, progress func()) {
	select {
	case t.ids.turn <- struct{}{}:
		defer func() { <-t.ids.turn }()
	case <-ctx.Done():
		return
	}
	progress() // another request may have read the topic meanwhile
	cluster := fetch.Via(t.client)
	topic := fetch.NewTopic(cluster, t.name)
	if ctx.Err() != nil || topic.Refresh(ctx) != nil {
		return
	}
	active := t.updateBounds(ctx, cluster, topic.Metadata())
	for step := 0; step < steps && len(active) > 0 && ctx.Err() == nil; step++ {
		active = slices.DeleteFunc(active, func(partition int32) bool {
			left := &t.ids.partitions[partition]
			next, ok := left.next(step)
			if !ok || ctx.Err() != nil {
				return true
			}
			bounds := fetch.Range{From: fetch.At(next.from), To: next.to}
			cfg := fetch.Config{Isolation: fetch.ReadUncommitted}
			if fetch.ScanRange(ctx, topic, partition, bounds, cfg, t.ids.note) != nil {
				return true
			}
			left.remove(next)
			progress()
			return false
		})
	}
}

// updateBounds applies the current start and end of each partition, and returns the partitions that have reported them.
func (t ownTopic) updateBounds(ctx context.Context, cluster fetch.Cluster, topic fetch.TopicMetadata) (known []int32) {
	byLeader := map[int32][]int32{}
	for partition, leader := range topic.Leaders {
		byLeader[leader.ID] = append(byLeader[leader.ID], int32(partition))
		if partition == len(t.ids.partitions) {
			t.ids.partitions = append(t.ids.partitions, unread{})
		}
	}
	for leader, partitions := range byLeader {
		var requests []fetch.Request
		for _, partition := range partitions {
			requests = append(requests, fetch.Request{
				Cursor:      fetch.NewCursor(t.name, topic.ID, partition, fetch.At(fetch.Earliest)),
				LeaderEpoch: topic.Leaders[partition].Epoch,
			})
		}
		starts := cluster.ListStarts(ctx, leader, requests)
		ends := cluster.ListEnds(ctx, leader, requests, fetch.ReadUncommitted)
		for i, partition := range partitions {
			if starts[i].Err == nil && ends[i].Err == nil {
				t.ids.partitions[partition].bound(starts[i].LogStart, ends[i].End(fetch.ReadUncommitted))
				known = append(known, partition)
			}
		}
	}
	return known
}

// A span is the offsets from from up to, but without, to.
type span struct{ from, to int64 }

// unread has the offsets of a partition that have not been searched.
type unread struct {
	spans []span // in order, and none is empty
	end   int64  // of the log, as last seen
}

// bound adds the records that were appended, and leaves out those that were deleted.
func (u *unread) bound(start, end int64) {
	if last := len(u.spans) - 1; end > u.end && last >= 0 && u.spans[last].to == u.end {
		u.spans[last].to = end
	} else if end > u.end {
		u.spans = append(u.spans, span{u.end, end})
	}
	u.end = end
	u.remove(span{0, start})
	u.remove(span{end, math.MaxInt64})
	// The newest records of each search split a range, so the oldest two are joined again to bound the memory.
	if len(u.spans) > maxUnreadRanges {
		u.spans[1].from = u.spans[0].from
		u.spans = u.spans[1:]
	}
}

// next returns the offsets that a step of a search reads, or false if none are left.
func (u *unread) next(step int) (span, bool) {
	if len(u.spans) == 0 {
		return span{}, false
	}
	s := u.spans[0]
	switch {
	case step == 0:
		s = u.spans[len(u.spans)-1]
		s.from = max(s.from, s.to-probeRecords)
	case step > 1 && len(u.spans) < maxUnreadRanges:
		s = slices.MaxFunc(u.spans, func(a, b span) int { return cmp.Compare(a.to-a.from, b.to-b.from) })
		s.from = max(s.from, (s.from+s.to-probeRecords)/2)
	}
	s.to = min(s.to, s.from+probeRecords*int64(1+step/8)) // a long search has longer steps, which cost less
	return s, true
}

func (u *unread) remove(read span) {
	var left []span
	for _, s := range u.spans {
		for _, part := range []span{{s.from, min(s.to, read.from)}, {max(s.from, read.to), s.to}} {
			if part.from < part.to {
				left = append(left, part)
			}
		}
	}
	u.spans = left
}
