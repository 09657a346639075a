package browse

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/console/inventory"
)

// decodeBytes is how much memory the records of a response may take before no further batch is
// decompressed. The remaining batches are fetched again.
const decodeBytes = 4 << 20

// ErrBeyondEnd is the error for an offset at or after a partition's high watermark. That of a new
// leader may be lower for a moment, so a range that ends later must not pass for complete.
var ErrBeyondEnd = errors.New("the partition ends before this offset")

// Kafka returns a Fetch for a topic. It skips deleted records, because they are no longer part of
// what is browsed. It fails if the topic is recreated, or if it continues after records that a
// truncation has removed.
func Kafka(cl *kgo.Client, t *inventory.Topic) Fetch {
	cluster := fetch.Via(cl)
	f := &fetcher{
		cluster:   cluster,
		described: t,
		topic:     fetch.NewTopic(cluster, t.Name),
		furthest:  map[int32]fetch.Position{},
		outcomes:  map[int32]*fetch.Outcomes{},
	}
	return f.fetch
}

type fetcher struct {
	cluster   fetch.Cluster
	described *inventory.Topic // the topic that the page shows
	topic     *fetch.Topic

	mu       sync.Mutex
	furthest map[int32]fetch.Position // that a fetch has reached, by partition

	deciding sync.Mutex                // guards outcomes and its values
	outcomes map[int32]*fetch.Outcomes // of the records after the last stable offset, by partition
}

func (f *fetcher) fetch(ctx context.Context, partition int32, from int64, maxBytes int) ([]*Record, int64, error) {
	t := f.described
	if int(partition) >= len(t.Partitions) {
		return nil, 0, admin.NoPartitionError(t.Name, partition, len(t.Partitions))
	}
	records, result := f.read(ctx, partition, f.position(partition, from), maxBytes)
	err := result.Err
	if now := f.topic.Metadata(); len(now.Leaders) > 0 && now.ID != t.ID {
		err = fetch.ErrTopicDeleted
	}
	switch {
	case err == nil && result.Advanced(), errors.As(err, new(*fetch.DeletedError)):
		f.reached(partition, result.Cursor.Position())
		return records, result.Next(), nil
	case err == nil:
		return nil, 0, f.cannotRead(partition, from, ErrBeyondEnd)
	case errors.As(err, new(*fetch.BeyondEndError)):
		return nil, 0, f.cannotRead(partition, from, fmt.Errorf("%w (%w)", ErrBeyondEnd, err))
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return nil, 0, admin.WithMessage(err, "reading records requires READ on topic "+t.Name)
	case errors.Is(err, kgo.ErrMaxDecompress):
		return nil, 0, fmt.Errorf(
			"batch too large: that of %s-%d at offset %d decompresses to more than the console's limit; use `ottla consume`",
			t.Name, partition, from)
	}
	return nil, 0, f.cannotRead(partition, from, err)
}

func (f *fetcher) cannotRead(partition int32, offset int64, err error) error {
	return fmt.Errorf("cannot read %s-%d at offset %d: %w", f.described.Name, partition, offset, err)
}

// read fetches once, and returns the records of all transactions, whatever their state.
func (f *fetcher) read(
	ctx context.Context, partition int32, from fetch.Position, maxBytes int,
) (records []*Record, result fetch.Result) {
	// Only a read_committed response shows which transactions were aborted, but it ends at the last
	// stable offset.
	opts := fetch.Options{Isolation: fetch.ReadCommitted, KeepAborted: true, MaxBytes: int32(maxBytes)}
	result = f.topic.Fetch(ctx, partition, from, opts)
	if result.Err == nil && !result.Advanced() && from.Offset < result.HighWatermark {
		opts.Isolation = fetch.ReadUncommitted
		result = f.topic.Fetch(ctx, partition, from, opts)
	}
	f.cluster.NewDecoder(decodeBytes).Decode(&result, func(kind fetch.Kind, batch []*kgo.Record) {
		for _, r := range batch {
			records = append(records, &Record{Record: *r, State: stateOf(kind)})
		}
	})
	if err := f.decide(ctx, partition, records); err != nil {
		result.Err = err
	}
	return records, result
}

// decide sets the states of records after the last stable offset, whose own transactions may have ended.
func (f *fetcher) decide(ctx context.Context, partition int32, records []*Record) error {
	first := slices.IndexFunc(records, func(r *Record) bool { return r.State == Undecided })
	if first < 0 {
		return nil
	}
	f.deciding.Lock()
	defer f.deciding.Unlock()
	if f.outcomes[partition] == nil {
		f.outcomes[partition] = f.topic.NewOutcomes(partition)
	}
	outcomes := f.outcomes[partition]
	if err := outcomes.Cover(ctx, records[first].Offset, records[len(records)-1].Offset+1); err != nil {
		return err
	}
	for _, r := range records[first:] {
		r.State = stateOf(outcomes.KindOf(&r.Record))
	}
	return nil
}

func stateOf(kind fetch.Kind) State {
	switch kind {
	case fetch.Committed:
		return Committed
	case fetch.Aborted:
		return Aborted
	case fetch.Undecided:
		return Undecided
	default:
		return ""
	}
}

// position adds the leader epoch to an offset at which an earlier fetch ended, so that the next one
// detects a truncation.
func (f *fetcher) position(partition int32, offset int64) fetch.Position {
	f.mu.Lock()
	defer f.mu.Unlock()
	if known, ok := f.furthest[partition]; ok && known.Offset == offset {
		return known
	}
	return fetch.At(offset)
}

func (f *fetcher) reached(partition int32, position fetch.Position) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if position.Offset > f.furthest[partition].Offset {
		f.furthest[partition] = position
	}
}
