package group

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	"ottla.dev/ottla/internal/kafka/model"
)

// peer simulates a correct consumer of either protocol. It revokes partitions before it acquires
// new ones, and resets its state when it is fenced. Occasionally it stops sending heartbeats,
// crashes, leaves, misses a response or changes its subscription.
type peer struct {
	w        *harness
	name     string
	classic  bool
	eager    bool // a classic consumer that revokes all partitions before it rejoins
	instance *string
	topics   []string
	regex    string

	id         string
	epoch      int32 // member epoch, or generation for a classic member; 0 before it has joined
	owned      map[model.TopicIDPartition]bool
	revoking   map[model.TopicIDPartition]bool // partitions to revoke; still in owned
	assignment map[model.TopicIDPartition]bool // the last assignment received
	silent     bool
	full       bool // the next heartbeat sets all fields

	// State for the classic protocol.
	asked  bool // the client is waiting for a response
	joined bool // the client has joined and must send SyncGroup next
	synced bool
	leads  bool
	single bool // its last JoinGroup response came from a consumer group, which has no leader
	led    bool // the client owns only partitions that the coordinator assigned, not a classic group leader
	others []string
	claims map[string]map[string]bool // partition → members that report owning it
}

func (p *peer) forget() {
	p.id = ""
	p.epoch = 0
	p.joined = false
	p.synced = false
	p.asked = false
	p.led = false
	p.owned = map[model.TopicIDPartition]bool{}
	p.revoking = map[model.TopicIDPartition]bool{}
	p.assignment = map[model.TopicIDPartition]bool{}
	p.full = true
}

// receive accepts an assignment. Owned partitions that are not in it must be revoked first.
func (p *peer) receive(parts map[model.TopicIDPartition]bool) {
	p.assignment = parts
	p.revoking = map[model.TopicIDPartition]bool{}
	for tp := range p.owned {
		if !parts[tp] {
			p.revoking[tp] = true
		}
	}
	p.take()
}

// take starts using the assigned partitions once there is nothing left to revoke.
func (p *peer) take() {
	if len(p.revoking) == 0 {
		maps.Copy(p.owned, p.assignment)
	}
}

// release revokes the partitions that are pending revocation.
func (p *peer) release() {
	for tp := range p.revoking {
		delete(p.owned, tp)
	}
	p.revoking = map[model.TopicIDPartition]bool{}
	p.take()
}

func (p *peer) topicList() (out []kmsg.ConsumerGroupHeartbeatRequestTopic) {
	by := map[model.UUID][]int32{}
	for tp := range p.owned {
		by[tp.ID] = append(by[tp.ID], tp.Partition)
	}
	out = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	for id, list := range by {
		out = append(out, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: id, Partitions: list})
	}
	return out
}

// step performs the peer's next action. If lost is set, the response is dropped.
func (p *peer) step(lost bool) {
	switch {
	case p.silent || p.asked:
	case !p.classic:
		p.heartbeat(lost)
	case p.epoch == 0 || !p.joined && !p.synced:
		p.join()
	case !p.synced:
		p.sync()
	default:
		p.classicHeartbeat()
	}
}

func (p *peer) heartbeat(lost bool) {
	r := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	if p.id == "" {
		p.id = fmt.Sprintf("%s-%d", p.name, p.w.rand.Uint32())
	}
	r.Group = "g"
	r.MemberID = p.id
	r.MemberEpoch = p.epoch
	r.InstanceID = p.instance
	if p.full || p.epoch == 0 {
		r.RebalanceTimeoutMillis = 20000
		r.SubscribedTopicNames = p.topics
		r.SubscribedTopicRegex = &p.regex
	}
	before := len(p.revoking)
	p.release()
	if p.full || p.epoch == 0 || before > 0 || p.w.rand.IntN(3) == 0 {
		r.Topics = p.topicList()
	}
	if p.epoch == 0 {
		r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	}
	p.w.do(r, 1, func(resp kmsg.Response) {
		b := resp.(*kmsg.ConsumerGroupHeartbeatResponse)
		if lost {
			p.full = true
			return
		}
		switch code(b.ErrorCode) {
		case "ok":
			p.epoch = b.MemberEpoch
			p.full = false
			if b.Assignment != nil {
				parts := map[model.TopicIDPartition]bool{}
				for _, t := range b.Assignment.Topics {
					for _, n := range t.Partitions {
						parts[model.TopicIDPartition{ID: t.TopicID, Partition: n}] = true
					}
				}
				p.receive(parts)
			}
		case "UNRELEASED_INSTANCE_ID", "GROUP_MAX_SIZE_REACHED":
		default:
			p.forget()
		}
	})
}

