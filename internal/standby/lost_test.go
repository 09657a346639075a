package standby_test

import (
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
	"ottla.dev/ottla/internal/test/wait"
)

// A fragileCopy is the compacted topic orders after a switch-over to B, where only the leader has its last record.
type fragileCopy struct {
	*standbytest.Pair
	// complete leads, and short is stopped.
	complete, short *memcluster.Node
}

func withFragileCopy(t *testing.T, test func(*testing.T, fragileCopy)) {
	props := memcluster.Props{
		"min.insync.replicas":                      "1",
		"transaction.state.log.replication.factor": "3",
		"auto.leader.rebalance.enable":             "false",
		"log.cleaner.backoff.ms":                   "500",
		"log.initial.task.delay.ms":                "0",
	}
	withPair(t, 3, props, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, memcluster.Props{"cleanup.policy": "compact"})
		def := p.B.Standby(name, p.A)
		def.ReplicationFactor = 2
		def.TopicConfigs = memcluster.Props{"segment.ms": "1000", "min.cleanable.dirty.ratio": "0.01"}
		p.B.MustCreate(standbyop.CreateRequest{Standby: def})
		writeKey(p.A, "first")
		p.B.AwaitCheckpoint(name)
		c := fragileCopy{Pair: p, complete: p.B.Leader("orders", 0)}
		for _, id := range c.complete.ISR("orders", 0) {
			if int32(id) != c.complete.ID {
				c.short = p.B.Node(int32(id))
			}
		}
		p.B.Stop(c.short)
		writeKey(p.A, "last")
		p.B.AwaitCheckpoint(name)
		p.A.SetReadOnly("orders")
		p.B.AwaitPromotion(standbyop.PromoteRequest{Name: name})
		test(t, c)
	})
}

// writeKey writes a record whose value is its key.
func writeKey(s *standbytest.Site, key string) {
	record := &kgo.Record{Topic: "orders", Key: []byte(key), Value: []byte(key)}
	must(s.T, producer(s).ProduceSync(s.Context(), record).FirstErr())
}

func (c fragileCopy) electUncleanly() {
	c.complete.Kill()
	c.B.Start(c.short)
	elector := c.B.Admin()
	wait.Until(c.B.T, "an unclean election", func() bool {
		_, _ = elector.ElectLeaders(c.B.Context(), kadm.ElectLiveReplica, kadm.TopicsSet{"orders": {0: {}}})
		return c.short.LeaderOf("orders", 0) == model.NodeID(c.short.ID)
	})
}

// moveLead starts a stopped replica, and makes it the leader in a clean election.
func (c fragileCopy) moveLead(from, to *memcluster.Node) {
	c.B.Start(to)
	wait.Until(c.B.T, "both replicas in the ISR", func() bool { return len(from.ISR("orders", 0)) == 2 })
	c.B.Stop(from)
	c.B.Start(from)
}

// compactAfter writes some keys to B, and lets it compact them until it has the wanted records.
func (c fragileCopy) compactAfter(keys []string, want string) {
	for _, key := range keys {
		writeKey(c.B, key)
		pass(3 * time.Second)
	}
	wait.Until(c.B.T, "compaction", func() bool { return records(c.B, "orders", 0) == want })
}

// failBack makes A the standby, and calls disturb before one of the steps.
func (c fragileCopy) failBack(before standbyctl.Step, disturb func()) (saved int, _ error) {
	pair := standbyctl.Pair{Name: name, Standby: control(c.B), Source: control(c.A), Wait: time.Minute}
	pair.DefaultReverse = c.A.Standby(name, c.B).Client
	pair.Observe = func(progress standbyctl.Progress) {
		if progress.Step == before {
			disturb()
		}
	}
	var saver savedRecords
	_, err := pair.Failback(c.B.Context(), standbyctl.FailbackRequest{NoSwitch: true, Saver: &saver, Execute: true})
	return saver.count, err
}

func TestFailbackSavesTheCopiedRecordsThatThePromotedClusterHasLost(t *testing.T) {
	for what, afterwards := range map[string]func(fragileCopy){
		"the elected replica leads":                func(c fragileCopy) { c.B.Start(c.complete) },
		"another one leads before the first write": func(c fragileCopy) { c.moveLead(c.short, c.complete) },
		"another one has copied the compacted log": func(c fragileCopy) {
			c.compactAfter([]string{"a", "a", "b"}, "0=first 3=a 4=b")
			c.moveLead(c.short, c.complete)
		},
	} {
		t.Run(what, func(t *testing.T) {
			withFragileCopy(t, func(t *testing.T, c fragileCopy) {
				c.electUncleanly()
				afterwards(c)
				saved, err := c.failBack(standbyctl.Adopt, func() {})
				must(t, err)
				equal(t, "saved records", saved, 1)
				equal(t, "records", records(c.A, "orders", 0), records(c.B, "orders", 0))
			})
		})
	}
}

// The failback has read the handover before the election, so it sees no loss there.
func TestFailbackFindsAnUnrecordedLossInTheLeaderEpochs(t *testing.T) {
	withFragileCopy(t, func(t *testing.T, c fragileCopy) {
		saved, err := c.failBack(standbyctl.StopWrites, func() {
			c.electUncleanly()
			c.B.Start(c.complete)
		})
		must(t, err)
		equal(t, "saved records", saved, 1)
		equal(t, "records", records(c.A, "orders", 0), "0=first")
	})
}

func TestAdoptedCopyStopsIfThePromotedClusterLosesRecordsAfterTheComparison(t *testing.T) {
	withFragileCopy(t, func(t *testing.T, c fragileCopy) {
		_, err := c.failBack(standbyctl.Adopt, func() {
			c.electUncleanly()
			c.B.Start(c.complete)
		})
		if err == nil {
			t.Fatal("the failback has succeeded")
		}
		mentions(t, "error", []string{err.Error()}, "lost offsets 1 to 1")
		equal(t, "records", records(c.A, "orders", 0), "0=first 1=last")

		_, err = c.A.Resync(standbyop.ResyncRequest{Name: name, Execute: true})
		must(t, err)
		awaitState(c.A, condition.Working, "")
		equal(t, "records after a resync", records(c.A, "orders", 0), "0=first")
	})
}

func TestFailbackGoesOnIfAnEarlierRunRewindsTheLogsThatItReads(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		loseAfterCommits(p, standbyop.PromoteRequest{Failover: true, ReuseOffsets: true})
		c := fragileCopy{Pair: p}
		savedEarlier := 0
		_, err := c.failBack(standbyctl.Compare, sync.OnceFunc(func() {
			var err error
			savedEarlier, err = c.failBack(standbyctl.Save, func() {})
			must(t, err)
		}))
		must(t, err)
		equal(t, "the earlier run has saved records", savedEarlier > 0, true)
		equal(t, "records", records(p.A, "orders", 0), records(p.B, "orders", 0))
	})
}

func TestCleanElectionAndCompactionAfterTheComparisonAreNoLoss(t *testing.T) {
	withFragileCopy(t, func(t *testing.T, c fragileCopy) {
		saved, err := c.failBack(standbyctl.Adopt, func() {
			c.moveLead(c.complete, c.short)
			c.compactAfter([]string{"last", "a"}, "0=first 2=last 3=a")
		})
		must(t, err)
		equal(t, "saved records", saved, 0)
		equal(t, "the log was rewound", len(c.A.Leader("orders", 0).Logged("rewound the log")) > 0, false)
		mentions(t, "records", []string{records(c.A, "orders", 0)}, "0=first", "2=last 3=a")
	})
}
