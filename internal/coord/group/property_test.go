package group

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
)

// client simulates a correct classic member: it joins, syncs, sends heartbeats and commits.
// Occasionally it stops sending heartbeats, leaves or changes its protocols.
type client struct {
	w         *harness
	name      string
	id        string
	instance  *string
	protocols []string
	gen       int32 // generation of the last join; 0 before the first
	asked     bool  // the client is waiting for a response
	joined    bool  // has a JoinGroup response and must sync
	synced    bool
	leads     bool
	others    []string
	silent    bool
	old       bool // joins without requesting a member ID first
	highest   int32
}

// history records the responses that the clients received.
type history struct {
	assigned map[string]string // generation → assignment
	leader   map[int32]string
	commits  map[int32]int64 // acknowledged offset commits
}

func (c *client) join(h *history) {
	if c.asked {
		return
	}
	r := kmsg.NewPtrJoinGroupRequest()
	r.Group = "g"
	r.MemberID = c.id
	r.InstanceID = c.instance
	r.ProtocolType = "consumer"
	r.SessionTimeoutMillis = 10000
	r.RebalanceTimeoutMillis = 20000
	version := int16(9)
	if c.old {
		version = 3
	}
	for _, p := range c.protocols {
		jp := kmsg.NewJoinGroupRequestProtocol()
		jp.Name = p
		jp.Metadata = []byte("meta " + p)
		r.Protocols = append(r.Protocols, jp)
	}
	c.asked = true
	c.joined = false
	c.synced = false
	asked := c.id
	c.w.do(r, version, func(resp kmsg.Response) {
		c.asked = false
		j := resp.(*kmsg.JoinGroupResponse)
		switch code(j.ErrorCode) {
		case "MEMBER_ID_REQUIRED":
			c.id = j.MemberID
		case "ok":
			if asked == c.id { // unless the member ID has been replaced since the request was sent
				c.id = j.MemberID
			}
			if j.Generation < c.highest {
				c.w.t.Errorf("%s was in generation %d and is in %d", c.name, c.highest, j.Generation)
			}
			c.gen = j.Generation
			c.highest = j.Generation
			c.joined = true
			c.leads = j.LeaderID == j.MemberID && !j.SkipAssignment
			c.others = nil
			for _, m := range j.Members {
				c.others = append(c.others, m.MemberID)
			}
			if c.leads && len(j.Members) > 0 {
				if was := h.leader[j.Generation]; was != "" && was != c.name {
					c.w.t.Errorf("generation %d is led by %s and %s", j.Generation, was, c.name)
				}
				h.leader[j.Generation] = c.name
			}
		case "UNKNOWN_MEMBER_ID", "FENCED_INSTANCE_ID":
			c.id = ""
		}
	})
}

func (c *client) sync(h *history) {
	if c.asked || !c.joined {
		return
	}
	r := kmsg.NewPtrSyncGroupRequest()
	r.Group = "g"
	r.MemberID = c.id
	r.InstanceID = c.instance
	r.Generation = c.gen
	if c.leads {
		for _, id := range c.others {
			a := kmsg.NewSyncGroupRequestGroupAssignment()
			a.MemberID = id
			a.MemberAssignment = fmt.Appendf(nil, "gen %d by %s", c.gen, c.name)
			r.GroupAssignment = append(r.GroupAssignment, a)
		}
	}
	c.asked = true
	gen := c.gen
	c.w.do(r, 5, func(resp kmsg.Response) {
		c.asked = false
		s := resp.(*kmsg.SyncGroupResponse)
		switch code(s.ErrorCode) {
		case "ok":
			c.synced = true
			key := fmt.Sprint(gen)
			if was, ok := h.assigned[key]; ok && was != string(s.MemberAssignment) {
				c.w.t.Errorf("generation %d has two assignments: %q and %q", gen, was, s.MemberAssignment)
			}
			h.assigned[key] = string(s.MemberAssignment)
		case "UNKNOWN_MEMBER_ID", "FENCED_INSTANCE_ID":
			c.id = ""
			c.joined = false
		default:
			c.joined = false
		}
	})
}

func (c *client) heartbeat() {
	if c.asked || !c.synced {
		return
	}
	r := kmsg.NewPtrHeartbeatRequest()
	r.Group = "g"
	r.MemberID = c.id
	r.InstanceID = c.instance
	r.Generation = c.gen
	c.w.do(r, 4, func(resp kmsg.Response) {
		switch code(resp.(*kmsg.HeartbeatResponse).ErrorCode) {
		case "ok":
		case "UNKNOWN_MEMBER_ID", "FENCED_INSTANCE_ID":
			c.id = ""
			c.joined = false
			c.synced = false
		default:
			c.joined = false
			c.synced = false
		}
	})
}

