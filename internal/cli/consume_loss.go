package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/admin"
	"ottla.dev/ottla/internal/batch"
	"ottla.dev/ottla/internal/human"
	"ottla.dev/ottla/internal/model"
)

// stallAfter is how long consume waits for records before it checks for a stalled partition.
const stallAfter = time.Second

// pollOrStall polls for records, and reports whether none arrived within stallAfter.
func pollOrStall(ctx context.Context, cl *kgo.Client) (fetches kgo.Fetches, stalled bool) {
	ctx, cancel := context.WithTimeout(ctx, stallAfter)
	defer cancel()
	fetches = cl.PollFetches(ctx)
	if errors.Is(fetches.Err0(), context.DeadlineExceeded) {
		return nil, true
	}
	return fetches, false
}

// lostAfter is the number of consecutive stalls without a response after which a broker is reported.
const lostAfter = 2

// checkStalls runs checkStall on the unfinished partitions, and finishes those that have nothing more
// to read. A single ListOffsets request rules out all partitions that are merely idle, and shows
// whether the brokers still respond.
func (r *reader) checkStalls(ctx context.Context, cl *kgo.Client) error {
	limited, cancel := context.WithTimeout(ctx, stallAfter)
	defer cancel()
	ends, _ := kadm.NewClient(cl).ListEndOffsets(limited, r.topics...) // a partition missing from the response is checked next time
	r.mu.Lock()
	left := maps.Clone(r.left)
	r.mu.Unlock()
	var silent []string
	for tp, next := range left {
		end, ok := ends.Lookup(tp.Topic, tp.Partition)
		if !ok || end.Err != nil {
			silent = append(silent, tp.String())
		}
		if !ok || end.Offset <= next || next == unknownOffset {
			continue
		}
		done, err := checkStall(ctx, cl, tp, next, r.end(tp))
		if err != nil {
			return err
		}
		if done {
			r.advance(tp, r.end(tp))
		}
	}
	if len(silent) == 0 {
		r.failures = 0
	} else if r.failures++; r.failures == lostAfter && ctx.Err() == nil {
		r.reportLost(fmt.Sprintf("no response for %s (first: %s)",
			human.Count(len(silent), "partition", "partitions"), slices.Min(silent)))
	}
	return nil
}

// watchBrokers reports that a broker has become unreachable, and that the outage is over. Without it,
// the command would seem to wait for records.
func (r *reader) watchBrokers() {
	switch away := r.cluster.unreachable.Load(); {
	case away != nil && away.Broker >= 0:
		r.reportLost(fmt.Sprintf("lost the connection to broker %d at %s", away.Broker, away.Address))
		r.failures = max(r.failures, 1)
	case r.lost && r.failures == 0:
		r.lost = false
		fmt.Fprintln(r.printer.errs, "ottla: the brokers respond again")
	}
}

func (r *reader) reportLost(what string) {
	if !r.lost {
		r.lost = true
		warning(r.printer.errs, "%s; retrying", what)
	}
}

// checkStall detects two causes of a stalled consumer that franz-go does not report. First,
// franz-go retries CORRUPT_MESSAGE forever; checkStall returns it as an error. Second, franz-go
// returns nothing for empty batches; done reports whether only empty batches remain between the
// offsets next and end. Other failures are ignored, because franz-go retries them.
func checkStall(ctx context.Context, cl *kgo.Client, tp model.TopicPartition, next, end int64) (done bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, stallAfter)
	defer cancel()
	meta, topic, _, err := admin.PartitionMetadata(ctx, cl, tp)
	if err != nil || meta.Leader < 0 {
		return false, nil //nolint:nilerr // see above
	}
	for next < end {
		req := kmsg.NewPtrFetchRequest()
		req.MaxBytes = math.MaxInt32
		req.SessionEpoch = -1
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition = tp.Partition
		p.FetchOffset = next
		p.PartitionMaxBytes = 1
		req.Topics = []kmsg.FetchRequestTopic{
			{Topic: tp.Topic, TopicID: topic, Partitions: []kmsg.FetchRequestTopicPartition{p}},
		}
		resp, err := req.RequestWith(ctx, cl.Broker(int(meta.Leader)))
		if err != nil || len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
			return false, nil //nolint:nilerr // see above
		}
		got := resp.Topics[0].Partitions[0]
		if got.ErrorCode == kerr.CorruptMessage.Code {
			return false, fmt.Errorf(
				"%s: CORRUPT_MESSAGE: the record at offset %d is lost; `ottla doctor` shows the lost offsets and the options",
				tp,
				next,
			)
		}
		b := batch.Batch(got.RecordBatches)
		if len(b) < batch.HeaderSize || b.Count() > 0 || int64(b.NextOffset()) <= next {
			return false, nil
		}
		next = int64(b.NextOffset())
	}
	return true, nil
}
