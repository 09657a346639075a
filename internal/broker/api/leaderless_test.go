package api

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
)

// An unreachable leader is reported as no leader: when the broker is not registered, when it lacks
// the client's listener, and when the partition has no leader.
func TestUnreachableLeaderIsNotReported(t *testing.T) {
	w := newFixture(t, "t", nil, 1, 2)
	check := func(what string, old, current int16) {
		t.Helper()
		for version, want := range map[int16]int16{5: old, 6: current, 12: current} {
			req := kmsg.NewPtrMetadataRequest()
			name := "t"
			req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
			req.SetVersion(version)
			p := w.request(req).(*kmsg.MetadataResponse).Topics[0].Partitions[0]
			if p.ErrorCode != want || p.Leader != -1 {
				t.Errorf("%s: Metadata version %d has error %d and leader %d, want %d and none",
					what, version, p.ErrorCode, p.Leader, want)
			}
		}
		req := kmsg.NewPtrDescribeTopicPartitionsRequest()
		req.Topics = []kmsg.DescribeTopicPartitionsRequestTopic{{Topic: "t"}}
		req.ResponsePartitionLimit = 10
		p := w.request(req).(*kmsg.DescribeTopicPartitionsResponse).Topics[0].Partitions[0]
		if p.ErrorCode != 0 || p.LeaderID != -1 {
			t.Errorf("%s: DescribeTopicPartitions has error %d and leader %d, want none", what, p.ErrorCode, p.LeaderID)
		}
	}
	none := kerr.LeaderNotAvailable.Code
	elsewhere := kerr.ListenerNotFound.Code
	check("no such broker", none, none)
	r := record.NewRegisterBrokerRecord()
	r.BrokerID = 1
	r.IncarnationID = model.UUID{7}
	r.BrokerEpoch = 1
	w.apply(r)
	check("no such listener", none, elsewhere)
	w.lead(-1)
	check("no leader", none, none)
}
