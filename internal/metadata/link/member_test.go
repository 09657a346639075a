package link

import (
	"context"
	"log/slog"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/quorum"
)

// describedVoters is a local controller that responds to DescribeQuorum.
type describedVoters []kmsg.DescribeQuorumResponseTopicPartitionReplicaState

func (v describedVoters) Do(context.Context, kmsg.Request, controller.Requester) (kmsg.Response, error) {
	partitions := []kmsg.DescribeQuorumResponseTopicPartition{{CurrentVoters: v}}
	return &kmsg.DescribeQuorumResponse{Topics: []kmsg.DescribeQuorumResponseTopic{{Partitions: partitions}}}, nil
}

func TestVoterIsAliveAfterRecentContact(t *testing.T) {
	voter := quorum.Voter{ID: 2, DirectoryID: model.UUID{2}}
	for _, c := range []struct {
		directory model.UUID // zero at kraft.version 0
		lastFetch int64
		alive     bool
	}{
		{voter.DirectoryID, 9000, true},
		{model.UUID{3}, 9000, false},
		{model.ZeroUUID, 9000, true},
		{model.ZeroUUID, 1000, false},
	} {
		active := NewActive(ActiveConfig{
			Local: describedVoters{
				{ReplicaID: 2, ReplicaDirectoryID: c.directory, LastFetchTimestamp: c.lastFetch},
				{ReplicaID: 1, LastFetchTimestamp: 10000},
			},
			Leads: func() bool { return true },
			Find:  func() string { return "" },
			Log:   slog.New(slog.DiscardHandler),
		})
		alive, err := NewMember(MemberConfig{Active: active}).alive(t.Context(), voter)
		if alive != c.alive || err != nil {
			t.Errorf("%+v: got %v, %v", c, alive, err)
		}
		active.Close()
	}
}