func (c *client) commit(h *history, p int32, at int64) {
	if c.asked || !c.joined {
		return
	}
	r := kmsg.NewPtrOffsetCommitRequest()
	r.Group = "g"
	r.MemberID = c.id
	r.InstanceID = c.instance
	r.Generation = c.gen
	t := kmsg.NewOffsetCommitRequestTopic()
	rp := kmsg.NewOffsetCommitRequestTopicPartition()
	t.Topic = "t"
	rp.Partition = p
	rp.Offset = at
	t.Partitions = append(t.Partitions, rp)
	r.Topics = append(r.Topics, t)
	c.w.do(r, 9, func(resp kmsg.Response) {
		if resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode == 0 {
			h.commits[p] = at
		}
	})
}

// step performs the client's next action.
func (c *client) step(h *history) {
	switch {
	case c.silent || c.asked:
	case !c.joined:
		c.join(h)
	case !c.synced:
		c.sync(h)
	default:
		c.heartbeat()
	}
}

// leave leaves the group, even if the member is static.
func (c *client) leave() {
	if c.asked || c.id == "" {
		return
	}
	r := kmsg.NewPtrLeaveGroupRequest()
	r.Group = "g"
	m := kmsg.NewLeaveGroupRequestMember()
	m.MemberID = c.id
	m.InstanceID = c.instance
	r.Members = append(r.Members, m)
	c.w.do(r, 5, func(kmsg.Response) {})
	c.id = ""
	c.joined = false
	c.synced = false
}

func TestMembersAlwaysConverge(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newHarness(t)
		w.cfg.MaxSize = 10
		w.cfg.InitialDelay = time.Duration(rapid.IntRange(0, 1).Draw(t, "delay")) * w.cfg.InitialDelay
		w.load()
		w.change(w.create("t", 4)...)
		h := &history{assigned: map[string]string{}, leader: map[int32]string{}, commits: map[int32]int64{}}
		var all []*client
		for i := range rapid.IntRange(1, 5).Draw(t, "members") {
			c := &client{w: w, name: fmt.Sprint("m", i), protocols: []string{"range"}}
			switch rapid.IntRange(0, 2).Draw(t, "kind") {
			case 1:
				c.instance = &c.name
			case 2:
				c.old = true
			}
			all = append(all, c)
		}
		for range rapid.IntRange(1, 80).Draw(t, "steps") {
			c := all[rapid.IntRange(0, len(all)-1).Draw(t, "who")]
			switch rapid.IntRange(0, 11).Draw(t, "what") {
			case 0:
				c.silent = !c.silent
			case 1:
				c.leave()
			case 2:
				if !c.asked {
					c.protocols = append(
						[]string{"range"},
						rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "c"}), 0, 3).Draw(t, "protocols")...,
					)
					c.joined = false
				}
			case 3:
				if !c.asked && c.instance != nil { // simulate a restart of a static member, which loses its member ID
					c.id = ""
					c.joined = false
				}
			case 4:
				w.advance(time.Duration(rapid.IntRange(1, 15000).Draw(t, "ms")) * time.Millisecond)
			case 5:
				c.commit(h, int32(rapid.IntRange(0, 3).Draw(t, "partition")), rapid.Int64Range(0, 99).Draw(t, "offset"))
			case 6:
				if rapid.IntRange(0, 3).Draw(t, "failover") == 0 {
					w.failover(all)
					clear(h.leader) // a generation that was not completed may have its number reused
				}
			default:
				c.step(h)
			}
			w.check()
		}
		// From here on there are no new faults, but unresponsive clients stay unresponsive.
		for range 40 {
			for range 4 {
				for _, c := range all {
					c.step(h)
				}
			}
			w.advance(2 * time.Second)
		}
		w.check()
		for p, at := range h.commits {
			if got := w.replayed().groups["g"].offsets.topics["t"][p].offset; got != at {
				t.Errorf("partition %d: committed %d, the log has %d", p, at, got)
			}
		}
		live := 0
		for _, c := range all {
			if c.silent {
				continue
			}
			live++
			m := w.m.groups["g"].classic.members[c.id]
			if !c.synced || m == nil || c.gen != w.m.groups["g"].classic.generation {
				t.Errorf("%s is not in the group: %+v", c.name, c)
			}
		}
		if live == 0 {
			return
		}
		g := w.m.groups["g"]
		if g.classic.state != stable || len(g.classic.members) != live {
			t.Errorf("%d of %d members, %s", len(g.classic.members), live, g.classic.state)
		}
	})
}

