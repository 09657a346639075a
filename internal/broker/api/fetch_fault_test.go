package api

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Consumers that use Fetch v5 or older do not recognize KAFKA_STORAGE_ERROR. They get
// NOT_LEADER_OR_FOLLOWER, which makes them look for another leader.
func TestOldFetchVersionsGetNotLeaderForFailedLogDir(t *testing.T) {
	w := newFixture(t, "t", nil, 1)
	p := w.b.Topic("t").Partition(0)
	p.Failed(p.Log(), errors.New("the disk is gone"))
	for version, want := range map[int16]int16{
		4:  kerr.NotLeaderForPartition.Code,
		5:  kerr.NotLeaderForPartition.Code,
		6:  kerr.KafkaStorageError.Code,
		12: kerr.KafkaStorageError.Code,
	} {
		req := kmsg.NewPtrFetchRequest()
		rt := kmsg.NewFetchRequestTopic()
		rp := kmsg.NewFetchRequestTopicPartition()
		rt.Topic = "t"
		rt.Partitions = append(rt.Partitions, rp)
		req.Topics = append(req.Topics, rt)
		req.SetVersion(version)
		if got := w.request(req).(*kmsg.FetchResponse).Topics[0].Partitions[0].ErrorCode; got != want {
			t.Errorf("version %d: error %d, want %d", version, got, want)
		}
	}
}
