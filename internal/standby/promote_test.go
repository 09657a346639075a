package standby_test

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
	"ottla.dev/ottla/internal/test/suite"
)

func waitsFor(s *standbytest.Site, reason string, topics ...string) {
	s.T.Helper()
	plan, err := s.Promote(standbyop.PromoteRequest{Name: name, Topics: topics, Execute: true})
	must(s.T, err)
	equal(s.T, "done", plan.Done, false)
	mentions(s.T, "waiting", plan.Waiting, reason)
}

func TestSwitchOverWaitsForTheSourceAndLosesNothing(t *testing.T) {
	withPair(t, 3, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		p.A.CreateTopic("other", 1, nil)
		p.A.CreateTopic("busy", 1, nil)
		p.B.Follow(name, p.A)
		begin(p.A, "unrelated", "never ends", "other")

		open := begin(p.A, "t", "a", "orders")
		waitsFor(p.B, "transaction", "orders")
		must(t, open.EndTransaction(p.A.Context(), kgo.TryCommit))

		member := p.A.Client(kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
		must(t, member.PollFetches(p.A.Context()).Err())
		must(t, member.CommitUncommittedOffsets(p.A.Context()))
		waitsFor(p.B, "members at the source: billing", "orders")
		member.Close()

		late := producer(p.A)
		var writing sync.WaitGroup
		var stop atomic.Bool
		writing.Go(func() {
			for !stop.Load() && send(p.A, late, "busy", 0, "x") == nil {
				pass(500 * time.Millisecond)
			}
		})
		waitsFor(p.B, "still gets records or offset commits for busy", "busy", "orders")
		stop.Store(true)
		writing.Wait()

		produce(p.A, "orders", 0, "b")
		commit(p.A, "billing", "orders", 3)
		plan := promoteInTime(p.B, standbyop.PromoteRequest{Topics: []string{"orders"}})
		equal(t, "groups", fmt.Sprint(plan.Groups), "[billing]")
		produce(p.B, "orders", 0, "c")
		equal(t, "records", records(p.B, "orders", 0), "0=a 2=b 3=c")
		equal(t, "offset", committed(p.B, "billing", "orders"), 3)
		equal(t, "a mirror accepts writes", send(p.B, producer(p.B), "other", 0, "x") == nil, false)

		commit(p.B, "billing", "orders", 4)
		p.B.AwaitCheckpoint(name)
		equal(t, "offset after a later checkpoint", committed(p.B, "billing", "orders"), 4)

		produce(p.A, "orders", 0, "too", "late")
		awaitState(p.B, condition.Degraded, "2 offsets of orders since its promotion")
	})
}

// The requests are those of `ottla standby promote`, which stops the writes after the first.
func TestSwitchOverFromADistantSourceTakesFewRoundTrips(t *testing.T) {
	withPair(t, 3, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 3, nil)
		produce(p.A, "orders", 0, "a")
		commit(p.A, "billing", "orders", 1)
		p.B.Follow(name, p.A)
		p.SetDelay(25 * time.Millisecond)
		_, err := p.B.Promote(standbyop.PromoteRequest{Name: name})
		must(t, err)
		produce(p.A, "orders", 0, "b")
		readOnly := standbyop.ReadOnlyRequest{Topics: []string{"orders"}, ReadOnly: true}
		_, err = standbytest.Call[struct{}](p.A, standbyop.SetReadOnly, readOnly)
		must(t, err)

		stopped := time.Now() // the time is fake
		plan, err := p.B.Promote(standbyop.PromoteRequest{Name: name})
		must(t, err)
		equal(t, "waiting", fmt.Sprint(plan.Waiting), "[]")
		plan, err = p.B.Promote(standbyop.PromoteRequest{Name: name, Execute: true})
		must(t, err)
		equal(t, "done", plan.Done, true)
		if took := time.Since(stopped); took > 2300*time.Millisecond {
			t.Errorf("no cluster accepted writes for %v", took)
		}
		equal(t, "records", records(p.B, "orders", 0), "0=a 1=b")
	})
}

func TestSwitchOverOfAThousandPartitions(t *testing.T) {
	suite.Slow(t)
	withPair(t, 3, nil, func(t *testing.T, p *standbytest.Pair) {
		for i := range 10 {
			p.A.CreateTopic(fmt.Sprint("topic", i), 100, nil)
			produce(p.A, fmt.Sprint("topic", i), 99, "a")
		}
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)
		promoteInTime(p.B, standbyop.PromoteRequest{})
		produce(p.B, "topic9", 99, "b")
		equal(t, "records", records(p.B, "topic9", 99), "0=a 1=b")
	})
}

// awaitLastCheckpoint returns after a checkpoint, at least three seconds before the next one is read.
func awaitLastCheckpoint(s *standbytest.Site) {
	s.T.Helper()
	s.AwaitCheckpoint(name) // a creation is followed by two in quick succession
	s.AwaitCheckpoint(name)
	s.AwaitStatus(name, "a recent checkpoint", func(status standbyop.Status) bool {
		return status.Checkpoint.AgeMs < 2000
	})
}