// failover loads the log into a new state machine. Clients with parked requests must retry.
func (w *harness) failover(all []*client) {
	w.load()
	for _, c := range all {
		if c.asked {
			c.asked = false
			c.joined = false
		}
		c.highest = 0 // the generation in progress was not written
	}
}

func TestCommitsWithoutMembersSurvive(t *testing.T) {
	type commit struct {
		offset int64
		order  int // sequence number of the commit; the later of two commits wins
	}
	rapid.Check(t, func(t *rapid.T) {
		w := newHarness(t)
		w.change(w.create("t", 4)...)
		want := map[string]commit{}
		pending := map[int]map[string]commit{} // by producer
		for step := range rapid.IntRange(1, 40).Draw(t, "steps") {
			group := rapid.SampledFrom([]string{"a", "b"}).Draw(t, "group")
			p := rapid.IntRange(0, 3).Draw(t, "partition")
			at := rapid.Int64Range(-3, 1<<40).Draw(t, "offset")
			producer := rapid.IntRange(0, 1).Draw(t, "producer")
			key := fmt.Sprint(group, p)
			switch rapid.IntRange(0, 8).Draw(t, "what") {
			case 0:
				w.play(fmt.Sprintf("forget t/%d group=%s", p, group))
				delete(want, key)
				for _, open := range pending {
					delete(open, key)
				}
			case 1:
				w.play("reload")
			case 2:
				w.play("delete group=" + group)
				ofGroup := func(k string, _ commit) bool { return k[:1] == group }
				maps.DeleteFunc(want, ofGroup)
				for _, open := range pending {
					maps.DeleteFunc(open, ofGroup)
				}
			case 3, 4:
				w.play(fmt.Sprintf("txn %d t/%d:%d group=%s", producer, p, at, group))
				if pending[producer] == nil {
					pending[producer] = map[string]commit{}
				}
				pending[producer][key] = commit{at, step}
			case 5:
				w.play(fmt.Sprintf("txn %d commit", producer))
				for k, c := range pending[producer] {
					if have, ok := want[k]; !ok || have.order < c.order {
						want[k] = c
					}
				}
				delete(pending, producer)
			case 6:
				w.play(fmt.Sprintf("txn %d abort", producer))
				delete(pending, producer)
			default:
				w.play(fmt.Sprintf("commit t/%d:%d group=%s", p, at, group))
				want[key] = commit{at, step}
			}
			w.check()
			got := map[string]int64{}
			offsets := map[string]int64{}
			for id, g := range w.m.groups {
				for p, o := range g.offsets.topics["t"] {
					got[fmt.Sprint(id, p)] = o.offset
				}
			}
			for k, c := range want {
				offsets[k] = c.offset
			}
			if !maps.Equal(got, offsets) {
				t.Fatalf("offsets %v, want %v", got, offsets)
			}
		}
	})
}

// FuzzReplay checks that a state machine can load any records and still handle requests.
func FuzzReplay(f *testing.F) {
	w := newHarness(f)
	w.change(w.create("t", 1)...)
	for _, line := range []string{
		"join A v=3", "sleep 3s", "sync A gen=1 A", "commit t/0:1 member=A gen=1",
		"commit t/0:1 group=h v=4 retention=1h", "leave A",
	} {
		w.play(line)
	}
	for _, line := range []string{
		"hb M 0 group=c", "hb N 0 group=c regex=t.* assignor=range rack=r", "sleep 1s", "hb M 2 group=c",
		"join O v=5 group=c", "join O v=5 group=c", "hb N -1 group=c",
	} {
		w.play(line)
	}
	for _, e := range w.log {
		f.Add(e.r.Key, e.r.Value, int64(-1))
		f.Add(e.r.Key, e.r.Value, int64(7))
	}
	f.Add([]byte{0, 2, 0, 1, 'g'}, []byte(nil), int64(-1))
	f.Fuzz(func(t *testing.T, key, value []byte, producer int64) {
		w := newHarness(t)
		by := model.Producer{ID: max(producer, -1)}
		if len(value) == 0 {
			value = nil
		}
		w.external = true
		w.log = append(
			w.log,
			entry{by: by, r: coord.Record{Key: slices.Clone(key), Value: slices.Clone(value)}},
			entry{by: by, marker: true, commit: true},
		)
		w.load()
		w.check()
		for id := range w.m.groups {
			for _, line := range []string{
				"describe", "look", "fetch", "beat x", "leave x", "hb M 0", "hb M 1 own=", "join J v=3", "hb M 0",
				"look", "hb M -1", "sleep 1h", "delete",
			} {
				w.group(id, line)
			}
		}
		w.play("list")
		w.check()
	})
}

// group runs a script command on a group whose ID may not be expressible in a command line.
func (w *harness) group(id, line string) {
	w.alias = id
	w.play(line)
	w.alias = ""
}
