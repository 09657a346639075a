package streamsgroup

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/coord/group"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

type (
	topology    = kmsg.StreamsGroupHeartbeatRequestTopology
	subtopology = kmsg.StreamsGroupHeartbeatRequestTopologySubtopology
	copartition = kmsg.StreamsGroupHeartbeatRequestTopologySubtopologyCopartitionGroup
)

// world runs a group.Machine with streams groups as the coordinator runtime would.
type world struct {
	t      *testing.T
	m      *group.Machine
	img    *image.Image
	now    time.Time
	log    []coord.Record
	timers map[string]time.Time

	settings config.StreamsGroup
}

const (
	session  = 45 * time.Second
	standbys = 1
)

func newWorld(t *testing.T, topics map[string]int32) *world {
	w := &world{t: t, img: image.Empty(), now: time.Unix(1000, 0)}
	w.settings = config.StreamsGroup{
		GroupTimings: config.GroupTimings{SessionTimeout: session, AssignmentInterval: time.Second},
		Standbys:     standbys,
	}
	w.failover()
	for _, name := range slices.Sorted(maps.Keys(topics)) {
		w.create(name, topics[name])
	}
	return w
}

func (w *world) env() coord.Env {
	return coord.Env{Now: w.now, Image: w.img, MaxBatch: 1 << 20, MaxBytes: 100 << 20}
}

// failover loads a new machine from the compacted log.
func (w *world) failover() {
	kind := &Kind{MaxSize: 1000, Settings: func(map[string]string) config.StreamsGroup { return w.settings }}
	w.m = group.New(group.Config{
		OffsetsRetention: time.Hour,
		OffsetsCheck:     1000 * time.Hour,
		Kinds:            []group.Kind{kind},
	})
	w.timers = map[string]time.Time{}
	last := map[string]int{}
	for i, r := range w.log {
		last[string(r.Key)] = i
	}
	for i, r := range w.log {
		if last[string(r.Key)] == i {
			w.m.Replay(model.Offset(i), 0, model.NoProducer, r)
		}
	}
	w.take(w.m.Loaded(w.env()))
}

func (w *world) take(r coord.Result) kmsg.Response {
	for _, rec := range r.Records {
		w.m.Replay(model.Offset(len(w.log)), 0, model.NoProducer, rec)
		w.log = append(w.log, rec)
	}
	for _, timer := range r.Timers {
		w.timers[timer.Key] = timer.At
		if timer.At.IsZero() {
			delete(w.timers, timer.Key)
		}
	}
	return r.Response
}

func (w *world) wait(d time.Duration) {
	w.now = w.now.Add(d)
	for _, key := range slices.Sorted(maps.Keys(w.timers)) {
		if at, ok := w.timers[key]; ok && !at.After(w.now) {
			delete(w.timers, key)
			w.take(w.m.Timeout(w.env(), key))
		}
	}
}

func (w *world) create(name string, partitions int32) {
	t := record.NewTopicRecord()
	t.Name = name
	t.TopicID = model.UUID{0: 1, 15: byte(w.img.Offset() + 2)}
	recs := []record.Metadata{t}
	for p := range partitions {
		r := record.NewPartitionRecord()
		r.TopicID = t.TopicID
		r.PartitionID = p
		recs = append(recs, r)
	}
	img, delta, err := w.img.Apply(w.img.Offset()+1, 1, recs)
	if err != nil {
		w.t.Fatal(err)
	}
	w.img = img
	w.take(w.m.Changed(w.env(), delta))
}

// client follows the protocol as Kafka Streams does.
type client struct {
	id, process string
	epoch       int32
	owns        assignment
}

