package api

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/api/codec"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

func TestOldRecordsArePacedForConsumersButNotForFollowers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, "t", nil, 1)
		write := func() {
			b := batch.NewCodecs().NewBuilder(batch.Plain(0, model.NoEpoch))
			b.Add(time.Now().UnixMilli(), nil, make([]byte, sendfileFrom))
			records, err := b.Build()
			if err != nil {
				t.Fatal(err)
			}
			topics := []kmsg.ProduceRequestTopic{
				{Topic: "t", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: records}}},
			}
			w.request(&kmsg.ProduceRequest{Version: 12, Acks: -1, TimeoutMillis: 1000, Topics: topics})
			synctest.Wait()
		}
		write()
		for range 2 { // makes the first record old
			if err := w.dir.SaveExtents(); err != nil {
				t.Fatal(err)
			}
		}
		write()

		p := w.b.Topic("t").Partition(0)
		for replica, want := range map[model.NodeID]bool{model.NoNode: true, 2: false} {
			chunk, err := p.Log().Read(0, p.High(), 1<<20, true)
			if err != nil {
				t.Fatal(err)
			}
			it := fetchItem{local: p, got: chunk.Len()}
			it.want.Replica = replica
			it.slice.Chunk = chunk
			f := fetch{s: w.s}
			f.encodeRecords(new(codec.Writer), &it)
			if got := f.files[0].Paced; got != want {
				t.Errorf("replica %d: paced is %t, want %t", replica, got, want)
			}
			f.files[0].Release()
		}
	})
}
