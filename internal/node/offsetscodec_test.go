package node_test

import (
	"fmt"
	"maps"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

// offsets.topic.compression.codec applies to new writes only. A log may have batches of every
// codec, and the coordinator must load them all.
func TestCoordinatorsCompressGroupRecords(t *testing.T) {
	mem := vfs.NewMem()
	for codec := batch.None; codec <= batch.Zstd; codec++ {
		props := maps.Clone(groupProps)
		props["offsets.topic.num.partitions"] = "1"
		props["offsets.topic.compression.codec"] = fmt.Sprint(int(codec))
		f := startSeeded(t, mem, uint64(codec)+1, props)
		c := f.dial()
		if codec == batch.None {
			c.create("t", 1)
		}
		c.findGroup("g0")
		for before := range codec {
			if at, code := c.groupOffset(
				fmt.Sprint("g", int(before)), "t", false,
			); at != int64(before)+100 || code != 0 {
				t.Errorf("with %s, what was written with %s: offset %d, error %d", codec, before, at, code)
			}
		}
		commit := kmsg.NewPtrOffsetCommitRequest()
		commit.Group = fmt.Sprint("g", int(codec))
		commit.Generation = -1
		ct := kmsg.NewOffsetCommitRequestTopic()
		cp := kmsg.NewOffsetCommitRequestTopicPartition()
		ct.Topic = "t"
		cp.Offset = int64(codec) + 100
		ct.Partitions = append(ct.Partitions, cp)
		commit.Topics = append(commit.Topics, ct)
		if code := do[*kmsg.OffsetCommitResponse](c, commit, 8).Topics[0].Partitions[0].ErrorCode; code != 0 {
			t.Fatalf("commit with %s: error %d", codec, code)
		}
		all := do[*kmsg.FetchResponse](c, fetchRequest(model.OffsetsTopic, [16]byte{}, 0),
			12).Topics[0].Partitions[0].RecordBatches
		var last batch.Batch
		for len(all) > 0 {
			n, err := batch.Peek(all)
			if err != nil {
				t.Fatal(err)
			}
			last = all[:n]
			all = all[n:]
		}
		if last == nil || last.Codec() != codec {
			t.Errorf("with %s, a commit is in the batch %v", codec, last)
		}
		f.stop()
	}
}