// beat sends a heartbeat. Unless the response is lost, the client adopts its assignment.
func (w *world) beat(c *client, top *topology, lost bool) *HeartbeatResponse {
	req := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	req.Group = "g"
	req.MemberID = c.id
	req.MemberEpoch = c.epoch
	req.ActiveTasks = c.owns[active].list()
	req.StandbyTasks = c.owns[standby].list()
	req.WarmupTasks = c.owns[warmup].list()
	if c.epoch == joinEpoch {
		req.Topology = top
		req.ProcessID = &c.process
		req.RebalanceTimeoutMillis = 600_000
	}
	r := w.take(w.m.Handle(w.env(), 1, req, coord.Client{})).(*HeartbeatResponse)
	switch {
	case lost:
	case r.ErrorCode != 0:
		c.epoch = joinEpoch
		c.owns = assignment{}
	default:
		c.epoch = r.MemberEpoch
		if r.ActiveTasks != nil {
			c.owns = *ownedOf(&kmsg.StreamsGroupHeartbeatRequest{
				ActiveTasks:  r.ActiveTasks,
				StandbyTasks: r.StandbyTasks,
				WarmupTasks:  r.WarmupTasks,
			})
		}
	}
	return r
}

func (w *world) describe() kmsg.StreamsGroupDescribeResponseGroup {
	return w.take(
		w.m.Handle(w.env(), 1, &kmsg.StreamsGroupDescribeRequest{Groups: []string{"g"}}, coord.Client{}),
	).(*kmsg.StreamsGroupDescribeResponse).Groups[0]
}

// wordCount repartitions a topic, and joins the result with another one in a stateful subtopology.
func wordCount() *topology {
	return &topology{Subtopologies: []subtopology{
		{
			SubtopologyID:           "1",
			SourceTopics:            []string{"users"},
			RepartitionSourceTopics: []kmsg.TopicInfo{{Topic: "shuffle"}},
			StateChangelogTopics: []kmsg.TopicInfo{
				{
					Topic:             "changelog",
					ReplicationFactor: 3,
					Configs:           []kmsg.TopicInfoConfig{{Key: "cleanup.policy", Value: "compact"}},
				},
			},
			CopartitionGroups: []copartition{{SourceTopics: []int16{0}, RepartitionSourceTopics: []int16{0}}},
		},
		{SubtopologyID: "0", SourceTopics: []string{"words"}, RepartitionSinkTopics: []string{"shuffle"}},
	}}
}

func TestTopologyBecomesReady(t *testing.T) {
	w := newWorld(t, map[string]int32{"words": 3})
	c := &client{id: "a"}
	want := func(state, status string) *HeartbeatResponse {
		t.Helper()
		w.wait(time.Second)
		r := w.beat(c, wordCount(), false)
		var got []string
		for _, s := range r.Status {
			got = append(got, s.StatusDetail)
		}
		if strings.Join(got, "|") != status || w.describe().State != state || r.ErrorCode != 0 {
			t.Fatalf("state %s, status %q, error %d; want %s, %q", w.describe().State, got, r.ErrorCode, state, status)
		}
		return r
	}
	want("NotReady", "Source topics users are missing.")
	w.create("users", 5)
	var missing []string
	for _, topic := range want("NotReady", "Internal topics are missing: changelog, shuffle").Missing {
		missing = append(missing, fmt.Sprint(topic.Topic, " ", topic.NumPartitions, topic.ReplicationFactor,
			len(topic.Configs)))
		w.create(topic.Topic, topic.NumPartitions)
	}
	if !slices.Equal(missing, []string{"changelog 5 3 1", "shuffle 5 -1 0"}) {
		t.Errorf("to create: %q", missing)
	}
	want("Stable", "")
	if len(c.owns[active]) != 8 || len(c.owns[standby]) != 0 {
		t.Errorf("the only member owns %v", c.owns)
	}
	w.wait(session)
	if g := w.describe(); g.State != "Empty" {
		t.Errorf("after the session timeout the state is %s", g.State)
	}
}

