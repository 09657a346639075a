package controller

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
)

// These invariants hold for any sequence of broker and user actions:
//
//	C1  every result applies to the image that it was computed from
//	C2  a leader is in the ISR and active, and its log directory is online
//	C3  the ISR and the ELR are disjoint subsets of the replicas, without duplicates
//	C4  no fenced or shutting-down broker is in the ISR, unless the last ISR is
//	    retained (no leader, and eligible leader replicas disabled)
//	C5  epochs never decrease; a leader change bumps the leader epoch, and every
//	    change bumps the partition epoch
//	C6  a new leader is "recovering" unless it was in the ISR or ELR, or the old
//	    leader adds it to the ISR in the same request
//	C7  a partition is leaderless only if no replica may lead
//	C8  replaying all records produces the same image
//	C9  a reassignment completes once all adding replicas are in sync or, if it reduces
//	    the replica count, once all remaining replicas are; until then the adding and
//	    removing lists are disjoint subsets of the replicas
func TestWhateverHappensTheInvariantsHold(t *testing.T) {
	t.Run("ELR", func(t *testing.T) {
		rapid.Check(t, func(t *rapid.T) { checkHistory(t, Config{}) })
	})
	t.Run("no ELR", func(t *testing.T) {
		cfg := Config{Features: []feature.Level{{Name: feature.MetadataVersion, Level: feature.MetadataLatest}}}
		rapid.Check(t, func(t *rapid.T) { checkHistory(t, cfg) })
	})
	t.Run("balancing", func(t *testing.T) {
		rapid.Check(t, func(t *rapid.T) { checkHistory(t, Config{Balance: true, BalanceParallel: 2}) })
	})
}

