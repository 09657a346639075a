package group

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/suite"
)

// joinClassic sends JoinGroup for the group g. got receives the response, possibly later.
func (w *harness) joinClassic(id string, protocols []kmsg.JoinGroupRequestProtocol, got func(*kmsg.JoinGroupResponse)) {
	r := kmsg.NewPtrJoinGroupRequest()
	r.Group = "g"
	r.MemberID = id
	r.ProtocolType = consumerProtocol
	r.Protocols = protocols
	r.SessionTimeoutMillis = 30 * 60 * 1000
	r.RebalanceTimeoutMillis = 60000
	w.do(r, 3, func(resp kmsg.Response) { got(resp.(*kmsg.JoinGroupResponse)) })
}

// subscribes returns a single protocol whose metadata subscribes to topics.
func subscribes(topics ...string) []kmsg.JoinGroupRequestProtocol {
	sub := kmsg.NewConsumerMemberMetadata()
	sub.Topics = topics
	p := kmsg.NewJoinGroupRequestProtocol()
	p.Name = "range"
	p.Metadata = sub.AppendTo(nil)
	return []kmsg.JoinGroupRequestProtocol{p}
}

// settle sends SyncGroup for all members of g that have joined, the leader last, and returns the
// number of responses per error code.
func (w *harness) settle(members []*kmsg.JoinGroupResponse, assignment string) map[string]int {
	codes := map[string]int{}
	sync := func(j *kmsg.JoinGroupResponse) {
		r := kmsg.NewPtrSyncGroupRequest()
		r.Group = "g"
		r.MemberID = j.MemberID
		r.Generation = j.Generation
		for _, m := range j.Members {
			a := kmsg.NewSyncGroupRequestGroupAssignment()
			a.MemberID = m.MemberID
			a.MemberAssignment = []byte(assignment)
			r.GroupAssignment = append(r.GroupAssignment, a)
		}
		w.do(r, 5, func(resp kmsg.Response) { codes[code(resp.(*kmsg.SyncGroupResponse).ErrorCode)]++ })
	}
	var leader *kmsg.JoinGroupResponse
	for _, j := range members {
		if j.MemberID == j.LeaderID {
			leader = j
		} else {
			sync(j)
		}
	}
	sync(leader)
	w.out.Reset()
	return codes
}

// heap returns the heap size after a garbage collection.
func heap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// Ten thousand classic members join, rebalance, rebalance again when their leader leaves, and then
// leave together. The cost of each request must not depend on the size of the group.
func TestTenThousandClassicMembersRebalance(t *testing.T) {
	suite.Bulk(t)
	if !suite.Alone(t) {
		return
	}
	const members = 10_000
	w := largeHarness(t, 1, 1)
	all := make([]*kmsg.JoinGroupResponse, members)
	join := func(from int) {
		for i := from; i < members; i++ {
			id := ""
			if all[i] != nil {
				id = all[i].MemberID
			}
			w.joinClassic(id, subscribes("t0"), func(j *kmsg.JoinGroupResponse) { all[i] = j })
		}
		w.out.Reset()
	}
	agreed := func(from int, generation int32) {
		t.Helper()
		for i := from; i < members; i++ {
			if j := all[i]; j == nil || j.ErrorCode != 0 || j.Generation != generation {
				t.Fatalf("member %d is answered with %+v", i, j)
			}
		}
		if got := w.settle(all[from:], "all"); got["ok"] != members-from || len(got) != 1 {
			t.Fatalf("generation %d: syncs are answered with %v", generation, got)
		}
	}
	before := heap()
	began := time.Now()
	lap := func(what string) {
		t.Logf("%s after %v", what, time.Since(began).Round(time.Millisecond))
	}
	join(0)
	w.advance(w.cfg.InitialDelay)
	for w.m.groups["g"].classic.state == preparing {
		w.advance(w.cfg.InitialDelay)
	}
	agreed(0, 1)
	lap("agreed")
	each := (heap() - before) / members
	t.Logf("%d bytes a member", each)
	if each > 2000 { // the actual size is under 1 KB, including the log and the responses that the test keeps
		t.Errorf("a member takes %d bytes", each)
	}
	w.check()

	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Group = "g"
	leave.Members = []kmsg.LeaveGroupRequestMember{{MemberID: all[0].LeaderID}}
	w.do(leave, 5, func(kmsg.Response) {})
	join(1)
	agreed(1, 2)
	lap("agreed anew")
	w.check()

	leave.Members = nil
	for _, j := range all[1:] {
		leave.Members = append(leave.Members, kmsg.LeaveGroupRequestMember{MemberID: j.MemberID})
	}
	w.do(leave, 5, func(resp kmsg.Response) {
		for _, m := range resp.(*kmsg.LeaveGroupResponse).Members {
			if m.ErrorCode != 0 {
				t.Fatalf("%s leaves: %s", m.MemberID, code(m.ErrorCode))
			}
		}
	})
	lap("left")
	if s := w.m.groups["g"].state(); s != "Empty" {
		t.Errorf("the group is %s", s)
	}
	w.check()
}