func TestFaultyTopologies(t *testing.T) {
	for want, change := range map[string]func(s []subtopology){
		"same number of partitions: [{users=5, words=3}]": func(s []subtopology) {
			s[0].SourceTopics = []string{"words", "users"}
			s[0].CopartitionGroups[0].SourceTopics = []int16{0, 1}
		},
		"Number of partitions [7] of repartition topic [shuffle]": func(s []subtopology) {
			s[0].RepartitionSourceTopics[0].NumPartitions = 7
		},
		"Existing topic words has different number of partitions": func(s []subtopology) {
			s[0].StateChangelogTopics[0].Topic = "words"
		},
		"more than 100000 tasks": func(s []subtopology) {
			s[0].RepartitionSourceTopics[0].NumPartitions = 1<<31 - 1
			s[0].CopartitionGroups = nil
		},
		"more than 10000 references": func(s []subtopology) {
			s[1].SourceTopics = slices.Repeat([]string{"words"}, maxReferences)
		},
		"more than 200000 input partitions": func(s []subtopology) {
			s[0].SourceTopics = slices.Repeat([]string{"users"}, 300)
			s[0].RepartitionSourceTopics[0].NumPartitions = 1000
			s[0].CopartitionGroups = nil
		},
		"ID has 256 bytes":           func(s []subtopology) { s[0].SubtopologyID = strings.Repeat("x", maxIDLength+1) },
		"no subtopology writes it":   func(s []subtopology) { s[1].RepartitionSinkTopics = nil },
		"index that is out of range": func(s []subtopology) { s[0].CopartitionGroups[0].SourceTopics = []int16{-1} },
		"repeated ID":                func(s []subtopology) { s[0].SubtopologyID = "0" },
	} {
		top := wordCount()
		change(top.Subtopologies)
		r := newWorld(t, map[string]int32{"words": 3, "users": 5}).beat(&client{id: "a"}, top, false)
		var got string
		if r.ErrorCode == kerr.StreamsInvalidTopology.Code {
			got = *r.ErrorMessage
		} else if len(r.Status) == 1 && r.Status[0].StatusCode == incorrectlyPartitioned {
			got = r.Status[0].StatusDetail
		}
		if !strings.Contains(got, want) || len(r.Missing) > 0 {
			t.Errorf("want %q, got %+v", want, r)
		}
	}
}

func TestReportsOfAMemberAreBoundedByTheTopology(t *testing.T) {
	w := newWorld(t, map[string]int32{"words": 3, "users": 5, "shuffle": 5, "changelog": 5})
	c := &client{id: "a"}
	w.beat(c, wordCount(), false)
	req := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	req.Group = "g"
	req.MemberID = c.id
	req.MemberEpoch = c.epoch
	send := func() *HeartbeatResponse {
		return w.take(w.m.Handle(w.env(), 1, req, coord.Client{})).(*HeartbeatResponse)
	}
	for _, id := range []task{{"1", 4}, {"1", 4}, {"1", 5}, {"1", -1}, {"unknown", 0}} {
		req.TaskOffsets = append(req.TaskOffsets, kmsg.TaskOffset{
			SubtopologyID: id.subtopology,
			Partition:     id.partition,
			Offset:        7,
		})
	}
	req.TaskEndOffsets = req.TaskOffsets
	send()
	m := w.describe().Members[0]
	if len(m.TaskOffsets) != 1 || len(m.TaskEndOffsets) != 1 || m.TaskOffsets[0].Partition != 4 ||
		m.TaskOffsets[0].Offset != 7 {
		t.Errorf("the coordinator keeps %v and %v", m.TaskOffsets, m.TaskEndOffsets)
	}
	req.ActiveTasks = []kmsg.TaskIDs{{SubtopologyID: "0", Partitions: make([]int32, maxTasks+1)}}
	req.StandbyTasks = []kmsg.TaskIDs{}
	req.WarmupTasks = []kmsg.TaskIDs{}
	if r := send(); r.ErrorCode != kerr.InvalidRequest.Code {
		t.Errorf("too many owned tasks: error %d", r.ErrorCode)
	}
}

func TestManyTasksLimitTheMembers(t *testing.T) {
	w := newWorld(t, map[string]int32{"words": maxTasks / maxSubtopologies})
	top := &topology{}
	for i := range maxSubtopologies {
		top.Subtopologies = append(top.Subtopologies, subtopology{
			SubtopologyID: fmt.Sprint(i),
			SourceTopics:  []string{"words"},
		})
	}
	for i := range maxPairs/maxTasks + 1 { // the clock stands still, so only the first member causes an assignment
		r := w.beat(&client{id: fmt.Sprint(i)}, top, true)
		full := i == maxPairs/maxTasks
		if full != (r.ErrorCode == kerr.GroupMaxSizeReached.Code) || !full && r.ErrorCode != 0 {
			t.Fatalf("member %d: error %d", i, r.ErrorCode)
		}
	}
}

