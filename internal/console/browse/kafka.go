package browse

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/admin"
	"ottla.dev/ottla/internal/console/inventory"
)

const (
	fetchAttempts = 5
	readCommitted = 1
	// decompressBytes is how much of a response is decompressed, apart from its last batch. The
	// remaining batches are fetched again.
	decompressBytes = 4 << 20
)

// ErrBeyondEnd is the error for an offset at or after a partition's high watermark. That of a new
// leader may be lower for a moment, so a range that ends later must not pass for complete.
var ErrBeyondEnd = errors.New("the partition ends before this offset")

// allowance is a decompressor that stops after decompressBytes.
type allowance struct {
	kgo.Decompressor
	used    int
	stopped bool
}

func (a *allowance) Decompress(src []byte, codec kgo.CompressionCodecType) ([]byte, error) {
	if a.stopped = a.used >= decompressBytes; a.stopped {
		return nil, errors.New("the response is too large")
	}
	out, err := a.Decompressor.Decompress(src, codec)
	a.used += len(out)
	return out, err
}

// Kafka returns a Fetch for a topic. It sends plain Fetch requests, so it needs no consumer, and
// knows exactly which offsets each response covers.
func Kafka(cl *kgo.Client, t *inventory.Topic) Fetch {
	f := &fetcher{client: cl}
	f.decompressor, _ = cl.OptValue(kgo.WithDecompressor).(kgo.Decompressor) // it has the client's limit on a batch
	f.topic.Store(t)
	return f.fetch
}

type fetcher struct {
	client       *kgo.Client
	decompressor kgo.Decompressor
	topic        atomic.Pointer[inventory.Topic] // replaced when a leader has changed
}

func (f *fetcher) fetch(ctx context.Context, partition int32, from int64, maxBytes int) ([]*Record, int64, error) {
	for attempt := 1; ; attempt++ {
		t := f.topic.Load()
		if int(partition) >= len(t.Partitions) {
			return nil, 0, admin.NoPartitionError(t.Name, partition, len(t.Partitions))
		}
		records, next, err := f.once(ctx, t, partition, from, maxBytes)
		var code *kerr.Error
		switch {
		case err == nil:
			return records, next, nil
		case errors.Is(err, kerr.TopicAuthorizationFailed):
			return nil, 0, admin.WithMessage(err, "reading messages requires READ on topic "+t.Name)
		case errors.Is(err, kgo.ErrMaxDecompress):
			return nil, 0, fmt.Errorf(
				"batch too large: that of %s-%d at offset %d decompresses to more than the console's limit; use `ottla consume`",
				t.Name,
				partition,
				from,
			)
		case attempt == fetchAttempts, ctx.Err() != nil, errors.As(err, &code) && !code.Retriable:
			return nil, 0, fmt.Errorf("cannot read %s-%d at offset %d: %w", t.Name, partition, from, err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Duration(attempt) * 100 * time.Millisecond):
		}
		if fresh, _, err := inventory.Describe(ctx, f.client, t.Name); err == nil && fresh.ID == t.ID {
			f.topic.Store(fresh)
		}
	}
}

func (f *fetcher) once(
	ctx context.Context, t *inventory.Topic, partition int32, from int64, maxBytes int,
) ([]*Record, int64, error) {
	// Only a read_committed response says which transactions were aborted, but it ends at the last stable offset.
	state := Committed
	p, err := f.request(ctx, t, partition, from, maxBytes, readCommitted)
	if err == nil && len(p.RecordBatches) == 0 && from < p.HighWatermark && from >= p.LastStableOffset {
		state = Undecided
		p, err = f.request(ctx, t, partition, from, maxBytes, 0)
	}
	if errors.Is(err, kerr.OffsetOutOfRange) { // the records were deleted after the cursor was made, or do not exist yet
		start := inventory.ListOffsets(
			ctx, f.client, []*inventory.Topic{t}, inventory.Earliest,
		)[t.Name][partition].Offset
		switch {
		case start > from:
			return nil, start, nil
		case start >= 0:
			return nil, 0, ErrBeyondEnd
		}
	}
	if err != nil {
		return nil, 0, err
	}
	opts := kgo.ProcessFetchPartitionOpts{Topic: t.Name, Partition: partition, Offset: from}
	memory := &allowance{Decompressor: f.decompressor}
	all, next := kgo.ProcessFetchPartition(opts, p, memory, nil)
	switch {
	case all.Err != nil && !memory.stopped:
		return nil, 0, all.Err
	case next > from:
	case len(p.RecordBatches) == 0 && from < p.HighWatermark: // the broker is throttling, or still reading remote storage
		return nil, 0, kerr.OffsetNotAvailable
	case from < p.HighWatermark: // compaction has removed the end of a batch
		next = from + 1
	default:
		return nil, 0, ErrBeyondEnd
	}
	committed := all
	opts.IsolationLevel = kgo.ReadCommitted()
	if len(p.AbortedTransactions) > 0 {
		committed, _ = kgo.ProcessFetchPartition(opts, p, &allowance{Decompressor: f.decompressor}, nil)
	}
	return label(all.Records, committed.Records, state), next, nil
}

// label gives the transactional records a state; those that are not among committed are aborted.
func label(all, committed []*kgo.Record, state State) []*Record {
	records := make([]*Record, len(all))
	for i, r := range all {
		records[i] = (&Record{Record: *r})
		if r.Attrs.IsTransactional() {
			records[i].State = state
			_, ok := slices.BinarySearchFunc(committed, r.Offset, func(c *kgo.Record, offset int64) int {
				return int(c.Offset - offset)
			})
			if !ok {
				records[i].State = Aborted
			}
		}
	}
	return records
}

func (f *fetcher) request(
	ctx context.Context, t *inventory.Topic, partition int32, from int64, maxBytes int, isolation int8,
) (*kmsg.FetchResponseTopicPartition, error) {
	leader := t.Partitions[partition].Leader
	if leader < 0 {
		return nil, kerr.LeaderNotAvailable
	}
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition = partition
	p.FetchOffset = from
	p.PartitionMaxBytes = int32(maxBytes)
	req := kmsg.NewPtrFetchRequest()
	req.ReplicaID = -1
	req.SessionEpoch = -1
	req.MaxBytes = int32(maxBytes)
	req.IsolationLevel = isolation
	req.Topics = []kmsg.FetchRequestTopic{
		{Topic: t.Name, TopicID: t.ID, Partitions: []kmsg.FetchRequestTopicPartition{p}},
	}
	resp, err := req.RequestWith(ctx, f.client.Broker(int(leader)))
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return nil, admin.ErrNoResult
	}
	return &resp.Topics[0].Partitions[0], kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
}
