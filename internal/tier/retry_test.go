package tier_test

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
)

// inFlight is the number of batches that an idempotent producer may retry.
const inFlight = 5

// sendInFlight sends the first batches of a producer, and expects them to have the first offsets of t-0.
func (u uploads) sendInFlight() {
	u.T.Helper()
	for sequence := range int32(inFlight) {
		options := batch.Plain(0, model.NoEpoch)
		options.Producer = model.Producer{ID: 1 << 40}
		options.Sequence = sequence
		builder := batch.NewCodecs().NewBuilder(options)
		builder.Add(time.Now().UnixMilli(), nil, []byte("value"))
		records, err := builder.Build()
		if err != nil {
			u.T.Fatal(err)
		}
		leader := u.Leader("t", 0)
		topic, _ := leader.Image().Topic("t")
		req := kmsg.NewPtrProduceRequest()
		req.Topics = []kmsg.ProduceRequestTopic{{
			Topic:      "t",
			TopicID:    topic.ID,
			Partitions: []kmsg.ProduceRequestTopicPartition{{Records: records}},
		}}
		resp, err := req.RequestWith(u.Context(), u.Client().Broker(int(leader.ID)))
		if err != nil {
			u.T.Fatal(err)
		}
		got := resp.Topics[0].Partitions[0]
		if got.ErrorCode != 0 || got.BaseOffset != int64(sequence) {
			u.T.Fatalf("batch %d is at offset %d: %v", sequence, got.BaseOffset, kerr.ErrorForCode(got.ErrorCode))
		}
	}
}

// removeSnapshots removes the producer snapshots of t-0, as a repair does.
func (u uploads) removeSnapshots(n *memcluster.Node) {
	names, err := vfs.Names(n.Disk, replicaDir)
	for _, name := range names {
		if err == nil && strings.HasSuffix(name, format.SnapshotSuffix) {
			err = n.Disk.Remove(replicaDir + name)
		}
	}
	if err != nil {
		u.T.Fatal(err)
	}
}

func TestRetriesOfBatchesInTheStoreAreDuplicates(t *testing.T) {
	crash := func(u uploads) {
		u.drained()
		u.Nodes[0].Kill()
		u.Start(u.Nodes[0])
	}
	for name, change := range map[string]func(uploads){
		"after a crash": crash,
		"after a clean stop": func(u uploads) {
			u.drained()
			u.Stop(u.Nodes[0])
			u.Start(u.Nodes[0])
		},
		"on a new replica": func(u uploads) {
			u.drained()
			moveTo(u.Cluster, u.Join())
		},
		"after the loss of the snapshots": func(u uploads) {
			u.removeSnapshots(u.Nodes[0])
			crash(u)
		},
	} {
		t.Run(name, func(t *testing.T) {
			props := tiertest.Props{"ottla.rebalance.enable": "false"}
			withUploads(t, 1, props, nil, func(_ *testing.T, u uploads) {
				up := u.Store.Down() // so that no segment is deleted before the change
				u.sendInFlight()
				u.Produce("t", 0, inFlight, 100)
				up()
				change(u)
				u.status() // waits until the partition is served
				u.sendInFlight()
			})
		})
	}
}
