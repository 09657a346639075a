package recordcmd

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/tombstone"
)

// keyBudget is how many bytes of a topic produce reads to find the keys of its tombstones.
const keyBudget = 256 << 20

// A router passes records to a producer, and sends each tombstone to the partitions that hold its key.
type router struct {
	producer *producer
	topic    string
	errs     io.Writer
	index    *tombstone.Index // nil if the partitioner places tombstones too
	reported bool             // the user has been told that tombstones go to all partitions
}

func (f *produceFlags) newRouter(
	ctx context.Context, p *producer, topic string, timeout time.Duration, errs io.Writer,
) *router {
	r := &router{producer: p, topic: topic, errs: errs}
	// A copy into an empty topic places all values itself, and should have no more records than the original.
	if f.partition < 0 && !f.partitioner.isStated && (f.input != "records" || p.mayHaveRecords(ctx, topic)) {
		r.index = tombstone.NewIndex(p.client, topic, tombstone.Options{Budget: keyBudget, Timeout: timeout})
	}
	return r
}

func (p *producer) mayHaveRecords(ctx context.Context, topic string) bool {
	if p.newTopic {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	has, err := admin.HasRecords(ctx, kadm.NewClient(p.client), topic)
	return has || err != nil
}

func (r *router) send(ctx context.Context, record *kgo.Record) error {
	switch {
	case r.index == nil || record.Key == nil || record.Partition != anyPartition:
	case record.Value == nil:
		return r.sendTombstone(ctx, record)
	default:
		r.index.Wrote(record.Key)
	}
	r.producer.send(record)
	return nil
}

func (r *router) sendTombstone(ctx context.Context, record *kgo.Record) error {
	if r.index.IsStale() {
		r.producer.flush() // so that the index finds the keys of this input too
		if err := r.index.Update(ctx); err != nil {
			return fmt.Errorf("%w\n--partition or -X partitioner=NAME chooses the partition without reading", err)
		}
	}
	holders := r.index.Partitions(record.Key)
	if len(holders) == 0 {
		r.producer.send(record)
	}
	for _, partition := range holders {
		addressed := *record
		addressed.Partition = partition
		r.producer.send(&addressed)
	}
	if len(holders) > 1 && !r.index.MayRead() && !r.reported {
		r.reported = true
		fmt.Fprintf(r.errs, "ottla: tombstones go to all partitions with records, because the user may not read "+
			"topic %s to find their keys; -X partitioner=NAME chooses one\n", r.topic)
	}
	return nil
}