// If no member sends heartbeats, all of them are removed at once.
func TestTenThousandSessionsExpire(t *testing.T) {
	suite.Bulk(t)
	const members = 10_000
	w := largeHarness(t, 1, 1)
	for range members {
		w.joinClassic("", subscribes("t0"), func(*kmsg.JoinGroupResponse) {})
	}
	for w.m.groups["g"].classic.state == preparing {
		w.advance(w.cfg.InitialDelay)
	}
	w.now = w.now.Add(w.cfg.MaxSession)
	for _, m := range w.m.groups["g"].classic.ordered() {
		w.take(w.m.Timeout(w.env(), sessionTimer("g", m.id)), nil)
	}
	if s := w.m.groups["g"].state(); s != "Empty" {
		t.Errorf("the group is %s", s)
	}
	w.check()
}

// A protocol list may fill a whole request, so it must be compared in a single pass.
func TestHostileProtocols(t *testing.T) {
	w := largeHarness(t, 1, 1)
	many := func(prefix string) (out []kmsg.JoinGroupRequestProtocol) {
		for i := range 200_000 {
			p := kmsg.NewJoinGroupRequestProtocol()
			p.Name = fmt.Sprint(prefix, i%150_000)
			out = append(out, p)
		}
		return out
	}
	w.joinClassic("", many("a"), func(*kmsg.JoinGroupResponse) {})
	var rejected *kmsg.JoinGroupResponse
	w.joinClassic("", many("b"), func(j *kmsg.JoinGroupResponse) { rejected = j })
	if rejected == nil || code(rejected.ErrorCode) != "INCONSISTENT_GROUP_PROTOCOL" {
		t.Errorf("nothing in common: %+v", rejected)
	}
	var got []*kmsg.JoinGroupResponse
	w.joinClassic("", many("a"), func(j *kmsg.JoinGroupResponse) { got = append(got, j) })
	w.advance(time.Minute)
	if len(got) != 1 || got[0].ErrorCode != 0 || *got[0].Protocol != "a0" {
		t.Errorf("the same protocols: %+v", got)
	}
}

// The leader's assignment may be too large for the log. As in Kafka, no member then gets an
// assignment, and the group rebalances.
func TestOversizedAssignmentIsRejected(t *testing.T) {
	w := largeHarness(t, 1, 1)
	w.maxRecord = 2000
	var all []*kmsg.JoinGroupResponse
	join := func() {
		had := all
		all = nil
		for i := range 3 {
			id := ""
			if had != nil {
				id = had[i].MemberID
			}
			w.joinClassic(id, subscribes("t0"), func(j *kmsg.JoinGroupResponse) { all = append(all, j) })
		}
	}
	join()
	w.advance(time.Minute)
	if got := w.settle(all, strings.Repeat("x", 1000)); got["UNKNOWN_SERVER_ERROR"] != 3 {
		t.Fatalf("a large assignment: %v", got)
	}
	if s := w.m.groups["g"].state(); s != "PreparingRebalance" {
		t.Errorf("then the group is %s", s)
	}
	w.check()
	join()
	if got := w.settle(all, "x"); got["ok"] != 3 {
		t.Errorf("a small one: %v", got)
	}
	w.check()

	r := joinRequest("new", 1)
	r.Group = "h"
	for i := range 200 {
		r.SubscribedTopicNames = append(r.SubscribedTopicNames, fmt.Sprint("a-long-name-", i))
	}
	if got := w.ask(r); code(got.ErrorCode) != "UNKNOWN_SERVER_ERROR" || w.m.groups["h"] != nil {
		t.Errorf("a large subscription: %s, group %v", code(got.ErrorCode), w.m.groups["h"])
	}
}

