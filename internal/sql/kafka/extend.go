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
	ends func(ctx context.Context, count int) (map[int32]int64, error)
	// lastStable lists the offsets of the reader's partitions.
	lastStable func(ctx context.Context) (map[int32]int64, error)
}

func (s *Source) newExtension(r *reader) extension {
	lastStable := func(ctx context.Context) (map[int32]int64, error) {
		ctx, cancel := context.WithTimeout(ctx, s.Timeout)
		defer cancel()
		list := kadm.NewClient(s.Client).ListCommittedOffsets
		return admin.ListOffsets(ctx, list, r.Topic, slices.Sorted(maps.Keys(r.partitions)))
	}
	ends := func(ctx context.Context, count int) (map[int32]int64, error) {
		listed, err := lastStable(ctx)
		if err != nil {
			return nil, err
		}
		return s.ends.pin(r.Topic, count, listed), nil
	}
	return extension{ends: ends, lastStable: lastStable}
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
	if r.fixed != nil && !r.fixed.Extend(ends) {
		return 0, snapshotLost("compaction may have removed records of topic %s during its first read", r.Topic)
	}
	for id, p := range r.partitions {
		p.start = max(p.start, p.end)
		p.end = max(p.start, ends[id])
		added += p.end - p.start
	}
	if added == 0 {
		return 0, nil
	}
	if e.count > maxExtensions {
		return 0, fmt.Errorf("topic %s is compacted faster than the query reads it; "+
			"set its min.compaction.lag.ms above the duration of the query", r.Topic)
	}
	r.total.Add(added)
	r.fetcher.Close()
	r.start(r.topic)
	return added, nil
}

// historyEnds has the ends that a query saw first. They apply to all its readers, so that both sides of a
// self-join have the same records. It is safe for concurrent use.
type historyEnds struct {
	mu      sync.Mutex
	offsets map[endKey]int64
}

type endKey struct {
	model.TopicPartition
	extensions int
}

// pin returns the ends of a topic's history after a number of extensions. Those that no reader has asked for yet
// are taken from lastStable.
func (h *historyEnds) pin(topic string, extensions int, lastStable map[int32]int64) map[int32]int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.offsets == nil {
		h.offsets = map[endKey]int64{}
	}
	ends := make(map[int32]int64, len(lastStable))
	for id, offset := range lastStable {
		key := endKey{model.TopicPartition{Topic: topic, Partition: id}, extensions}
		if _, known := h.offsets[key]; !known {
			h.offsets[key] = offset
		}
		ends[id] = h.offsets[key]
	}
	return ends
}
