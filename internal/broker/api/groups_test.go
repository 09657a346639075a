package api

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/coord/group"
	"ottla.dev/ottla/internal/kafka/model"
)

// A new coordinator must first load its groups. Clients retry COORDINATOR_LOAD_IN_PROGRESS in
// JoinGroup but do not expect it in Heartbeat or SyncGroup: the Java consumer throws from poll, and
// Sarama ends its session.
func TestMembersSurviveCoordinatorLoad(t *testing.T) {
	loads := make(chan struct{}, 1)
	end := make(chan struct{})
	w := newFixture(t, model.OffsetsTopic, map[string]func() coord.Machine{model.OffsetsTopic: func() coord.Machine {
		loads <- struct{}{}
		<-end
		return newGroups()
	}}, 1)
	defer close(end)
	<-loads
	if got := w.request(kmsg.NewPtrHeartbeatRequest()).(*kmsg.HeartbeatResponse).ErrorCode; got != 0 {
		t.Errorf("a heartbeat has error %d, want none", got)
	}
	got := w.request(kmsg.NewPtrSyncGroupRequest()).(*kmsg.SyncGroupResponse).ErrorCode
	if got != kerr.RebalanceInProgress.Code {
		t.Errorf("a sync has error %d, want %d", got, kerr.RebalanceInProgress.Code)
	}
	if got := w.request(
		kmsg.NewPtrJoinGroupRequest(),
	).(*kmsg.JoinGroupResponse).ErrorCode; got != kerr.CoordinatorLoadInProgress.Code {
		t.Errorf("a join has error %d, want %d", got, kerr.CoordinatorLoadInProgress.Code)
	}
	for version, want := range map[int16]int16{
		1: kerr.CoordinatorNotAvailable.Code, 2: kerr.CoordinatorLoadInProgress.Code,
	} {
		commit := kmsg.NewPtrTxnOffsetCommitRequest()
		rt := kmsg.NewTxnOffsetCommitRequestTopic()
		rt.Topic = model.OffsetsTopic
		rt.Partitions = []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: 1}}
		commit.Group = "g"
		commit.TransactionalID = "id"
		commit.Topics = append(commit.Topics, rt)
		commit.SetVersion(version)
		if got := w.request(commit).(*kmsg.TxnOffsetCommitResponse).Topics[0].Partitions[0].ErrorCode; got != want {
			t.Errorf("TxnOffsetCommit version %d has error %d, want %d", version, got, want)
		}
	}
}

// A request that waits for a commit that is not replicated in time gets a retriable error. For
// OffsetFetch, Java consumers before 3.9 retry only NOT_COORDINATOR.
func TestOffsetFetchIsRetriableAfterReplicationTimeout(t *testing.T) {
	w := newFixture(t, model.OffsetsTopic, map[string]func() coord.Machine{model.OffsetsTopic: newGroups}, 1, 2) // node 2 never fetches
	commit := kmsg.NewPtrOffsetCommitRequest()
	rt := kmsg.NewOffsetCommitRequestTopic()
	rt.Topic = model.OffsetsTopic
	rt.Partitions = []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1}}
	commit.Group = "g"
	commit.Generation = -1
	commit.Topics = append(commit.Topics, rt)
	commit.SetVersion(8)
	code := kerr.CoordinatorLoadInProgress.Code
	for code == kerr.CoordinatorLoadInProgress.Code {
		code = w.request(commit).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
	}
	if code != kerr.CoordinatorNotAvailable.Code {
		t.Errorf("the commit has error %d, want %d", code, kerr.CoordinatorNotAvailable.Code)
	}
	for _, version := range []int16{1, 7, 8} {
		fetch := kmsg.NewPtrOffsetFetchRequest()
		fetch.Group = "g"
		fetch.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: model.OffsetsTopic, Partitions: []int32{0}}}
		fetch.Groups = []kmsg.OffsetFetchRequestGroup{{Group: "g", MemberEpoch: -1}}
		fetch.SetVersion(version)
		r := w.request(fetch).(*kmsg.OffsetFetchResponse)
		code := r.ErrorCode
		switch version {
		case 1:
			code = r.Topics[0].Partitions[0].ErrorCode
		case 8:
			code = r.Groups[0].ErrorCode
		}
		if code != kerr.NotCoordinator.Code {
			t.Errorf("OffsetFetch version %d has error %d, want %d", version, code, kerr.NotCoordinator.Code)
		}
	}
}

func newGroups() coord.Machine {
	return group.New(group.Config{MaxMetadata: 4096, OffsetsCheck: time.Hour})
}