func checkHistory(t *rapid.T, cfg Config) {
	w := newWorld(cfg)
	w.play(t, "activate")
	const (
		brokers = 5
		topics  = 4
	)
	for id := 1; id <= brokers; id++ {
		w.play(t, fmt.Sprintf("register %d rack=r%d dir=%da dir=%db", id, id%2, id, id))
	}
	if rapid.Bool().Draw(t, "at work") { // starting from an empty cluster, few runs would complete a reassignment
		for id := 1; id <= brokers; id++ {
			w.play(t, fmt.Sprintf("beat %d", id))
		}
		w.play(t, "create t0 partitions=3 rf=3")
		w.play(t, "create t1 partitions=3 rf=3 config=min.insync.replicas:2")
	}
	broker := rapid.IntRange(1, brokers)
	topic := rapid.IntRange(0, topics-1)
	partition := func() string {
		return fmt.Sprintf("t%d/%d", topic.Draw(t, "topic"), rapid.IntRange(0, 2).Draw(t, "partition"))
	}
	members := func() string {
		return commas(rapid.SliceOfNDistinct(broker, 1, brokers, rapid.ID[int]).Draw(t, "members"))
	}
	ops := []func() string{
		func() string { return fmt.Sprintf("beat %d", broker.Draw(t, "broker")) },
		func() string { return fmt.Sprintf("beat %d", broker.Draw(t, "broker")) },
		func() string { return fmt.Sprintf("beat %d fence", broker.Draw(t, "broker")) },
		func() string { return fmt.Sprintf("beat %d shutdown", broker.Draw(t, "broker")) },
		func() string {
			id := broker.Draw(t, "broker")
			return fmt.Sprintf("beat %d offline=%d%s", id, id, rapid.SampledFrom([]string{"a", "b"}).Draw(t, "dir"))
		},
		func() string {
			id := broker.Draw(t, "broker")
			previous := int64(-1)
			if b, ok := w.img.Broker(model.NodeID(id)); ok && rapid.Bool().Draw(t, "clean") {
				previous = int64(b.Epoch)
			}
			return fmt.Sprintf("register %d rack=r%d dir=%da dir=%db previous=%d local", id, id%2, id, id, previous)
		},
		func() string { return fmt.Sprintf("unregister %d", broker.Draw(t, "broker")) },
		func() string {
			return fmt.Sprintf("create t%d partitions=%d rf=%d",
				topic.Draw(t, "topic"), rapid.IntRange(1, 3).Draw(t, "partitions"), rapid.IntRange(1, 4).Draw(t, "rf"))
		},
		func() string {
			return fmt.Sprintf(
				"create t%d partitions=3 rf=3 config=min.insync.replicas:2 config=unclean.leader.election.enable:%t",
				topic.Draw(t, "topic"), rapid.Bool().Draw(t, "unclean"))
		},
		func() string { return fmt.Sprintf("delete t%d", topic.Draw(t, "topic")) },
		func() string { return fmt.Sprintf("isr %d %s to=%s", broker.Draw(t, "broker"), partition(), members()) },
		func() string { // sent by the leader, so it is more often valid
			tp := partition()
			leader := 1
			if p := w.partition(tp); p != nil && p.Leader > 0 {
				leader = int(p.Leader)
			}
			return fmt.Sprintf("isr %d %s to=%s recovery=%d",
				leader, tp, members(), rapid.IntRange(0, 1).Draw(t, "recovery"))
		},
		func() string { // all live followers have caught up
			tp := partition()
			p := w.partition(tp)
			if p == nil || p.Leader == noLeader {
				return "tick"
			}
			live := slices.DeleteFunc(slices.Clone(p.Replicas), func(r model.NodeID) bool { return !active(w.img, r) })
			return fmt.Sprintf("isr %d %s to=%s", p.Leader, tp, commas(live))
		},
		func() string {
			return fmt.Sprintf("elect type=%d %s", rapid.IntRange(0, 1).Draw(t, "type"), partition())
		},
		func() string {
			if rapid.IntRange(0, 4).Draw(t, "cancel") == 0 {
				return "reassign " + partition()
			}
			return fmt.Sprintf("reassign %s to=%s", partition(), members())
		},
		func() string {
			task := rapid.SampledFrom([]string{
				"set=ottla.rebalance.task:fill", "set=ottla.rebalance.task:drain", "delete=ottla.rebalance.task",
			}).Draw(t, "task")
			return fmt.Sprintf("config 4:%d %s", broker.Draw(t, "broker"), task)
		},
		func() string { return "sleep 5s" },
		func() string { return "tick" },
		func() string {
			id := broker.Draw(t, "broker")
			return fmt.Sprintf("dirs %d %s to=%d%s", id, partition(), id,
				rapid.SampledFrom([]string{"a", "b"}).Draw(t, "dir"))
		},
		func() string {
			return fmt.Sprintf("config 2:t%d set=min.insync.replicas:%d",
				topic.Draw(t, "topic"), rapid.IntRange(1, 3).Draw(t, "min"))
		},
		func() string {
			return fmt.Sprintf("add t%d count=%d", topic.Draw(t, "topic"), rapid.IntRange(1, 4).Draw(t, "count"))
		},
	}
	for range rapid.IntRange(1, 60).Draw(t, "steps") {
		line := ops[rapid.IntRange(0, len(ops)-1).Draw(t, "op")]()
		before := w.img
		out := w.play(t, line) // checks invariant C1: every result applies to its image
		checkImage(t, before, w.img, line+"\n"+out)
	}
	w.checkReplay(t) // checks invariant C8: replaying all records produces the same image
}

// commas formats a list in script syntax.
func commas[T any](list []T) string {
	return strings.Trim(strings.ReplaceAll(fmt.Sprint(list), " ", ","), "[]")
}

// vouched returns the ISR that a script line proposes, if the line is an AlterPartition from the
// leader.
func vouched(line string, leader model.NodeID) []model.NodeID {
	if !strings.HasPrefix(line, fmt.Sprintf("isr %d ", leader)) {
		return nil
	}
	return nodes(ints(strings.TrimPrefix(strings.Fields(line)[3], "to=")))
}

// partition looks up a partition by its script name, "topic/number".
func (w *world) partition(tp string) *image.Partition {
	name, number, _ := strings.Cut(tp, "/")
	topic, ok := w.img.Topic(name)
	if !ok {
		return nil
	}
	p, _ := topic.Partition(ints(number)[0])
	return p
}

