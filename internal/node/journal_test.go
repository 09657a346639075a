package node_test

import (
	"maps"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

const journaledPartitions = 8

// journaling starts a node whose next small appends to topic t go to the journal. Each write to a
// segment takes a millisecond, so that a sync that starts too early misses the next append. It
// returns the number of journal syncs since then.
func journaling(t *testing.T) (*fixture, *atomic.Int64) {
	mem := vfs.NewMem()
	syncs := new(atomic.Int64)
	mem.OnOp(func(op vfs.Op) {
		if op.Kind == vfs.OpSync && format.KindOf(op.Path) == format.JournalFile {
			syncs.Add(1)
		}
	})
	props := maps.Clone(txnProps)
	props["ottla.log.journal.mode"] = "on"
	props["ottla.log.journal.min.partitions"] = "1"
	disk := vfs.Inject(mem)
	f := start(t, disk, props)
	c := f.dial()
	c.create("t", journaledPartitions)
	for range 4 {
		do[*kmsg.ProduceResponse](c, produceToAll(), 12)
		synctest.Wait()
	}
	disk.Add(vfs.Rule{Kind: vfs.OpWrite, Path: "*.log", Delay: time.Millisecond})
	syncs.Store(0)
	return f, syncs
}

// produceToAll returns a request with a record for each partition of topic t.
func produceToAll() *kmsg.ProduceRequest {
	req := produceRequest("t", [16]byte{}, -1, nil)
	req.Topics[0].Partitions = nil
	for p := range int32(journaledPartitions) {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions,
			kmsg.ProduceRequestTopicPartition{Partition: p, Records: build(plain(), "x")})
	}
	return req
}

func TestThePartitionsOfAProduceRequestShareOneSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, syncs := journaling(t)
		for _, got := range do[*kmsg.ProduceResponse](f.dial(), produceToAll(), 12).Topics[0].Partitions {
			if got.ErrorCode != 0 || got.BaseOffset != 4 {
				t.Errorf("partition %d: offset %d, error %d; want offset 4",
					got.Partition, got.BaseOffset, got.ErrorCode)
			}
		}
		if n := syncs.Load(); n != 1 {
			t.Errorf("%d syncs of the journal, want 1", n)
		}
	})
}

// The first batch of a transaction is appended after the coordinator's response, when its connection
// has already started the sync of the requests that it received.
func TestAnAppendAfterItsConnectionPausedIsSynced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := journaling(t)
		x := f.dial().begin("tx")
		began := time.Now()
		if code := x.send("t", "x"); code != 0 || time.Since(began) > 100*time.Millisecond {
			t.Errorf("error %d after %v of fake time, want success at once", code, time.Since(began))
		}
	})
}
