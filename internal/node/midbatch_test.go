package node_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// DeleteRecords can put the log start offset in the middle of a batch, which is kept whole. An
// empty replica starts with that batch.
func TestANewReplicaOfALogThatStartsInsideABatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.controller(nil, nil)
		one := f.broker(1, nil, nil)
		f.broker(2, nil, nil)
		two := f.dial("b2:9092")
		f.create(two, "t", 1, 2)
		f.isr(two, "t", 1, 2)
		leader := f.dial("b1:9092")
		f.put(leader, "t", "a", "b", "c", "d", "e")
		if p := deleteRecords(leader, 2, "t", 2); p.ErrorCode != 0 || p.LowWatermark != 2 {
			t.Fatalf("deleting: error %d, low watermark %d", p.ErrorCode, p.LowWatermark)
		}
		f.Stop(one)
		one = f.broker(1, nil, nil)
		f.isr(two, "t", 1, 2)
		f.put(two, "t", "f")
		f.electFirst(two, one, "t")
		leader = f.dial("b1:9092")
		f.put(leader, "t", "g")
		got := do[*kmsg.FetchResponse](leader, fetchRequest("t", [16]byte{}, 2), 12).Topics[0].Partitions[0]
		v := values(t, got.RecordBatches, 2)
		if got.LogStartOffset != 2 || !slices.Equal(v, []string{"c", "d", "e", "f", "g"}) {
			t.Errorf("the new replica's log begins at %d and has %q", got.LogStartOffset, v)
		}
	})
}