func checkImage(t *rapid.T, before, after *image.Image, what string) {
	elr := after.Feature(feature.EligibleLeaderVersion) > 0
	for topic := range after.Topics() {
		old, _ := before.TopicByID(topic.ID)
		for id, p := range topic.Partitions() {
			fail := func(rule, format string, args ...any) {
				t.Fatalf("%s: %s-%d: %s\n%+v\nafter %s", rule, topic.Name, id, fmt.Sprintf(format, args...), *p, what)
			}
			may := func(r model.NodeID) bool { return active(after, r) && onlineDir(after, p, r) }
			if p.Leader != noLeader && (!slices.Contains(p.ISR, p.Leader) || !may(p.Leader)) {
				fail("C2", "leader %d", p.Leader)
			}
			if !subset(p.ISR, p.Replicas) || !subset(p.ELR, p.Replicas) ||
				hasDuplicates(append(slices.Clone(p.ISR), p.ELR...)) {
				fail("C3", "isr %v elr %v", p.ISR, p.ELR)
			}
			for _, r := range p.ISR {
				if !active(after, r) && (elr || p.Leader != noLeader) {
					fail("C4", "%d is in sync", r)
				}
			}
			if !subset(p.Adding, p.Replicas) || !subset(p.Removing, p.Replicas) ||
				hasDuplicates(append(slices.Clone(p.Adding), p.Removing...)) {
				fail("C9", "adding %v removing %v", p.Adding, p.Removing)
			}
			if p.Leader == noLeader {
				eligible := p.ISR
				if elr && len(eligible) == 0 {
					eligible = p.ELR
				}
				if slices.ContainsFunc(eligible, may) {
					fail("C7", "no leader")
				}
			}
			if old == nil {
				continue
			}
			was, ok := old.Partition(id)
			if !ok {
				continue
			}
			awaited := p.Adding
			if len(p.Adding) < len(p.Removing) {
				awaited = without(p.Replicas, p.Removing...)
			}
			if strings.HasPrefix(what, "isr ") && p.PartitionEpoch != was.PartitionEpoch &&
				len(p.Adding)+len(p.Removing) > 0 &&
				subset(awaited, p.ISR) && len(without(p.ISR, p.Removing...)) > 0 {
				fail("C9", "not ended; was %+v", *was)
			}
			changed := p.Leader != was.Leader
			if p.LeaderEpoch < was.LeaderEpoch || p.PartitionEpoch < was.PartitionEpoch ||
				changed && p.LeaderEpoch == was.LeaderEpoch ||
				!slices.Equal(p.ISR, was.ISR) && p.PartitionEpoch == was.PartitionEpoch {
				fail("C5", "was %+v", *was)
			}
			complete := slices.Concat(was.ISR, was.ELR, vouched(what, was.Leader))
			if changed && p.Leader != noLeader && p.RecoveryState != recovering &&
				!slices.Contains(complete, p.Leader) {
				fail("C6", "was %+v", *was)
			}
		}
	}
}

// Placement is even: the brokers of a rack have equal leader and follower counts, apart from the
// remainder, and no rack has two replicas of a partition while another has none.
func TestPlacementIsEven(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(Config{})
		w.play(t, "activate")
		racks := rapid.IntRange(1, 4).Draw(t, "racks")
		each := rapid.IntRange(1, 4).Draw(t, "brokers per rack")
		rackOf := map[model.NodeID]int{}
		for id := 1; id <= racks*each; id++ {
			rackOf[model.NodeID(id)] = id % racks
			w.play(t, fmt.Sprintf("register %d rack=r%d", id, id%racks))
			w.play(t, fmt.Sprintf("beat %d", id))
		}
		rf := rapid.IntRange(1, racks*each).Draw(t, "rf")
		rounds := rapid.IntRange(1, 5).Draw(t, "rounds")
		w.play(t, fmt.Sprintf("create t partitions=%d rf=%d", racks*each*rounds, rf))
		topic, ok := w.img.Topic("t")
		if !ok {
			t.Fatal("not created")
		}
		leads := map[model.NodeID]int{}
		holds := map[model.NodeID]int{}
		for id, p := range topic.Partitions() {
			leads[p.Leader]++
			inRack := map[int]int{}
			for _, r := range p.Replicas {
				holds[r]++
				inRack[rackOf[r]]++
			}
			if hasDuplicates(p.Replicas) || len(p.Replicas) != rf {
				t.Fatalf("partition %d: %v", id, p.Replicas)
			}
			most := 0
			least := rf
			for k := range racks {
				most = max(most, inRack[k])
				least = min(least, inRack[k])
			}
			if most-least > 1 {
				t.Fatalf("partition %d: racks %v", id, inRack)
			}
		}
		for id := range rackOf {
			if leads[id] != rounds {
				t.Errorf("broker %d leads %d partitions, expected %d: %v", id, leads[id], rounds, leads)
			}
		}
	})
}