func (p *peer) subscription() []byte {
	m := kmsg.NewConsumerMemberMetadata()
	m.Version = 1
	m.Topics = p.topics
	by := map[string][]int32{}
	for tp := range p.owned {
		if t, ok := p.w.img.TopicByID(tp.ID); ok {
			by[t.Name] = append(by[t.Name], tp.Partition)
		}
	}
	for name, list := range by {
		m.OwnedPartitions = append(m.OwnedPartitions,
			kmsg.ConsumerMemberMetadataOwnedPartition{Topic: name, Partitions: list})
	}
	return m.AppendTo(nil)
}

func (p *peer) join() {
	p.release()
	if p.eager {
		p.owned = map[model.TopicIDPartition]bool{}
		p.assignment = map[model.TopicIDPartition]bool{}
	}
	r := kmsg.NewPtrJoinGroupRequest()
	r.Group = "g"
	r.MemberID = p.id
	r.InstanceID = p.instance
	r.ProtocolType = "consumer"
	r.SessionTimeoutMillis = 10000
	r.RebalanceTimeoutMillis = 20000
	jp := kmsg.NewJoinGroupRequestProtocol()
	jp.Name = "range"
	jp.Metadata = p.subscription()
	r.Protocols = append(r.Protocols, jp)
	p.asked = true
	p.joined = false
	p.synced = false
	p.w.do(r, 9, func(resp kmsg.Response) {
		p.asked = false
		j := resp.(*kmsg.JoinGroupResponse)
		switch code(j.ErrorCode) {
		case "MEMBER_ID_REQUIRED":
			p.id = j.MemberID
		case "ok":
			p.id = j.MemberID
			p.epoch = j.Generation
			p.joined = true
			p.leads = j.LeaderID == j.MemberID && !j.SkipAssignment
			p.others = nil
			p.led = p.led && j.LeaderID == ""
			p.single = j.LeaderID == ""
			p.claims = map[string]map[string]bool{}
			for _, m := range j.Members {
				p.others = append(p.others, m.MemberID)
				p.claim(m.MemberID, m.ProtocolMetadata)
			}
		case "REBALANCE_IN_PROGRESS", "GROUP_MAX_SIZE_REACHED":
		default:
			p.forget()
		}
	})
}

func (p *peer) claim(id string, metadata []byte) {
	var m kmsg.ConsumerMemberMetadata
	if err := m.ReadFrom(metadata); err != nil {
		p.w.t.Errorf("%v", err)
	}
	for _, t := range m.OwnedPartitions {
		for _, n := range t.Partitions {
			key := fmt.Sprint(t.Topic, "/", n)
			if p.claims[key] == nil {
				p.claims[key] = map[string]bool{}
			}
			p.claims[key][id] = true
		}
	}
}

// spread computes the assignment as the leader of a classic group: round-robin over the
// subscribers, except for partitions that another member must revoke first. For simplicity, all
// members are assumed to have the leader's subscription.
func (p *peer) spread() map[string]*kmsg.ConsumerMemberAssignment {
	out := map[string]*kmsg.ConsumerMemberAssignment{}
	n := 0
	for _, name := range p.topics {
		t, ok := p.w.img.Topic(name)
		if !ok {
			continue
		}
		for part := range t.Partitions() {
			id := p.others[n%len(p.others)]
			n++
			if c := p.claims[fmt.Sprint(name, "/", part)]; len(c) > 1 || len(c) == 1 && !c[id] {
				continue
			}
			if out[id] == nil {
				a := kmsg.NewConsumerMemberAssignment()
				out[id] = &a
			}
			out[id].Topics = append(out[id].Topics,
				kmsg.ConsumerMemberAssignmentTopic{Topic: name, Partitions: []int32{part}})
		}
	}
	return out
}

