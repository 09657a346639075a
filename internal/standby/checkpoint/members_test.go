package checkpoint_test

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
)

func TestRebalancingGroupCountsUnlessItsOffsetsAreInOtherTopics(t *testing.T) {
	inCluster(t, 1, memcluster.Props{"group.initial.rebalance.delay.ms": "30000"}, func(t *testing.T, r *rig) {
		orders := r.topic("orders", 1, nil)
		r.commit("unrelated", r.topic("other", 1, nil), 0, 0, "")
		// An automatic commit would wait for a mutex during the rebalance, which stops fake time.
		r.Client(kgo.ConsumerGroup("unrelated"), kgo.ConsumeTopics("other"), kgo.DisableAutoCommit())
		r.Client(kgo.ConsumerGroup("new"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
		bubble.Elapse(10 * time.Second)  // within the first rebalance
		defer bubble.Elapse(time.Minute) // the members leave after it
		c, err := r.reader().ReadWithoutCut(r.Context(), topics(orders), allGroups, nil)
		r.must(err)
		if unknown := c.UndescribedGroups(); !slices.Equal(unknown, []string{"new"}) {
			t.Errorf("got %v", unknown)
		}
	})
}

func TestEmptyGroupsDoNotCountIfTheListingHasNoStates(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, r *rig) {
		orders := r.topic("orders", 1, nil)
		other := r.topic("other", 1, nil)
		r.commit("idle", orders, 0, 0, "")
		r.commit("busy", orders, 0, 0, "")
		r.commit("left", other, 0, 0, "")
		r.join("busy", orders)
		r.join("left", other).Close()
		versions := kversion.Stable()
		versions.SetMaxKeyVersion(kmsg.ListGroups.Int16(), 3)
		c, err := r.reader(kgo.MaxVersions(versions)).ReadWithoutCut(r.Context(), topics(orders), allGroups, nil)
		r.must(err)
		if active := c.ActiveGroupsOf(nil); !slices.Equal(active, []string{"busy"}) {
			t.Errorf("active: got %v", active)
		}
		if unknown := c.UndescribedGroups(); len(unknown) > 0 {
			t.Errorf("undescribed: got %v", unknown)
		}
	})
}

// joinWith makes a stable group of one consumer with a subscription.
func (r *rig) joinWith(group, subscription string) {
	r.t.Helper()
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group = group
	join.ProtocolType = "consumer"
	join.SessionTimeoutMillis = int32((30 * time.Minute).Milliseconds())
	join.RebalanceTimeoutMillis = join.SessionTimeoutMillis
	join.InstanceID = new("member") // a static member needs no second request
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: []byte(subscription)}}
	joined, err := join.RequestWith(r.Context(), r.client)
	r.must(err)
	sync := kmsg.SyncGroupRequest{
		Group: group, Generation: joined.Generation, MemberID: joined.MemberID, InstanceID: join.InstanceID,
		ProtocolType: joined.ProtocolType, Protocol: joined.Protocol,
	}
	synced, err := sync.RequestWith(r.Context(), r.client)
	r.must(err)
	r.must(kerr.ErrorForCode(synced.ErrorCode))
}

func TestGroupWithAnIncompleteSubscriptionIsActiveOrHidden(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, r *rig) {
		orders := r.topic("orders", 1, nil)
		r.commit("idle", orders, 0, 0, "") // it waits for the coordinator
		// Version 1 with one topic and null user data, but without the owned partitions.
		const short = "\x00\x01" + "\x00\x00\x00\x01" + "\x00\x06orders" + "\xff\xff\xff\xff"
		r.joinWith("short", short)
		r.joinWith("malformed", short[:10])
		c, err := r.reader().ReadWithoutCut(r.Context(), topics(orders), allGroups, nil)
		r.must(err)
		if active := c.ActiveGroupsOf(nil); !slices.Equal(active, []string{"short"}) {
			t.Errorf("active: got %v", active)
		}
		if hidden := c.HiddenGroups(); !slices.Equal(hidden, []string{"malformed"}) {
			t.Errorf("hidden: got %v", hidden)
		}
	})
}
