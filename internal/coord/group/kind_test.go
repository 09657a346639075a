package group

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// toyKind is a type of group with at most one member, whose epoch is 1. Its only record has the
// number of members as its epoch.
type toyKind struct{ offsets bool }

const toyType = 100

type toyGroup struct {
	id      string
	size    int
	session Session
}

type toyOwner struct{ *toyGroup }

func (k toyKind) Replay(gs Groups, keyType int16, r coord.Record) {
	var key record.ConsumerGroupMetadataKey
	var v record.ConsumerGroupMetadataValue
	if keyType != toyType {
		return
	}
	live, _ := Decode(r, &key, &v)
	g := &toyGroup{id: key.GroupID, size: int(v.Epoch)}
	switch {
	case !live:
		gs.Remove(g.id)
	case k.offsets:
		gs.Set(g.id, toyOwner{g})
	default:
		gs.Set(g.id, g)
	}
}

func (toyKind) Handle(op *Op, req kmsg.Request) bool {
	r := kmsg.NewPtrShareGroupHeartbeatResponse()
	g := &toyGroup{id: req.(*kmsg.ShareGroupHeartbeatRequest).GroupID}
	op.About = g.id
	op.Response = r
	if m, exists := op.Groups().Find(g.id); exists && m == nil && !op.ReplaceEmptyClassic(g.id) {
		r.ErrorCode = kerr.GroupIDNotFound.Code
		return true
	}
	g.write(op, &record.ConsumerGroupMetadataValue{Epoch: 1})
	op.RenewSession(g.id, "m", nil, time.Minute)
	return true
}

func (g *toyGroup) write(op *Op, v Appender) {
	op.Put(toyType, &record.ConsumerGroupMetadataKey{GroupID: g.id}, v)
}

func (*toyGroup) Type() string              { return "toy" }
func (*toyGroup) State() string             { return "Playing" }
func (g *toyGroup) Size() int               { return g.size }
func (g *toyGroup) Loaded(op *Op)           { op.RenewSession(g.id, "m", &g.session, time.Minute) }
func (*toyGroup) Changed(*Op, *image.Delta) {}
func (*toyGroup) Delete(*Op) bool           { return true }
func (g *toyGroup) Tombstone(op *Op)        { g.write(op, nil) }

func (g *toyGroup) Timeout(op *Op, _, member string) {
	if op.SessionExpired(g.id, member, &g.session) {
		g.write(op, &record.ConsumerGroupMetadataValue{})
	}
}

func (o toyOwner) MayCommit(member string, epoch int32, _ bool) (func(*image.Topic, int32) bool, *kerr.Error) {
	return func(_ *image.Topic, p int32) bool { return p == 0 }, o.MayFetch(member, epoch)
}

func (toyOwner) MayFetch(member string, _ int32) *kerr.Error {
	if member != "m" {
		return kerr.UnknownMemberID
	}
	return nil
}

func (o toyOwner) Subscribed(string) bool { return o.size > 0 }

func (o toyOwner) Subscriptions() []string { return nil }

// toyHarness has a topic t and a toy group g with one member.
type toyHarness struct{ *harness }

func newToyHarness(t *testing.T, offsets bool) toyHarness {
	w := toyHarness{newHarness(t)}
	w.cfg.Kinds = []Kind{toyKind{offsets}}
	w.load()
	w.change(w.create("t", 2)...)
	w.call(&kmsg.ShareGroupHeartbeatRequest{GroupID: "g"}, 1)
	return w
}

func (w toyHarness) call(req kmsg.Request, version int16) (resp kmsg.Response) {
	w.do(req, version, func(r kmsg.Response) { resp = r })
	return resp
}

func (w toyHarness) want(what string, code int16, want *kerr.Error) {
	w.t.Helper()
	if code != codeOf(want) {
		w.t.Errorf("%s: got %v, want %v", what, kerr.ErrorForCode(code), want)
	}
}

