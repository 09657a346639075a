package node_test

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/leak"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// largeGroupSize returns the number of members in the large groups.
func largeGroupSize() int {
	if suite.Race {
		return 1000
	}
	return 10_000
}

// largeGroup is a node with connections for the members of a large group.
type largeGroup struct {
	*fixture
	conns []client
	n     int
}

func newLargeGroup(t *testing.T) *largeGroup {
	leak.Check(t)
	f := start(t, nil, map[string]string{
		"offsets.topic.num.partitions":      "1",
		"offsets.topic.replication.factor":  "1",
		"group.initial.rebalance.delay.ms":  "1000",
		"group.consumer.session.timeout.ms": "600000", "group.consumer.max.session.timeout.ms": "600000", // a round of heartbeats is slow on a loaded machine
	})
	c := &largeGroup{fixture: f, n: largeGroupSize()}
	for range 100 { // each connection has up to a hundred requests in flight
		c.conns = append(c.conns, f.dial())
	}
	c.conns[0].findGroup("g")
	return c
}

// all sends one request per member concurrently and returns the responses.
func (c *largeGroup) all(version int16, ask func(i int) kmsg.Request) []kmsg.Response {
	c.t.Helper()
	out := make([]kmsg.Response, c.n)
	errs := make([]error, c.n)
	var wg sync.WaitGroup
	for i := range c.n {
		wg.Go(func() { out[i], errs[i] = c.conns[i%len(c.conns)].tryLong(ask(i), version) })
	}
	wg.Wait()
	for i, err := range errs {
		if err != nil {
			c.t.Fatalf("member %d: %v", i, err)
		}
	}
	return out
}

// tryLong is like try, with a timeout long enough to wait for ten thousand other members.
func (c client) tryLong(req kmsg.Request, version int16) (kmsg.Response, error) {
	req.SetVersion(version)
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	return c.c.Do(ctx, req)
}

// Ten thousand members join a classic group, sync, heartbeat, are described, and leave. The
// leader's JoinGroup response and the group's record take megabytes, but the heap stays bounded.
func TestAClassicGroupOfTenThousand(t *testing.T) {
	suite.Bulk(t)
	if !suite.Alone(t) {
		return
	}
	c := newLargeGroup(t)
	heap := watchHeap()
	joined := c.all(3, func(int) kmsg.Request {
		req := kmsg.NewPtrJoinGroupRequest()
		p := kmsg.NewJoinGroupRequestProtocol()
		p.Name = "range"
		p.Metadata = make([]byte, 50)
		req.Group = "g"
		req.ProtocolType = "consumer"
		req.Protocols = append(req.Protocols, p)
		req.SessionTimeoutMillis = 600_000
		req.RebalanceTimeoutMillis = 600_000
		return req
	})
	join := func(i int) *kmsg.JoinGroupResponse { return joined[i].(*kmsg.JoinGroupResponse) }
	generation := join(0).Generation
	leaders := 0
	for i := range c.n {
		j := join(i)
		if j.ErrorCode != 0 || j.Generation != generation {
			t.Fatalf("member %d: error %d, generation %d; the first has %d", i, j.ErrorCode, j.Generation, generation)
		}
		if j.LeaderID == j.MemberID {
			leaders++
			if len(j.Members) != c.n {
				t.Errorf("the leader is told of %d members", len(j.Members))
			}
		}
	}
	synced := c.all(3, func(i int) kmsg.Request {
		req := kmsg.NewPtrSyncGroupRequest()
		req.Group = "g"
		req.MemberID = join(i).MemberID
		req.Generation = generation
		for _, m := range join(i).Members {
			a := kmsg.NewSyncGroupRequestGroupAssignment()
			a.MemberID = m.MemberID
			a.MemberAssignment = []byte(m.MemberID)
			req.GroupAssignment = append(req.GroupAssignment, a)
		}
		return req
	})
	heartbeats := c.all(4, func(i int) kmsg.Request {
		req := kmsg.NewPtrHeartbeatRequest()
		req.Group = "g"
		req.MemberID = join(i).MemberID
		req.Generation = generation
		return req
	})
	for i := range c.n {
		s := synced[i].(*kmsg.SyncGroupResponse)
		b := heartbeats[i].(*kmsg.HeartbeatResponse)
		if s.ErrorCode != 0 || string(s.MemberAssignment) != join(i).MemberID || b.ErrorCode != 0 {
			t.Fatalf("member %d: synced with error %d to %q, heartbeat %d",
				i, s.ErrorCode, s.MemberAssignment, b.ErrorCode)
		}
	}
	describe := kmsg.NewPtrDescribeGroupsRequest()
	describe.Groups = []string{"g"}
	g := do[*kmsg.DescribeGroupsResponse](c.conns[0], describe, 5).Groups[0]
	if leaders != 1 || g.State != "Stable" || len(g.Members) != c.n {
		t.Errorf("%d leaders; the group is %s with %d members", leaders, g.State, len(g.Members))
	}
	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Group = "g"
	for i := range c.n {
		m := kmsg.NewLeaveGroupRequestMember()
		m.MemberID = join(i).MemberID
		leave.Members = append(leave.Members, m)
	}
	left := do[*kmsg.LeaveGroupResponse](c.conns[0], leave, 5)
	if left.ErrorCode != 0 || len(left.Members) != c.n || left.Members[c.n-1].ErrorCode != 0 {
		t.Errorf("leaving: %+v", left.ErrorCode)
	}
	if g := do[*kmsg.DescribeGroupsResponse](c.conns[0], describe, 5).Groups[0]; g.State != "Empty" ||
		len(g.Members) != 0 {
		t.Errorf("the group is %s with %d members", g.State, len(g.Members))
	}
	c.bounded(heap)
}

