package kafka

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
)

// maxExtensions ends a query that reads more slowly than its table is written and compacted.
const maxExtensions = 10

// An extension moves the end of a reader's history. Compaction may remove the last record that a key has in the
// history, in favor of one after its end. That record was committed before the reader passed the removed one, so
// it is below any last stable offset that is listed afterwards. The reader therefore has every key once it has
// read up to such offsets without finding another record missing.
type extension struct {
	needed bool // records were missing since the end last moved
	count  int
	// ends returns the ends of the history after count extensions.
	ends func(ctx context.Context, count int) (historyEnd, error)
	// current lists the ends of the reader's partitions.
	current func(ctx context.Context) (historyEnd, error)
}

func (s *Source) newExtension(r *reader) extension {
	current := func(ctx context.Context) (historyEnd, error) {
		ctx, cancel := context.WithTimeout(ctx, s.Timeout)
		defer cancel()
		return s.listEnd(ctx, r.Topic, slices.Sorted(maps.Keys(r.partitions)))
	}
	ends := func(ctx context.Context, count int) (historyEnd, error) {
		listed, err := current(ctx)
		if err != nil {
			return listed, err
		}
		return s.ends.pin(r.Topic, count, listed), nil
	}
	return extension{ends: ends, current: current}
}

// extend is called when the history has been read. It returns the number of offsets that it has added.
func (r *reader) extend(ctx context.Context) (added int64, err error) {
	e := &r.extension
	if !e.needed {
		return 0, nil
	}
	e.needed = false
	e.count++
	ends, err := e.ends(ctx, e.count)
	if err != nil {
		return 0, err
	}
	if r.fixed != nil && !r.fixed.Extend(ends.lastStable, ends.open()) {
		return 0, snapshotLost("compaction may have removed records of topic %s during its first read", r.Topic)
	}
	r.total.Add(-r.heldOffsets())
	for id, p := range r.partitions {
		p.start = max(p.start, p.end)
		p.end = max(p.start, ends.lastStable[id])
		added += p.end - p.start
	}
	if err := r.findHeldBack(ctx, ends); err != nil || added == 0 {
		return 0, err
	}
	if e.count > maxExtensions {
		return 0, fmt.Errorf("topic %s is compacted faster than the query reads it; "+
			"set its min.compaction.lag.ms above the duration of the query", r.Topic)
	}
	r.total.Add(added)
	r.fetcher.Close()
	r.start(r.topic)
	return added + r.heldOffsets(), nil
}

// historyEnd has the offsets at which the two phases of a history end, by partition; see open.go.
type historyEnd struct{ lastStable, highWatermark map[int32]int64 }

// listEnd lists the high watermarks before the last stable offsets, so that they are higher only if a transaction is
// open.
func (s *Source) listEnd(ctx context.Context, topic string, partitions []int32) (end historyEnd, err error) {
	adm := kadm.NewClient(s.Client)
	if end.highWatermark, err = admin.ListOffsets(ctx, adm.ListEndOffsets, topic, partitions); err != nil {
		return end, err
	}
	end.lastStable, err = admin.ListOffsets(ctx, adm.ListCommittedOffsets, topic, partitions)
	return end, err
}

// open returns the high watermarks of the partitions with an open transaction.
func (e historyEnd) open() map[int32]int64 {
	open := maps.Clone(e.highWatermark)
	maps.DeleteFunc(open, func(id int32, end int64) bool { return end <= e.lastStable[id] })
	return open
}

// historyEnds has the ends that a query saw first. They apply to all its readers, so that both sides of a
// self-join have the same records. It is safe for concurrent use.
type historyEnds struct {
	mu      sync.Mutex
	offsets map[endKey]pinnedEnd
}

type endKey struct {
	model.TopicPartition
	extensions int
}

type pinnedEnd struct{ lastStable, highWatermark int64 }

// pin returns the ends of a topic's history after a number of extensions. Those that no reader has asked for yet
// are taken from listed.
func (h *historyEnds) pin(topic string, extensions int, listed historyEnd) historyEnd {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.offsets == nil {
		h.offsets = map[endKey]pinnedEnd{}
	}
	ends := historyEnd{map[int32]int64{}, map[int32]int64{}}
	for id, offset := range listed.lastStable {
		key := endKey{model.TopicPartition{Topic: topic, Partition: id}, extensions}
		if _, known := h.offsets[key]; !known {
			h.offsets[key] = pinnedEnd{offset, listed.highWatermark[id]}
		}
		ends.lastStable[id] = h.offsets[key].lastStable
		ends.highWatermark[id] = h.offsets[key].highWatermark
	}
	return ends
}
