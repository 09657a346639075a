package api

import (
	"bytes"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
)

// KIP-207: a new leader whose high watermark may be below the one that consumers have seen must not
// report an end offset, even in a race with the high watermark catching up.
func TestEndOffsetIsMonotonicAcrossLeaderChange(t *testing.T) {
	w := newFixture(t, "t", nil, 1, 2)
	p := w.b.Topic("t").Partition(0)
	c := call{s: w.s, Request: &wire.Request{Version: 7}}
	req := kmsg.NewPtrListOffsetsRequest()
	rp := kmsg.NewListOffsetsRequestTopicPartition()
	rp.Timestamp = tsLatest
	records := batch.NewCodecs().NewBuilder(batch.Plain(0, model.NoEpoch))
	records.Add(1, nil, []byte("x"))
	one, err := records.Build()
	if err != nil {
		t.Fatal(err)
	}
	for range 300 {
		done := make(chan error, 1)
		wr := broker.NewWrite(func(w *broker.Write) { done <- w.Err })
		wr.Acks = 1
		p.Write(wr, bytes.Clone(one), time.Now().UnixMilli())
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		w.lead(2)
		w.lead(1)
		end := p.Log().EndOffset()
		fetched := make(chan error, 1)
		go func() {
			s := p.Read(broker.Read{
				Offset:    end,
				Replica:   2,
				Broker:    -1,
				Epoch:     model.NoEpoch,
				LastEpoch: model.NoEpoch,
			})
			fetched <- s.Err
		}()
		var got kmsg.ListOffsetsResponseTopicPartition
		for c.offset(w.img, "t", rp, req, &got, nil) != nil { // retry until the follower has fetched
		}
		if got.Offset != int64(end) {
			t.Errorf("the log ends at %d, not at %d any more", got.Offset, end)
		}
		if err := <-fetched; err != nil {
			t.Fatal(err)
		}
	}
}
