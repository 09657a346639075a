package group

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// tb is the common interface of *testing.T and *rapid.T.
type tb interface {
	Helper()
	Fatalf(string, ...any)
	Errorf(string, ...any)
}

// harness drives a state machine as a Shard would, with a log that accepts every write.
type harness struct {
	t      tb
	cfg    Config
	m      *Machine
	img    *image.Image
	now    time.Time
	rand   *rand.Rand
	log    []entry
	timers map[string]time.Time
	last   coord.Token
	parked map[coord.Token]func(kmsg.Response)
	topics int

	maxRecord int  // see coord.Env
	external  bool // the log contains records that this state machine did not write

	names map[string]string // member id → name in the script
	alias string            // the default group for commands that name none
	out   strings.Builder
}

type entry struct {
	by     model.Producer
	r      coord.Record
	marker bool // a transaction marker; commit is its outcome
	commit bool
}

func newHarness(t tb) *harness {
	w := &harness{
		t:         t,
		img:       image.Empty(),
		maxRecord: 100 << 20,
		now:       time.Unix(1000, 0),
		rand:      rand.New(rand.NewPCG(1, 2)),
		names:     map[string]string{},
		cfg: Config{
			InitialDelay:     3 * time.Second,
			MinSession:       6 * time.Second,
			MaxSession:       30 * time.Minute,
			MaxSize:          3,
			MaxMetadata:      10,
			OffsetsRetention: 7 * 24 * time.Hour,
			OffsetsCheck:     10 * time.Minute,
			ConsumerSize:     4,
			Assignors:        []string{"uniform", "range"},
			Migration:        Migration{Upgrade: true, Downgrade: true},
			RegexRefresh:     10 * time.Minute,
			Settings: func(configs map[string]string) Settings {
				return Settings{
					Session:           45 * time.Second,
					HeartbeatInterval: 5 * time.Second,
					AssignWait:        time.Duration(len(configs["wait"])) * time.Second,
				}
			},
			CanDescribe: func(_ coord.Client, topic string) bool { return !strings.HasPrefix(topic, "hidden") },
		},
	}
	w.load()
	return w
}

// load simulates a failover: parked requests and timers are dropped, and the log is replayed.
func (w *harness) load() {
	w.m = w.replayed()
	w.timers = map[string]time.Time{}
	w.parked = map[coord.Token]func(kmsg.Response){}
	w.take(w.m.Loaded(w.env()), nil)
}

func (w *harness) replayed() *Machine {
	m := New(w.cfg)
	for i, e := range w.log {
		if e.marker {
			m.EndTxn(e.by, e.commit)
		} else {
			m.Replay(model.Offset(i), 0, e.by, e.r)
		}
	}
	return m
}

// compacted replays the log after compacting it up to index to and removing the tombstones there.
func (w *harness) compacted(to int) *Machine {
	ended := make(map[int64]bool) // by producer: the outcome of the next marker in the log
	aborted := make(map[int]bool)
	for i := len(w.log) - 1; i >= 0; i-- {
		switch e := w.log[i]; {
		case e.marker:
			ended[e.by.ID] = e.commit
		case e.by.ID >= 0:
			commit, ok := ended[e.by.ID]
			if !ok {
				to = min(to, i) // compaction stops at the first open transaction
			}
			aborted[i] = !commit
		}
	}
	newest := make(map[string]int)
	for i, e := range w.log[:to] {
		if !e.marker && !aborted[i] {
			newest[string(e.r.Key)] = i
		}
	}
	m := New(w.cfg)
	for i, e := range w.log {
		switch {
		case e.marker:
			m.EndTxn(e.by, e.commit)
		case i >= to || newest[string(e.r.Key)] == i && !aborted[i] && e.r.Value != nil:
			m.Replay(model.Offset(i), 0, e.by, e.r)
		}
	}
	return m
}

func (w *harness) env() coord.Env {
	return coord.Env{Now: w.now, Image: w.img, Rand: w.rand, MaxBatch: w.maxRecord, MaxBytes: w.maxRecord}
}