// tearTransaction leaves B with an instant in which "open" is open, and with one half of the later transaction "torn".
func tearTransaction(p *standbytest.Pair) {
	p.A.CreateTopic("debit", 1, nil)
	p.A.CreateTopic("credit", 1, nil)
	p.A.CreateTopic("plain", 1, nil)
	p.B.Follow(name, p.A)
	transact(p.A, "whole", "debit", "credit")
	begin(p.A, "open", "open", "debit", "credit")
	commit(p.A, "_ottla_sql-balances-k3x9a2b7cd", "debit", 1)
	awaitLastCheckpoint(p.B)
	transact(p.A, "later", "debit")
	produce(p.A, "plain", 0, "later")
	commit(p.A, "_ottla_sql-balances-k3x9a2b7cd", "debit", 2)
	pass(500 * time.Millisecond)
	p.Cut(true)
}

func TestFailoverReturnsToTheLastInstant(t *testing.T) {
	withPair(t, 3, nil, func(t *testing.T, p *standbytest.Pair) {
		tearTransaction(p)
		pass(checkpointBlocked)
		plan := promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
		equal(t, "instant", plan.Instant, true)
		for _, topic := range plan.Topics {
			equal(t, "torn "+topic.Name, topic.Torn, false)
			produce(p.B, topic.Name, 0, "new")
		}
		equal(t, "debit", records(p.B, "debit", 0), "0=whole far=new")
		equal(t, "credit", records(p.B, "credit", 0), "0=whole far=new")
		equal(t, "plain", records(p.B, "plain", 0), "far=new")
		equal(t, "offset", committed(p.B, "_ottla_sql-balances-k3x9a2b7cd", "debit"), 1)

		promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
		equal(t, "after a repetition", records(p.B, "debit", 0), "0=whole far=new")
		pass(time.Minute)
		equal(t, "state without the source", p.B.Status(name).State, condition.Idle)
		p.Cut(false)
		mentions(t, "fix", []string{awaitState(p.B, condition.Degraded, "before the failover").Fix}, "failback")
	})
}

func TestCompactionWaitsAtTheLastInstant(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("table", 1, memcluster.Props{"cleanup.policy": "compact"})
		writer := producer(p.A)
		write := func(value string) {
			record := &kgo.Record{Topic: "table", Key: []byte("k"), Value: []byte(value)}
			must(t, writer.ProduceSync(p.A.Context(), record).FirstErr())
		}
		write("at the instant")
		def := p.B.Standby(name, p.A)
		def.TopicConfigs = map[string]string{"segment.ms": "100", "min.cleanable.dirty.ratio": "0"}
		p.B.MustCreate(standbyop.CreateRequest{Standby: def})
		awaitLastCheckpoint(p.B)
		for range 3 {
			write("later")
			pass(300 * time.Millisecond)
		}
		p.Cut(true)
		pass(2 * time.Minute)
		plan := promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
		equal(t, "discarded offsets", plan.Topics[0].BeyondCheckpoint, 3)
		equal(t, "records", records(p.B, "table", 0), "0=at the instant")
	})
}

// checkpointBlocked is a time after which a checkpoint waits for a source that has stopped responding.
const checkpointBlocked = 6 * time.Second

func TestFailoverThatKeepsAllNamesTornTopicsAndViews(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		tearTransaction(p)
		plan := promoteInTime(p.B, standbyop.PromoteRequest{Failover: true, KeepAll: true, ReuseOffsets: true})
		equal(t, "instant", plan.Instant, false)
		mentions(t, "warnings", plan.Warnings, "or lack one: credit, debit", "create them again: balances")
		mentions(t, "warnings", plan.Warnings,
			"may lack their part of one, and the views that use them may be wrong: plain")
		produce(p.B, "plain", 0, "new")
		equal(t, "debit", records(p.B, "debit", 0), "0=whole 3=later")
		equal(t, "plain", records(p.B, "plain", 0), "0=later 1=new")
		equal(t, "offset", committed(p.B, "_ottla_sql-balances-k3x9a2b7cd", "debit"), 1)
	})
}

func TestFailoverFromASourceWithoutInstants(t *testing.T) {
	props := memcluster.Props{
		"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found": "true",
	}
	withPair(t, 1, props, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		transact(p.A, "a", "orders")
		commit(p.A, "billing", "orders", 1)
		_, err := p.A.Admin().CreateACLs(p.A.Context(), kadm.NewACLs().Clusters().
			ResourcePatternType(kadm.ACLPatternLiteral).Allow("User:ANONYMOUS").AllowHosts().
			Operations(kadm.OpDescribe, kadm.OpClusterAction, kadm.OpIdempotentWrite))
		must(t, err)
		def := p.B.Standby(name, p.A)
		def.NoACLs = true
		equal(t, "instant", p.B.MustCreate(standbyop.CreateRequest{Standby: def}).Instant, false)
		awaitLastCheckpoint(p.B)

		produce(p.A, "orders", 0, "b")
		begin(p.A, "open", "open", "orders")
		commit(p.A, "billing", "orders", 3)
		status := p.B.AwaitStatus(name, "a late checkpoint", func(s standbyop.Status) bool { return s.HeldBy != "" })
		mentions(t, "held by", []string{status.HeldBy}, "transaction")
		p.A.Node(1).Kill()
		plan := promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
		equal(t, "torn", plan.Topics[0].Torn, true)
		produce(p.B, "orders", 0, "new")
		equal(t, "records", records(p.B, "orders", 0), "0=a 2=b far=new")
		equal(t, "offset", committed(p.B, "billing", "orders"), 1)
	})
}