func (p *peer) sync() {
	r := kmsg.NewPtrSyncGroupRequest()
	r.Group = "g"
	r.MemberID = p.id
	r.InstanceID = p.instance
	r.Generation = p.epoch
	if p.leads && len(p.others) > 0 {
		all := p.spread()
		for _, id := range sortedKeys(all) {
			a := kmsg.NewSyncGroupRequestGroupAssignment()
			a.MemberID = id
			a.MemberAssignment = all[id].AppendTo(nil)
			r.GroupAssignment = append(r.GroupAssignment, a)
		}
	}
	p.asked = true
	p.w.do(r, 5, func(resp kmsg.Response) {
		p.asked = false
		s := resp.(*kmsg.SyncGroupResponse)
		switch code(s.ErrorCode) {
		case "ok":
			p.joined = false
			p.synced = true
			parts := map[model.TopicIDPartition]bool{}
			var a kmsg.ConsumerMemberAssignment
			if len(s.MemberAssignment) > 0 {
				if err := a.ReadFrom(s.MemberAssignment); err != nil {
					p.w.t.Errorf("%s: %v in %q", p.name, err, s.MemberAssignment)
				}
			}
			for _, t := range a.Topics {
				if topic, ok := p.w.img.Topic(t.Topic); ok {
					for _, n := range t.Partitions {
						parts[model.TopicIDPartition{ID: topic.ID, Partition: n}] = true
					}
				}
			}
			p.receive(parts)
			p.led = p.led || p.single && len(p.revoking) == 0
			if len(p.revoking) > 0 { // a cooperative consumer revokes and rejoins
				p.joined = false
				p.synced = false
			}
		case "REBALANCE_IN_PROGRESS":
			p.joined = false
		default:
			p.forget()
		}
	})
}

func (p *peer) classicHeartbeat() {
	r := kmsg.NewPtrHeartbeatRequest()
	r.Group = "g"
	r.MemberID = p.id
	r.InstanceID = p.instance
	r.Generation = p.epoch
	p.w.do(r, 4, func(resp kmsg.Response) {
		switch code(resp.(*kmsg.HeartbeatResponse).ErrorCode) {
		case "ok":
		case "REBALANCE_IN_PROGRESS":
			p.joined = false
			p.synced = false
		default:
			p.forget()
		}
	})
}

// leave leaves the group. If back is set, a static member leaves only temporarily.
func (p *peer) leave(back bool) {
	if p.asked || p.id == "" {
		return
	}
	if p.classic {
		r := kmsg.NewPtrLeaveGroupRequest()
		r.Group = "g"
		m := kmsg.NewLeaveGroupRequestMember()
		m.MemberID = p.id
		m.InstanceID = p.instance
		r.Members = append(r.Members, m)
		p.w.do(r, 5, func(kmsg.Response) {})
	} else {
		r := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		r.Group = "g"
		r.MemberID = p.id
		r.MemberEpoch = leaveEpoch
		r.InstanceID = p.instance
		if back && p.instance != nil {
			r.MemberEpoch = staticLeaveEpoch
		}
		p.w.do(r, 1, func(kmsg.Response) {})
	}
	p.forget()
}

// member reports whether the group knows the peer under its current member ID.
func (p *peer) member() bool {
	g := p.w.m.groups["g"]
	if g == nil || p.id == "" {
		return false
	}
	if g.consumer != nil {
		m := g.consumer.members[p.id]
		return m != nil && m.epoch > 0
	}
	return g.classic.members[p.id] != nil
}

// checkDisjoint fails the test if two members use the same partition. It skips classic groups,
// whose members enforce that themselves.
func checkDisjoint(w *harness, peers []*peer) {
	w.t.Helper()
	g := w.m.groups["g"]
	if g == nil || g.consumer == nil {
		return
	}
	user := map[model.TopicIDPartition]*peer{}
	for _, p := range peers {
		if !p.member() || p.classic && !p.led { // its partitions were assigned by a classic group generation
			continue
		}
		for tp := range p.owned {
			if other := user[tp]; other != nil {
				w.t.Errorf("%v is used by %s (%s) and %s (%s)", tp, other.name, other.id, p.name, p.id)
			}
			user[tp] = p
		}
	}
	for topic, list := range g.consumer.owners {
		for n, owners := range list {
			if owners > 1 {
				w.t.Errorf("INV-GROUP-1: %v-%d has %d owners", topic, n, owners)
			}
		}
	}
}