// The number of offsets in a request is limited only by its size.
func TestManyOffsetsInOneRequest(t *testing.T) {
	const (
		topics     = 200
		partitions = 100
	)
	w := largeHarness(t, topics, partitions)
	metadata := "m"
	tooLong := strings.Repeat("m", w.cfg.MaxMetadata+1)
	r := kmsg.NewPtrOffsetCommitRequest()
	r.Group = "g"
	r.Generation = -1
	for i := range topics {
		rt := kmsg.NewOffsetCommitRequestTopic()
		rt.Topic = fmt.Sprint("t", i)
		for p := range int32(partitions + 1) {
			rp := kmsg.NewOffsetCommitRequestTopicPartition()
			rp.Partition = p
			rp.Offset = int64(p)
			rp.Metadata = &metadata
			if p == 0 {
				rp.Metadata = &tooLong
			}
			rt.Partitions = append(rt.Partitions, rp)
		}
		r.Topics = append(r.Topics, rt)
	}
	codes := map[string]int{}
	w.do(r, 9, func(resp kmsg.Response) {
		for _, rt := range resp.(*kmsg.OffsetCommitResponse).Topics {
			for _, rp := range rt.Partitions {
				codes[code(rp.ErrorCode)]++
			}
		}
	})
	if codes["ok"] != topics*(partitions-1) || codes["OFFSET_METADATA_TOO_LARGE"] != topics ||
		codes["UNKNOWN_TOPIC_OR_PARTITION"] != topics {
		t.Errorf("commits are answered with %v", codes)
	}
	w.out.Reset()
	w.check()

	fetch := kmsg.NewPtrOffsetFetchRequest()
	g := kmsg.NewOffsetFetchRequestGroup()
	g.Group = "g"
	g.MemberEpoch = -1
	fetch.Groups = append(fetch.Groups, g)
	w.do(fetch, 8, func(resp kmsg.Response) {
		n := 0
		for _, t := range resp.(*kmsg.OffsetFetchResponse).Groups[0].Topics {
			n += len(t.Partitions)
		}
		if n != topics*(partitions-1) {
			t.Errorf("%d offsets are fetched", n)
		}
	})
}

// The expiry check of a large group must not parse every member's subscription for each offset.
func TestOffsetsOfALargeGroupExpire(t *testing.T) {
	const (
		members = 1000
		topics  = 1000
	)
	w := largeHarness(t, topics, 1)
	var all []*kmsg.JoinGroupResponse
	many := make([]string, 100)
	for i := range many {
		many[i] = fmt.Sprint("t", i)
	}
	for range members {
		w.joinClassic("", subscribes(many...), func(j *kmsg.JoinGroupResponse) { all = append(all, j) })
	}
	for len(all) == 0 {
		w.advance(w.cfg.InitialDelay)
	}
	w.settle(all, "x")
	for i := range topics {
		r := kmsg.NewPtrOffsetCommitRequest()
		r.Group = "g"
		r.Generation = 1
		r.MemberID = all[0].MemberID
		rt := kmsg.NewOffsetCommitRequestTopic()
		rp := kmsg.NewOffsetCommitRequestTopicPartition()
		rt.Topic = fmt.Sprint("t", i)
		rt.Partitions = append(rt.Partitions, rp)
		r.Topics = append(r.Topics, rt)
		w.do(r, 9, func(kmsg.Response) {})
	}
	w.now = w.now.Add(w.cfg.OffsetsRetention + time.Hour)
	w.take(w.m.Timeout(w.env(), expiryTimer), nil)
	if got := len(w.m.groups["g"].offsets.topics); got != len(many) {
		t.Errorf("%d topics are left, want the %d that are subscribed to", got, len(many))
	}
	w.out.Reset()
	w.check()
}

// BenchmarkClassicHeartbeat measures the common case: a heartbeat in a stable classic group.
func BenchmarkClassicHeartbeat(b *testing.B) {
	w := largeHarness(b, 1, 1)
	var joined *kmsg.JoinGroupResponse
	w.joinClassic("", subscribes("t0"), func(j *kmsg.JoinGroupResponse) { joined = j })
	w.advance(time.Minute)
	w.settle([]*kmsg.JoinGroupResponse{joined}, "x")
	r := kmsg.NewPtrHeartbeatRequest()
	r.Group = "g"
	r.MemberID = joined.MemberID
	r.Generation = joined.Generation
	r.SetVersion(4)
	env := w.env()
	b.ReportAllocs()
	for b.Loop() {
		w.m.Handle(env, 1, r, coord.Client{})
	}
}

// BenchmarkCommit measures handling and replaying a member's commit of one partition.
func BenchmarkCommit(b *testing.B) {
	w := largeHarness(b, 1, 1)
	var joined *kmsg.JoinGroupResponse
	w.joinClassic("", subscribes("t0"), func(j *kmsg.JoinGroupResponse) { joined = j })
	w.advance(time.Minute)
	w.settle([]*kmsg.JoinGroupResponse{joined}, "x")
	r := kmsg.NewPtrOffsetCommitRequest()
	r.Group = "g"
	r.Generation = joined.Generation
	r.MemberID = joined.MemberID
	rt := kmsg.NewOffsetCommitRequestTopic()
	rp := kmsg.NewOffsetCommitRequestTopicPartition()
	rt.Topic = "t0"
	rt.Partitions = append(rt.Partitions, rp)
	r.Topics = append(r.Topics, rt)
	r.SetVersion(9)
	env := w.env()
	b.ReportAllocs()
	for b.Loop() {
		for _, rec := range w.m.Handle(env, 1, r, coord.Client{}).Records {
			w.m.Replay(1, 0, model.NoProducer, rec)
		}
	}
}
