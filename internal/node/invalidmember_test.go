package node_test

import (
	"reflect"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Unknown members, stale epochs, oversized metadata and expensive patterns each get Kafka's error
// code, and leave the group's real members unaffected.
func TestCoordinatorsRejectUnknownMembersAndStaleEpochs(t *testing.T) {
	f := start(t, nil, groupProps)
	c := f.dial()
	c.create("t", 4)
	for _, group := range []string{"modern", "nowhere", "classic", "simple", "patterns"} {
		c.findGroup(group)
	}
	says := func(what string, req kmsg.Request, version int16, want ...*kerr.Error) {
		t.Helper()
		codes := codesIn(reflect.ValueOf(do[kmsg.Response](c, req, version)))
		if len(codes) != len(want) {
			t.Errorf("%s: codes %v, want %v", what, codes, want)
			return
		}
		for i, code := range codes {
			if code != want[i].Code {
				t.Errorf("%s: %v, want %v", what, kerr.ErrorForCode(code), want[i])
			}
		}
	}
	heartbeat := func(group, member string, epoch int32) *kmsg.ConsumerGroupHeartbeatRequest {
		req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		req.Group = group
		req.MemberID = member
		req.MemberEpoch = epoch
		return req
	}
	join := func(group, member string) *kmsg.ConsumerGroupHeartbeatRequest {
		req := heartbeat(group, member, 0)
		req.RebalanceTimeoutMillis = 60000
		req.SubscribedTopicNames = []string{"t"}
		req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		return req
	}
	commit := func(group, member string, epoch int32, metadata string) *kmsg.OffsetCommitRequest {
		req := kmsg.NewPtrOffsetCommitRequest()
		rt := kmsg.NewOffsetCommitRequestTopic()
		rp := kmsg.NewOffsetCommitRequestTopicPartition()
		rt.Topic = "t"
		rp.Offset = 1
		rp.Metadata = &metadata
		rt.Partitions = append(rt.Partitions, rp)
		req.Group = group
		req.MemberID = member
		req.Generation = epoch
		req.Topics = append(req.Topics, rt)
		return req
	}
	fetch := func(group, member string, epoch int32) *kmsg.OffsetFetchRequest {
		req := kmsg.NewPtrOffsetFetchRequest()
		g := kmsg.NewOffsetFetchRequestGroup()
		g.Group = group
		g.MemberID = &member
		g.MemberEpoch = epoch
		req.Groups = append(req.Groups, g)
		return req
	}

	// Test the consumer group protocol (KIP-848).
	epoch := do[*kmsg.ConsumerGroupHeartbeatResponse](c, join("modern", "m"), 1).MemberEpoch
	says("a member", heartbeat("modern", "m", epoch), 1)
	says("an unknown member", heartbeat("modern", "x", epoch), 1, kerr.UnknownMemberID)
	says("a member of no group", heartbeat("nowhere", "m", epoch), 1, kerr.GroupIDNotFound)
	says("a future epoch", heartbeat("modern", "m", epoch+1), 1, kerr.FencedMemberEpoch)
	says("an old epoch", heartbeat("modern", "m", epoch-1), 1, kerr.FencedMemberEpoch)
	says("a commit by an unknown member", commit("modern", "x", epoch, ""), 9, kerr.UnknownMemberID)
	says("a commit with an old epoch", commit("modern", "m", epoch-1, ""), 9, kerr.StaleMemberEpoch)
	says("a commit with a future epoch", commit("modern", "m", epoch+1, ""), 9, kerr.StaleMemberEpoch)
	says("an offset fetch with an old epoch", fetch("modern", "m", epoch-1), 9, kerr.StaleMemberEpoch)
	says("an offset fetch by an unknown member", fetch("modern", "x", epoch), 9, kerr.UnknownMemberID)
	says("an unknown member leaves", heartbeat("modern", "x", -1), 1, kerr.UnknownMemberID)
	says("an invalid negative epoch", heartbeat("modern", "m", -3), 1, kerr.InvalidRequest)

	// Test the classic group protocol.
	req := kmsg.NewPtrJoinGroupRequest()
	p := kmsg.NewJoinGroupRequestProtocol()
	p.Name = "range"
	req.Group = "classic"
	req.ProtocolType = "consumer"
	req.Protocols = append(req.Protocols, p)
	req.SessionTimeoutMillis = 60000
	req.RebalanceTimeoutMillis = 60000
	j := do[*kmsg.JoinGroupResponse](c, req, 3)
	sync := func(member string, generation int32) *kmsg.SyncGroupRequest {
		s := kmsg.NewPtrSyncGroupRequest()
		s.Group = "classic"
		s.MemberID = member
		s.Generation = generation
		return s
	}
	alive := func(member string, generation int32) *kmsg.HeartbeatRequest {
		h := kmsg.NewPtrHeartbeatRequest()
		h.Group = "classic"
		h.MemberID = member
		h.Generation = generation
		return h
	}
	says("a member syncs", sync(j.MemberID, j.Generation), 3)
	says("an unknown member syncs", sync("x", j.Generation), 3, kerr.UnknownMemberID)
	says("a sync with an old generation", sync(j.MemberID, j.Generation-1), 3, kerr.IllegalGeneration)
	says("a member", alive(j.MemberID, j.Generation), 4)
	says("an unknown member", alive("x", j.Generation), 4, kerr.UnknownMemberID)
	says("an old generation", alive(j.MemberID, j.Generation-1), 4, kerr.IllegalGeneration)
	says("a commit by an unknown member", commit("classic", "x", j.Generation, ""), 9, kerr.UnknownMemberID)
	says("a commit with an old generation",
		commit("classic", j.MemberID, j.Generation-1, ""), 9, kerr.IllegalGeneration)
	says("a commit without a member ID", commit("classic", "", -1, ""), 9, kerr.UnknownMemberID)
	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Group = "classic"
	leave.Members = []kmsg.LeaveGroupRequestMember{{MemberID: "x"}}
	says("an unknown member leaves", leave, 5, kerr.UnknownMemberID)
	req.MemberID = "x"
	says("a join with an unknown member ID", req, 3, kerr.UnknownMemberID)

	// Oversized and expensive requests.
	says("metadata as large as may be", commit("simple", "", -1, strings.Repeat("x", 4096)), 9)
	says("metadata that is too large",
		commit("simple", "", -1, strings.Repeat("x", 4097)), 9, kerr.OffsetMetadataTooLarge)
	for _, regex := range []string{
		strings.Repeat("(", 3000),
		strings.Repeat("a{1000}", 500),
		"(a|" + strings.Repeat("(b|", 900) + strings.Repeat(")", 901),
		strings.Repeat("x", 1<<15-1),
		`\pN{1000}`,
		"a(?!b)",
		`(a)\1`,
	} {
		hostile := join("patterns", "m")
		hostile.SubscribedTopicNames = nil
		hostile.SubscribedTopicRegex = &regex
		says("a hostile subscription", hostile, 1, kerr.InvalidRegularExpression)
		list := kmsg.NewPtrListTransactionsRequest()
		list.TransactionalIDPattern = &regex
		says("a hostile list", list, 2, kerr.InvalidRegularExpression)
	}

	for _, id := range []string{"match-1", "no-match-1"} {
		producer := f.kgo(kgo.TransactionalID(id))
		if _, _, err := producer.ProducerID(t.Context()); err != nil {
			t.Fatal(err)
		}
		producer.Close()
	}
	list := kmsg.NewPtrListTransactionsRequest()
	list.TransactionalIDPattern = new("match-.")
	if got := c.listTransactions(list); len(got) != 1 || got[0].TransactionalID != "match-1" {
		t.Errorf("transactions that match a pattern: %+v", got)
	}

	says("the member is still one", heartbeat("modern", "m", epoch), 1)
	says("so is the classic one", alive(j.MemberID, j.Generation), 4)
	got := do[*kmsg.OffsetFetchResponse](c, fetch("modern", "m", epoch), 9).Groups[0]
	if got.ErrorCode != 0 || len(got.Topics) > 0 {
		t.Errorf("offsets of the group: %+v", got)
	}
}