// consumerHistory runs a random sequence of events on a group. Then the faults stop, and the group
// must converge.
func consumerHistory(t *rapid.T, classics bool) {
	w := newHarness(t)
	w.cfg.ConsumerSize = 10
	w.cfg.MaxSize = 10
	w.cfg.InitialDelay = 0
	wait := rapid.IntRange(0, 2).Draw(t, "interval")
	w.cfg.Settings = func(map[string]string) Settings {
		return Settings{
			Session:           15 * time.Second,
			HeartbeatInterval: 5 * time.Second,
			AssignWait:        time.Duration(wait) * time.Second,
		}
	}
	w.load()
	w.change(w.create("t", 4)...)
	peers := drawPeers(t, w, classics)
	for range rapid.IntRange(1, 120).Draw(t, "steps") {
		p := peers[rapid.IntRange(0, len(peers)-1).Draw(t, "who")]
		switch rapid.IntRange(0, 15).Draw(t, "what") {
		case 0:
			p.silent = !p.silent && rapid.Bool().Draw(t, "silent")
		case 1:
			p.leave(rapid.Bool().Draw(t, "back"))
		case 2: // crash and restart; a static member's previous incarnation is still in the group
			if !p.asked {
				p.forget()
			}
		case 3:
			w.advance(time.Duration(rapid.IntRange(1, 12000).Draw(t, "ms")) * time.Millisecond)
		case 4:
			if rapid.IntRange(0, 2).Draw(t, "failover") == 0 {
				w.load()
				for _, p := range peers {
					p.asked = false
				}
			}
		case 5:
			changeTopics(t, w)
		case 6:
			if !p.asked {
				p.topics = rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"t", "u"}), 0, 2, rapid.ID[string]).
					Draw(t, "topics")
				p.full = true
				p.joined = false
				p.synced = false
			}
		case 7:
			p.step(rapid.Bool().Draw(t, "lost"))
		default:
			p.step(false)
		}
		w.check()
		checkDisjoint(w, peers)
	}
	converge(t, w, peers)
}

func drawPeers(t *rapid.T, w *harness, classics bool) (peers []*peer) {
	for i := range rapid.IntRange(1, 5).Draw(t, "peers") {
		p := &peer{w: w, name: fmt.Sprint("p", i), topics: []string{"t"}}
		p.forget()
		if rapid.IntRange(0, 2).Draw(t, "static") == 0 {
			p.instance = &p.name
		}
		p.classic = classics && rapid.Bool().Draw(t, "classic")
		p.eager = rapid.Bool().Draw(t, "eager")
		if !p.classic {
			p.regex = rapid.SampledFrom([]string{"", "", "[tu]", "u.*"}).Draw(t, "regex")
		}
		peers = append(peers, p)
	}
	return peers
}

func changeTopics(t *rapid.T, w *harness) {
	_, has := w.img.Topic("u")
	switch {
	case !has:
		w.change(w.create("u", rapid.IntRange(1, 3).Draw(t, "partitions"))...)
	case rapid.Bool().Draw(t, "drop"):
		w.play("drop u")
	default:
		u, _ := w.img.Topic("u")
		if u.NumPartitions() < 6 {
			w.play(fmt.Sprint("grow u ", u.NumPartitions()+1))
		}
	}
}

// converge runs all peers without faults, and requires a stable group in which every partition has
// an owner.
func converge(t *rapid.T, w *harness, peers []*peer) {
	for _, p := range peers {
		p.silent = false
		if p.classic && len(p.topics) != 1 {
			p.topics = []string{"t"}
			p.joined = false
			p.synced = false
		}
	}
	for range 30 {
		for range 4 {
			for _, p := range peers {
				p.step(false)
				checkDisjoint(w, peers)
			}
		}
		w.advance(2 * time.Second)
	}
	w.check()
	g := w.m.groups["g"]
	if g == nil {
		t.Fatalf("there is no group")
	}
	for _, p := range peers {
		if !p.member() || len(p.revoking) > 0 || p.classic && !p.synced {
			t.Errorf("%s is not at rest: %+v", p.name, p)
		}
	}
	if g.state() != "Stable" {
		t.Errorf("the group is %s\n%v", g.state(), hardConsumer(g.consumer))
	}
	if g.consumer == nil {
		return
	}
	for topic := range w.img.Topics() {
		if !g.consumer.subscribed(topic.Name) {
			continue
		}
		for n := range topic.Partitions() {
			tp := model.TopicIDPartition{ID: topic.ID, Partition: n}
			if !slices.ContainsFunc(peers, func(p *peer) bool { return p.owned[tp] }) {
				t.Errorf("nobody uses %s-%d\n%v", topic.Name, n, hardConsumer(g.consumer))
			}
		}
	}
}

func TestConsumersOwnEachPartitionExactlyOnce(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) { consumerHistory(t, false) })
}

func TestMixedGroupsConverge(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) { consumerHistory(t, true) })
}
