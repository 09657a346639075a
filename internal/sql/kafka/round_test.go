package kafka

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/batch"
	"ottla.dev/ottla/internal/model"
	"ottla.dev/ottla/internal/sql"
)

// leader returns the next record of its partition, once ready is closed.
type leader struct{ ready chan struct{} }

func (l leader) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	await(ctx, l.ready)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	p := req.(*kmsg.FetchRequest).Topics[0].Partitions[0]
	b := batch.NewCodecs().NewBuilder(batch.BuilderOptions{Producer: model.NoProducer, Sequence: -1})
	b.Add(0, nil, []byte("v"))
	built, err := b.Build()
	built[7] = byte(p.FetchOffset) // the base offset, which the checksum does not cover
	return &kmsg.FetchResponse{Topics: []kmsg.FetchResponseTopic{{Partitions: []kmsg.FetchResponseTopicPartition{
		{Partition: p.Partition, HighWatermark: 3, LastStableOffset: 3, RecordBatches: built},
	}}}}, err
}

func TestBrokerThatHangsDoesNotDelayOtherPartitions(t *testing.T) {
	for _, moved := range []bool{false, true} {
		leaders := []leader{{make(chan struct{})}, {make(chan struct{})}}
		close(leaders[0].ready)
		r := &reader{
			Request:    sql.Request{Topic: "t"},
			timeout:    time.Hour,
			partitions: []*partition{{id: 0, end: 3}, {id: 1, leader: 1, end: 3}},
			broker:     func(id int32) kmsg.Requestor { return leaders[id] },
			lookup:     new(lookup), // metadata does not arrive either
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var next [2]int64
		readUntil := func(remaining int64) {
			for {
				f, err := r.Poll(ctx)
				if err != nil {
					t.Fatalf("after the offsets %v: %v", next, err)
				}
				for _, record := range f.Records {
					if next[record.Partition]++; record.Offset != next[record.Partition]-1 {
						t.Fatalf("got offset %d of partition %d, want %v", record.Offset, record.Partition, next)
					}
				}
				if f.Remaining == remaining {
					return
				}
			}
		}
		readUntil(3)
		if moved {
			r.partitions[1].leader = 0
		} else {
			close(leaders[1].ready)
		}
		readUntil(0)
		if next != [2]int64{3, 3} {
			t.Errorf("read up to %v", next)
		}
	}
}