func TestSilenceEndsASessionOnlyOnce(t *testing.T) {
	w := newWorld(Config{SessionTimeout: 3 * time.Second})
	w.play(t, "activate")
	w.play(t, "register 1")
	w.play(t, "beat 1")
	if next := w.c.Next(); !next.Equal(w.now.Add(3 * time.Second)) {
		t.Errorf("next tick at %v", next)
	}
	w.now = w.now.Add(3 * time.Second)
	first := w.c.Tick(w.env())
	if len(first) != 1 {
		t.Fatalf("%d decisions", len(first))
	}
	// The result that fences the broker is dropped. Tick must retry the fencing, but not
	// immediately.
	if again := w.c.Tick(w.env()); len(again) != 0 {
		t.Errorf("%d decisions at once", len(again))
	}
	w.now = w.c.Next()
	if again := w.c.Tick(w.env()); len(again) != 1 {
		t.Errorf("%d decisions later", len(again))
	}
	if err := w.commit(first[0]); err != nil {
		t.Fatal(err)
	}
	w.now = w.c.Next()
	if again := w.c.Tick(w.env()); len(again) != 0 || !w.c.Next().IsZero() {
		t.Errorf("%d decisions about a fenced broker, next tick at %v", len(again), w.c.Next())
	}
}

func TestControllerPauseDoesNotFenceBrokersImmediately(t *testing.T) {
	w := newWorld(Config{})
	w.play(t, "activate")
	w.play(t, "register 1")
	w.play(t, "register 2")
	w.play(t, "beat 1")
	w.play(t, "beat 2")
	w.now = w.now.Add(time.Minute) // the process was paused, so no heartbeats arrived
	if r := w.c.Tick(w.env()); len(r) != 0 {
		t.Fatalf("fenced for silence that nobody could break: %v", r[0].Records)
	}
	w.play(t, "beat 1")
	w.now = w.c.Next()
	r := w.c.Tick(w.env())
	if len(r) != 1 || len(r[0].Records) != 1 || r[0].Records[0].(*record.BrokerRegistrationChangeRecord).BrokerID != 2 {
		t.Fatalf("broker 2 stays silent: %v", r)
	}
	// A second pause does not extend the session again.
	w.now = w.now.Add(time.Minute)
	if r := w.c.Tick(w.env()); len(r) != 1 {
		t.Fatalf("%d decisions", len(r))
	}
}

func TestANewControllerGivesEveryBrokerAnotherSession(t *testing.T) {
	w := newWorld(Config{})
	w.play(t, "activate")
	w.play(t, "register 1")
	w.play(t, "beat 1")
	other := newWorld(Config{})
	other.img = w.img
	other.now = w.now.Add(time.Hour)
	other.live = w.live
	other.log = w.log
	other.play(t, "activate")
	if out := other.play(t, "tick"); !strings.Contains(out, "nothing") {
		t.Errorf("fenced at once:\n%s", out)
	}
	if out := other.play(t, "register 1"); !strings.Contains(out, "101") {
		t.Errorf("taken over although it may live:\n%s", out)
	}
	// For a local request, the locked log directories prove that the previous incarnation is dead.
	if out := other.play(t, "register 1 local"); !strings.Contains(out, "NONE") {
		t.Errorf("a node that restarts waits for its own session:\n%s", out)
	}
	if out := other.play(t, "register 1 local dir=1b"); !strings.Contains(out, "101") {
		t.Errorf("another folder proves nothing:\n%s", out)
	}
}
