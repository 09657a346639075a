package sim

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Each fault takes the last records from __transaction_state. It finds the follower stopped, and gets the leader's disk
// from before these records.
var coordinatorLosses = map[string]func(*loss, *vfs.Mem){
	"an operator's election": func(l *loss, _ *vfs.Mem) { l.electUncleanly(false, false) },
	"an automatic election":  func(l *loss, _ *vfs.Mem) { l.electUncleanly(true, false) },
	"an accepted loss": func(l *loss, _ *vfs.Mem) {
		back := 0
		l.acceptLoss(func(batches int) int {
			back++
			return batches - back
		}, false)
	},
	"the last known leader's older disk": func(l *loss, older *vfs.Mem) {
		l.leader.stop()
		l.leader.setDisk(older)
	},
}

func TestRestartedProducerAfterItsCoordinatorHasLostRecords(t *testing.T) {
	props := singleCopy()
	props["transaction.state.log.num.partitions"] = "1"
	props["transaction.state.log.replication.factor"] = "2"
	props["transaction.state.log.min.isr"] = "1"
	props["log.initial.task.delay.ms"] = "1000"
	for name, fault := range coordinatorLosses {
		t.Run(name, func(t *testing.T) {
			runScenario(t, props, func(s *scenario) { s.loseProducerEpochs(fault) })
		})
	}
}

func (s *scenario) loseProducerEpochs(fault func(*loss, *vfs.Mem)) {
	affected := &transactor{w: s.world, c: s.admin, name: "affected"}
	running := &transactor{w: s.world, c: s.admin, name: "running"}
	initialize := func(x *transactor) {
		s.must("a producer epoch", func() string { return x.unless(x.initProducer()) })
	}
	write := func(x *transactor, value string) {
		s.must("a write", func() string { return x.unless(x.write(s.p, []rec{plainRecord(value)})) })
	}
	commit := func(x *transactor, value string) {
		write(x, value)
		s.must("a commit", func() string { return x.unless(x.end(true)) })
		s.watchFor(1100 * time.Millisecond) // for the markers, and for the checkpoint of the durable offset
	}
	initialize(running)
	initialize(affected)
	s.must("all in sync", s.inSync)
	l := &loss{world: s.world, p: part{model.TxnTopic, 0}}
	l.leader = s.host(s.partition(l.p).Replicas[0])
	l.follower = s.host(s.partition(l.p).Replicas[1])
	l.follower.stop()
	s.watchFor(2 * time.Second)

	// A disk from the leader's current incarnation would pass as complete.
	l.leader.stop()
	older := l.leader.disk.CrashClone(nil)
	s.must("the leader", func() string {
		if l.leader.node.Load() == nil && !l.leader.open(startLimit) {
			return "it does not start"
		}
		return l.ledBy(l.leader)
	})
	commit(affected, "first")
	write(affected, "forgotten")
	old := affected.producer
	s.watchFor(1100 * time.Millisecond)
	fault(l, older)
	s.ensureRunning()
	s.must("all in sync after the loss", s.inSync)

	// The need for a new producer ID outlasts the recovery of the partition, and a move of the coordinator.
	commit(running, "undisturbed")
	s.host(s.partition(l.p).Leader).stop()
	s.ensureRunning()
	s.must("all in sync after the move", s.inSync)
	initialize(affected)
	if affected.producer.ID == old.ID {
		s.t.Errorf("the producer gets %v, and the partition has seen %v", affected.producer, old)
	}
	commit(affected, "restarted")
	renewed := affected.producer.ID
	s.host(s.partition(l.p).Leader).stop()
	s.ensureRunning()
	initialize(affected)
	if affected.producer.ID != renewed {
		s.t.Errorf("one loss has replaced the producer ID twice: %d, %d", renewed, affected.producer.ID)
	}

	s.abortHanging(old.ID)
	_, visible := s.readFinal([]part{s.p})
	for value, want := range map[string]bool{
		"first": true, "forgotten": false, "undisturbed": true, "restarted": true,
	} {
		if hasValue(visible[s.p], value) != want {
			s.t.Errorf("read_committed returns %q: %t", value, !want)
		}
	}
}

// Nothing shows that the coordinator's disk has gone back until the other replica returns.
func TestRestartedProducerBeforeAllReplicasAreBack(t *testing.T) {
	props := singleCopy()
	props["transaction.state.log.num.partitions"] = "1"
	props["transaction.state.log.replication.factor"] = "2"
	props["transaction.state.log.min.isr"] = "1"
	runScenario(t, props, func(s *scenario) {
		x := &transactor{w: s.world, c: s.admin, name: "t"}
		initialize := func() int64 {
			s.must("a producer epoch", func() string { return x.unless(x.initProducer()) })
			return x.producer.ID
		}
		old := initialize()
		s.must("all in sync", s.inSync)
		replicas := s.partition(txnStatePart).Replicas
		restart := func() {
			s.host(replicas[1]).stop()
			s.host(replicas[0]).stop()
			s.host(replicas[0]).open(startLimit)
		}
		restart()
		s.ensureRunning()
		s.must("all in sync after the restart", s.inSync)
		if got := initialize(); got != old {
			s.t.Errorf("an ordinary restart has replaced the producer ID %d with %d", old, got)
		}
		restart()
		renewed := initialize()
		if again := initialize(); renewed == old || again != renewed {
			s.t.Errorf("the producer IDs are %d, %d and %d, want one change", old, renewed, again)
		}
	})
}

// Only a follower shows here that __transaction_state has had another history, in which producers may have advanced.
func TestRestartedProducerAfterAFollowerHasGivenUpItsHistory(t *testing.T) {
	runScenario(t, map[string]string{"transaction.state.log.num.partitions": "1"}, func(s *scenario) {
		x := &transactor{w: s.world, c: s.admin, name: "t"}
		initialize := func() int64 {
			s.must("all in sync", s.inSync)
			s.must("a producer epoch", func() string { return x.unless(x.initProducer()) })
			return x.producer.ID
		}
		old := initialize()
		follower := s.host(s.partition(txnStatePart).Replicas[1])
		follower.stop()
		for dir := range strings.SplitSeq(s.props["log.dirs"], ",") {
			if err := storage.MarkOtherHistory(follower.disk, dir); err != nil {
				s.t.Fatal(err)
			}
		}
		s.ensureRunning()
		if initialize() == old {
			s.t.Errorf("the producer keeps the ID %d", old)
		}
	})
}

// abortHanging aborts the transaction that `ottla doctor` must report as hanging.
func (s *scenario) abortHanging(producer int64) {
	cl, err := kgo.NewClient(kgo.SeedBrokers(s.replicas[0].name+":9092"), kgo.Dialer(s.net.Dialer(operatorHost)))
	if err != nil {
		s.t.Fatal(err)
	}
	defer cl.Close()
	s.must("all in sync", s.inSync)
	c := admin.New(cl, admin.Options{})
	found, err := c.FindHanging(context.Background(), []string{s.p.topic}, 0)
	if err != nil || len(found) != 1 || found[0].Producer != producer {
		s.t.Fatalf("hanging transactions: %+v, %v", found, err)
	}
	if _, err := c.AbortHanging(context.Background(), s.p.topic, s.p.p, found[0].Start); err != nil {
		s.t.Fatal(err)
	}
}