// A group leader's assignment can take megabytes: Kafka Streams sends each member information about
// all others.
func TestAnAssignmentOfMegabytes(t *testing.T) {
	leak.Check(t)
	f := start(t, nil, map[string]string{
		"offsets.topic.num.partitions":     "1",
		"offsets.topic.replication.factor": "1",
		"group.initial.rebalance.delay.ms": "0",
	})
	c := f.dial()
	var joined *kmsg.JoinGroupResponse
	wait.Until(t, "a member", func() bool {
		find := kmsg.NewPtrFindCoordinatorRequest()
		find.CoordinatorKeys = []string{"g"}
		if do[*kmsg.FindCoordinatorResponse](c, find, 4).Coordinators[0].ErrorCode != 0 {
			return false
		}
		req := kmsg.NewPtrJoinGroupRequest()
		p := kmsg.NewJoinGroupRequestProtocol()
		p.Name = "stream"
		p.Metadata = make([]byte, 3<<20)
		req.Group = "g"
		req.ProtocolType = "stream"
		req.Protocols = append(req.Protocols, p)
		req.SessionTimeoutMillis = 60_000
		req.RebalanceTimeoutMillis = 60_000
		joined = do[*kmsg.JoinGroupResponse](c, req, 3)
		return joined.ErrorCode == 0
	})
	sync := kmsg.NewPtrSyncGroupRequest()
	a := kmsg.NewSyncGroupRequestGroupAssignment()
	a.MemberID = joined.MemberID
	a.MemberAssignment = bytes.Repeat([]byte("all of it "), 1<<20)
	sync.Group = "g"
	sync.MemberID = joined.MemberID
	sync.Generation = joined.Generation
	sync.GroupAssignment = append(sync.GroupAssignment, a)
	got := do[*kmsg.SyncGroupResponse](c, sync, 3)
	if got.ErrorCode != 0 || !bytes.Equal(got.MemberAssignment, a.MemberAssignment) {
		t.Errorf("error %d, %d bytes of %d", got.ErrorCode, len(got.MemberAssignment), len(a.MemberAssignment))
	}
}

// bounded checks that a large group needed at most 40 KiB of heap per member, including the client
// side in this process.
func (c *largeGroup) bounded(heap *heapWatch) {
	c.t.Helper()
	grown := heap.stop()
	c.t.Logf("the heap grew by %d MiB", grown>>20)
	if most := int64(c.n) * 40 << 10; !suite.Race && grown > most {
		c.t.Errorf("the heap grew by %d MiB, want at most %d", grown>>20, most>>20)
	}
}

// Ten thousand members join a consumer group, share a hundred partitions, and leave. The target
// assignment for all of them is computed in one coordinator operation.
func TestAConsumerGroupOfTenThousand(t *testing.T) {
	suite.Bulk(t)
	if !suite.Alone(t) {
		return
	}
	c := newLargeGroup(t)
	topic := c.conns[0].create("shared", 100)
	heap := watchHeap()
	epochs := make([]int32, c.n)
	has := make([][]int32, c.n) // each member's latest assignment
	// heartbeat sends every member's epoch and, unless it is leaving, its owned partitions.
	heartbeat := func(epoch func(i int) int32) {
		t.Helper()
		for i, r := range c.all(1, func(i int) kmsg.Request {
			req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
			req.Group = "g"
			req.MemberID = fmt.Sprintf("m%05d", i)
			req.MemberEpoch = epoch(i)
			if req.MemberEpoch == 0 {
				req.RebalanceTimeoutMillis = 600_000
				req.SubscribedTopicNames = []string{"shared"}
			}
			if req.MemberEpoch >= 0 {
				req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
			}
			if len(has[i]) > 0 {
				req.Topics = append(req.Topics,
					kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: topic, Partitions: has[i]})
			}
			return req
		}) {
			b := r.(*kmsg.ConsumerGroupHeartbeatResponse)
			if b.ErrorCode != 0 {
				t.Fatalf("member %d in epoch %d: error %d, %s", i, epoch(i), b.ErrorCode, *b.ErrorMessage)
			}
			epochs[i] = b.MemberEpoch
			if b.Assignment != nil {
				has[i] = nil
				for _, tp := range b.Assignment.Topics {
					has[i] = append(has[i], tp.Partitions...)
				}
			}
		}
	}
	look := func() (state string, members int) {
		req := kmsg.NewPtrConsumerGroupDescribeRequest()
		req.Groups = []string{"g"}
		g := do[*kmsg.ConsumerGroupDescribeResponse](c.conns[0], req, 0).Groups[0]
		return g.State, len(g.Members)
	}
	heartbeat(func(int) int32 { return 0 })
	// The first member was assigned all partitions, and must revoke most of them.
	wait.Until(t, "a stable group", func() bool {
		heartbeat(func(i int) int32 { return epochs[i] })
		state, members := look()
		if members != c.n {
			t.Fatalf("%d members", members)
		}
		return state == "Stable"
	})
	given := map[int32]int{}
	for _, list := range has {
		for _, p := range list {
			given[p]++
		}
	}
	for p := range int32(100) {
		if given[p] != 1 {
			t.Errorf("partition %d is given to %d members", p, given[p])
		}
	}
	clear(has)
	heartbeat(func(int) int32 { return -1 })
	if state, members := look(); state != "Empty" || members != 0 {
		t.Errorf("the group is %s with %d members", state, members)
	}
	c.bounded(heap)
}