func (w *harness) take(r coord.Result, done func(kmsg.Response)) {
	if r.Response != nil && done != nil {
		done(r.Response)
	}
	for _, wake := range r.Wake {
		if done := w.parked[wake.Token]; done != nil {
			delete(w.parked, wake.Token)
			done(wake.Response)
		}
	}
	by := model.NoProducer
	if r.Txn {
		by = r.By
	}
	for _, rec := range r.Records {
		w.append(entry{by: by, r: rec})
		fmt.Fprintf(&w.out, "  %s\n", w.named(show(rec)))
	}
	for _, t := range r.Timers {
		delete(w.timers, t.Key)
		if !t.At.IsZero() {
			w.timers[t.Key] = t.At
		}
	}
}

func (w *harness) append(e entry) {
	w.log = append(w.log, e)
	w.m.Replay(model.Offset(len(w.log)-1), 0, e.by, e.r)
}

func (w *harness) do(req kmsg.Request, version int16, done func(kmsg.Response)) {
	req.SetVersion(version)
	w.last++
	t := w.last
	r := w.m.Handle(w.env(), t, req, coord.Client{ID: "cl", Host: "/h"})
	if r.Response == nil {
		w.parked[t] = done
	}
	w.take(r, done)
}

// advance moves the clock forward and fires the timers that become due.
func (w *harness) advance(d time.Duration) {
	end := w.now.Add(d)
	for {
		key := ""
		for _, k := range slices.Sorted(maps.Keys(w.timers)) {
			if !w.timers[k].After(end) && (key == "" || w.timers[k].Before(w.timers[key])) {
				key = k
			}
		}
		if key == "" {
			w.now = end
			return
		}
		w.now = later(w.now, w.timers[key])
		delete(w.timers, key)
		w.take(w.m.Timeout(w.env(), key), nil)
	}
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// change applies metadata records and notifies the state machine.
func (w *harness) change(recs ...record.Metadata) {
	img, delta, err := w.img.Apply(w.img.Offset()+1, 1, recs)
	if err != nil {
		w.t.Fatalf("%v", err)
	}
	w.img = img
	w.take(w.m.Changed(w.env(), delta), nil)
}

func (w *harness) create(name string, partitions int) []record.Metadata {
	w.topics++
	t := record.NewTopicRecord()
	t.Name = name
	t.TopicID = model.UUID{14: byte(w.topics >> 8), 15: byte(w.topics)}
	recs := []record.Metadata{t}
	for p := range partitions {
		r := record.NewPartitionRecord()
		r.TopicID = t.TopicID
		r.PartitionID = int32(p)
		recs = append(recs, r)
	}
	return recs
}

// check verifies INV-COORD-1: replaying the log reproduces the hard state.
func (w *harness) check() {
	w.t.Helper()
	again := w.replayed()
	if live, log := hard(w.m), hard(again); !reflect.DeepEqual(live, log) {
		w.t.Errorf("the machine has\n%s\nits log gives\n%s", strings.Join(live, "\n"), strings.Join(log, "\n"))
	}
	w.checkCompacted()
	for id, g := range w.m.groups {
		if g.classic.state != empty && g.classic.state != stable || again.groups[id] == nil {
			continue
		}
		if live, log := membership(g), membership(again.groups[id]); live != log {
			w.t.Errorf("the machine has\n%s\nits log gives\n%s", live, log)
		}
	}
	for id, g := range w.m.groups {
		w.checkSessions(id, g)
	}
}

// checkCompacted is like check, after compacting the whole log and after compacting half of it.
func (w *harness) checkCompacted() {
	w.t.Helper()
	if w.external { // the state machine writes no tombstones for records that it does not know
		return
	}
	for _, to := range []int{len(w.log), len(w.log) / 2} {
		if live, log := kept(w.m), kept(w.compacted(to)); !slices.Equal(live, log) {
			w.t.Errorf("the machine has\n%s\nits log, compacted to %d of %d, gives\n%s",
				strings.Join(live, "\n"), to, len(w.log), strings.Join(log, "\n"))
		}
	}
}

// checkSessions verifies that every member's session can expire: its timer must match its deadline
// and fire no later than the session's end.
func (w *harness) checkSessions(group string, g *group) {
	w.t.Helper()
	deadlines := make(map[string]deadline)
	for id, m := range g.classic.members {
		deadlines[id] = m.deadline
	}
	if g.consumer != nil {
		deadlines = make(map[string]deadline)
		for id, m := range g.consumer.members {
			deadlines[id] = m.deadline
		}
	}
	for id, l := range deadlines {
		at, ok := w.timers[sessionTimer(group, id)]
		if !ok || !l.fires.IsZero() && !at.Equal(l.fires) || !l.ends.IsZero() && at.After(l.ends) {
			w.t.Errorf("%s of %s: the session ends at %v, is to ring at %v, its timer is set for %v (%v)",
				id, group, l.ends, l.fires, at, ok)
		}
	}
}

// hard lists the state that must survive a failover. For a rebalancing group, that is only its
// offsets.
func hard(m *Machine) (out []string) {
	for _, id := range slices.Sorted(maps.Keys(m.groups)) {
		g := m.groups[id]
		out = append(out, fmt.Sprintf("%s offsets=%v pending=%v", id, g.offsets.topics, g.offsets.pending))
		out = append(out, hardConsumer(g.consumer)...)
	}
	return out
}

// kept is like hard, but omits groups without any state. A simple group disappears once compaction
// has removed its offsets.
func kept(m *Machine) []string {
	return slices.DeleteFunc(hard(m), func(line string) bool {
		return strings.HasSuffix(line, " offsets=map[] pending=map[]")
	})
}

// membership describes the membership of a group that is not in a rebalance.
func membership(g *group) string {
	c := &g.classic
	var b strings.Builder
	fmt.Fprintf(&b, "%s %s type=%q gen=%d protocol=%q leader=%q",
		g.id, c.state, c.protocolType, c.generation, c.protocol, c.leader)
	for _, id := range slices.Sorted(maps.Keys(c.members)) {
		m := c.members[id]
		fmt.Fprintf(&b, " %s(%v %v %v %s %s %q %q)", id, text(m.instance), m.session, m.rebalance, m.clientID,
			m.clientHost, m.metadata(c.protocol), m.assignment)
	}
	return b.String()
}

// named replaces the member IDs in s with their script names.
func (w *harness) named(s string) string {
	for id, name := range w.names {
		s = strings.ReplaceAll(s, id, name)
	}
	return s
}

func text(s *string) string {
	if s == nil {
		return "-"
	}
	return *s
}

// show formats a record as text.
func show(r coord.Record) string {
	if r.Key[1] > 2 {
		return showConsumer(r)
	}
	if r.Key[1] == 2 {
		var k kmsg.GroupMetadataKey
		_ = k.ReadFrom(r.Key)
		if r.Value == nil {
			return "group " + k.Group + " gone"
		}
		var v kmsg.GroupMetadataValue
		_ = v.ReadFrom(r.Value)
		s := fmt.Sprintf("group %s v%d type=%q gen=%d protocol=%s leader=%s",
			k.Group, v.Version, v.ProtocolType, v.Generation, text(v.Protocol), text(v.Leader))
		for _, m := range v.Members {
			s += fmt.Sprintf(" %s=%q", m.MemberID, m.Assignment)
			if m.InstanceID != nil {
				s += "(" + *m.InstanceID + ")"
			}
		}
		return s
	}
	var k kmsg.OffsetCommitKey
	_ = k.ReadFrom(r.Key)
	if r.Value == nil {
		return fmt.Sprintf("offset %s %s-%d gone", k.Group, k.Topic, k.Partition)
	}
	var v kmsg.OffsetCommitValue
	_ = v.ReadFrom(r.Value)
	s := fmt.Sprintf("offset %s %s-%d v%d = %d", k.Group, k.Topic, k.Partition, v.Version, v.Offset)
	if v.Version >= 3 && v.LeaderEpoch >= 0 {
		s += " epoch=" + strconv.Itoa(int(v.LeaderEpoch))
	}
	if v.Metadata != "" {
		s += fmt.Sprintf(" metadata=%q", v.Metadata)
	}
	if v.Version == 1 {
		s += fmt.Sprintf(" expires=%d", v.ExpireTimestamp)
	}
	return s
}

func code(c int16) string {
	if err := kerr.TypedErrorForCode(c); err != nil {
		return err.Message
	}
	return "ok"
}