func TestFailoverWithACoordinatorThatHasJustStarted(t *testing.T) {
	withPair(t, 3, nil, func(t *testing.T, p *standbytest.Pair) {
		tearTransaction(p)
		p.B.Stop(p.B.Node(1))
		p.B.Start(p.B.Node(1))
		promoteInTime(p.B, standbyop.PromoteRequest{Failover: true, Topics: []string{"credit"}})
		p.B.Node(1).Kill()
		p.B.AwaitPromotion(standbyop.PromoteRequest{Name: name, Failover: true})
		p.B.Start(p.B.Node(1))
		for _, topic := range []string{"debit", "credit"} {
			produce(p.B, topic, 0, "new")
			equal(t, topic, records(p.B, topic, 0), "0=whole far=new")
		}
		equal(t, "offset", committed(p.B, "_ottla_sql-balances-k3x9a2b7cd", "debit"), 1)
	})
}

func TestFailoverBeforeTheFirstCheckpoint(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		produce(p.A, "orders", 0, "a")
		p.B.Follow(name, p.A)
		p.Cut(true)
		plan := promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
		mentions(t, "warnings", plan.Warnings, "the first copy is incomplete")
		produce(p.B, "orders", 0, "new")
		equal(t, "records", records(p.B, "orders", 0), "far=new")
	})
}

func TestFailbackAdoptsWhatIsEqual(t *testing.T) {
	withPair(t, 3, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		produce(p.A, "orders", 0, "a", "b")
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)
		p.Cut(true)
		produce(p.A, "orders", 0, "unreplicated")
		promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
		produce(p.B, "orders", 0, "c")
		p.Cut(false)
		handover := awaitState(p.B, condition.Degraded, "1 offset of orders").Topics[0].Partitions[0].Handover

		back := standbyop.CreateRequest{
			Standby: p.A.Standby(name, p.B),
			Adopt:   map[string][]model.Offset{"orders": {handover.End}},
			Execute: true,
		}
		plan, err := p.A.Create(back)
		must(t, err)
		mentions(t, "problems", plan.Problems, "before it is read-only")
		p.A.SetReadOnly("orders")
		equal(t, "plan", fmt.Sprint(p.A.MustCreate(back).Topics), "[{orders 1 adopt 1 []}]")
		equal(t, "repeated plan", p.A.MustCreate(back).Topics[0].Action, "keep")
		p.A.AwaitCheckpoint(name)
		equal(t, "records", records(p.A, "orders", 0), "0=a 1=b far=c")
		awaitState(p.B, condition.Idle, "")

		// The way back, after which B is the standby again, with the login that it had.
		p.B.SetReadOnly("orders")
		promoteInTime(p.A, standbyop.PromoteRequest{})
		again := standbyop.CreateRequest{Adopt: map[string][]model.Offset{
			"orders": {p.A.Status(name).Topics[0].Partitions[0].Handover.End},
		}}
		again.Standby.Name = name
		p.B.MustCreate(again)
		produce(p.A, "orders", 0, "d")
		p.B.AwaitCheckpoint(name)
		equal(t, "records", records(p.B, "orders", 0), "0=a 1=b far=c far=d")
		awaitState(p.B, condition.Working, "")
	})
}

func TestTruncatedSourceStopsTheCopyUntilAResync(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		produce(p.A, "orders", 0, "a")
		commit(p.A, "billing", "orders", 1)
		source := p.A.Node(1)
		older := source.Disk.CrashClone(nil)
		produce(p.A, "orders", 0, "lost", "lost")
		commit(p.A, "billing", "orders", 3)
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)

		source.Kill()
		source.Disk = older
		p.A.Start(source)
		awaitState(p.B, condition.Failed, "orders-0 has stopped")
		equal(t, "kept", records(p.B, "orders", 0), "0=a 1=lost 2=lost")
		_, err := p.B.Promote(standbyop.PromoteRequest{Name: name})
		equal(t, "a switch-over is rejected", errors.Is(err, kerr.InvalidRequest), true)

		plan, err := p.B.Resync(standbyop.ResyncRequest{Name: name, Execute: true})
		must(t, err)
		equal(t, "end of the discarded offsets", plan.Partitions[0].End, 3)
		equal(t, "the offset is ahead of the records", committed(p.B, "billing", "orders") > 1, false)
		produce(p.A, "orders", 0, "b")
		p.B.AwaitCheckpoint(name)
		equal(t, "records", records(p.B, "orders", 0), "0=a 1=b")
		awaitState(p.B, condition.Working, "")
	})
}