func (w toyHarness) commitAs(member string, partition int32) int16 {
	topics := []kmsg.OffsetCommitRequestTopic{
		{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: partition, Offset: 7}}},
	}
	return w.call(&kmsg.OffsetCommitRequest{Group: "g", MemberID: member, Generation: 1, Topics: topics},
		9).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
}

func (w toyHarness) joinClassic() int16 {
	req := &kmsg.JoinGroupRequest{
		Group:                "g",
		SessionTimeoutMillis: 10_000,
		ProtocolType:         "p",
		Protocols:            []kmsg.JoinGroupRequestProtocol{{Name: "n"}},
	}
	return w.call(req, 9).(*kmsg.JoinGroupResponse).ErrorCode
}

func (w toyHarness) deleteGroup() int16 {
	return w.call(&kmsg.DeleteGroupsRequest{Groups: []string{"g"}}, 2).(*kmsg.DeleteGroupsResponse).Groups[0].ErrorCode
}

func (w toyHarness) wantTypes(want string) {
	w.t.Helper()
	got := ""
	for _, g := range w.call(&kmsg.ListGroupsRequest{}, 5).(*kmsg.ListGroupsResponse).Groups {
		got += g.GroupType
	}
	if got != want {
		w.t.Errorf("the types of the groups are %q, want %q", got, want)
	}
}

func TestKindWithoutOffsetsKeepsItsIDUntilDeleted(t *testing.T) {
	w := newToyHarness(t, false)
	w.want("commit", w.commitAs("m", 0), kerr.GroupIDNotFound)
	w.want("OffsetDelete", w.call(&kmsg.OffsetDeleteRequest{Group: "g"}, 0).(*kmsg.OffsetDeleteResponse).ErrorCode,
		kerr.GroupIDNotFound)
	w.want("deletion with a member", w.deleteGroup(), kerr.NonEmptyGroup)
	w.load()
	w.advance(30 * 24 * time.Hour)
	w.wantTypes("toy")
	w.want("JoinGroup", w.joinClassic(), kerr.InconsistentGroupProtocol)
	join := &kmsg.ConsumerGroupHeartbeatRequest{
		Group:                "g",
		MemberID:             "c",
		SubscribedTopicNames: []string{"t"},
		Topics:               []kmsg.ConsumerGroupHeartbeatRequestTopic{},
	}
	w.want("ConsumerGroupHeartbeat", w.call(join, 1).(*kmsg.ConsumerGroupHeartbeatResponse).ErrorCode,
		kerr.GroupIDNotFound)
	w.want("deletion after the session expired", w.deleteGroup(), nil)
	w.load()
	w.wantTypes("")
}

func TestKindWithOffsetsValidatesCommitsAndExpires(t *testing.T) {
	w := newToyHarness(t, true)
	w.want("commit of a stranger", w.commitAs("x", 0), kerr.UnknownMemberID)
	w.want("commit of another member's partition", w.commitAs("m", 1), kerr.StaleMemberEpoch)
	w.want("commit", w.commitAs("m", 0), nil)
	w.want("JoinGroup", w.joinClassic(), kerr.InconsistentGroupProtocol)
	w.advance(6 * 24 * time.Hour)
	w.wantTypes("toy")
	w.advance(2 * 24 * time.Hour)
	w.wantTypes("")
}

func TestKindWithOffsetsConvertsToAndFromClassic(t *testing.T) {
	w := newToyHarness(t, true)
	w.want("commit", w.commitAs("m", 0), nil)
	w.advance(2 * time.Minute)
	w.want("JoinGroup", w.joinClassic(), kerr.MemberIDRequired)
	w.wantTypes("classic")
	w.call(&kmsg.ShareGroupHeartbeatRequest{GroupID: "g"}, 1)
	w.load()
	w.wantTypes("toy")
	if got := w.m.groups["g"].offsets.topics["t"][0].offset; got != 7 {
		t.Errorf("the committed offset is %d after two conversions, want 7", got)
	}
}