// Members join, leave and crash, responses are lost and the coordinator fails over. No task is ever
// active twice or twice in one process, and afterwards the group becomes stable and balanced.
func TestTasksAreExclusiveAndConverge(t *testing.T) {
	for seed := range uint64(150) {
		rng := rand.New(rand.NewPCG(seed, 1))
		w := newWorld(t, map[string]int32{"words": 3, "users": 5, "shuffle": 5, "changelog": 5})
		var clients []*client
		step := func(c *client, lost bool) {
			w.beat(c, wordCount(), lost)
			checkExclusive(t, seed, clients)
		}
		for i := range 120 {
			switch n := rng.IntN(20); {
			case n < 2 || len(clients) == 0:
				clients = append(clients, &client{id: fmt.Sprint("m", i), process: fmt.Sprint("p", rng.IntN(3))})
			case n == 2: // it crashes, or leaves
				if c := clients[0]; rng.IntN(2) == 0 && c.epoch > 0 {
					c.epoch = leaveEpoch
					w.beat(c, nil, true)
				}
				clients = clients[1:]
			case n == 3:
				w.failover()
			default:
				step(clients[rng.IntN(len(clients))], rng.IntN(5) == 0)
			}
			w.wait(300 * time.Millisecond)
		}
		for range 20 {
			for _, c := range clients {
				step(c, false)
			}
			w.wait(5 * time.Second)
		}
		checkSettled(t, seed, w, clients)
	}
}

func checkExclusive(t *testing.T, seed uint64, clients []*client) {
	t.Helper()
	seen := map[string]bool{}
	for _, c := range clients {
		for role, set := range c.owns {
			for owned := range set {
				keys := []string{fmt.Sprint(c.process, owned)}
				if role == active {
					keys = append(keys, fmt.Sprint(owned))
				}
				for _, key := range keys {
					if seen[key] {
						t.Fatalf("seed %d: %s is owned twice", seed, key)
					}
					seen[key] = true
				}
			}
		}
	}
}

func checkSettled(t *testing.T, seed uint64, w *world, clients []*client) {
	t.Helper()
	if len(clients) == 0 {
		return
	}
	var loads []int
	actives := 0
	replicas := 0
	processes := map[string]bool{}
	for _, c := range clients {
		loads = append(loads, len(c.owns[active]))
		processes[c.process] = true
		actives = actives + len(c.owns[active])
		replicas = replicas + len(c.owns[standby])
	}
	g := w.describe()
	if g.State != "Stable" || len(g.Members) != len(clients) || actives != 8 ||
		replicas != 5*min(standbys, len(processes)-1) || slices.Max(loads)-slices.Min(loads) > 1 {
		t.Fatalf("seed %d: %s with %d members; active tasks %v and %d standby tasks in %d processes",
			seed, g.State, len(g.Members), loads, replicas, len(processes))
	}
}

func TestAssignorPrefersStateAndOtherRacks(t *testing.T) {
	all := []task{{"0", 0}, {"0", 1}, {"0", 2}, {"0", 3}}
	run := func(previous []*candidate, zones string) (members []*candidate) {
		for i, zone := range zones {
			if zone == '-' {
				continue
			}
			c := &candidate{
				id: fmt.Sprint(i),
				meta: &record.StreamsGroupMemberMetadataValue{
					ProcessID:  fmt.Sprint(i),
					ClientTags: []record.StreamsKeyValue{{Key: "zone", Value: string(zone)}},
				},
			}
			if previous != nil {
				c.had = previous[i].gets
			}
			members = append(members, c)
		}
		assignSticky(members, all, all, 1, []string{"zone"})
		return members
	}
	first := run(nil, "aabb")
	for i, c := range first {
		for replica := range c.gets[standby] {
			if first[i^1].gets[active].has(replica) {
				t.Errorf("task %v has its standby in the same zone", replica)
			}
		}
		if again := run(first, "aabb")[i]; !again.gets.same(c.gets) {
			t.Errorf("member %d changes from %v to %v for no reason", i, c.gets, again.gets)
		}
	}
	for _, c := range run(first, "aab-") {
		for now := range c.gets[active] {
			if !c.had[active].has(now) && !c.had[standby].has(now) {
				t.Errorf("task %v moves to member %s, which has no state of it", now, c.id)
			}
		}
	}
}
