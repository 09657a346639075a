package standby_test

import (
	"cmp"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/standbyctl"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
	"ottla.dev/ottla/internal/test/wait"
)

// adoptOrders makes A the standby of B, which has taken over the topic orders in a failover.
func adoptOrders(p *standbytest.Pair) { adopt(p, "orders") }

func TestProducersAfterAFailoverGetNoIDOfTheSource(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		newID := func(s *standbytest.Site) int64 {
			id, _, err := producer(s).ProducerID(s.Context())
			must(t, err)
			return id
		}
		p.A.CreateTopic("orders", 1, nil)
		p.B.Follow(name, p.A)
		newID(p.B) // its broker now has a block of IDs
		promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
		equal(t, "the ID is beyond the source's", newID(p.B) > p.A.Running().Image().NextProducerID()+1<<30, true)
	})
}

func TestFailbackOfAnOpenTransactionWhoseRecordsWereCompacted(t *testing.T) {
	props := memcluster.Props{"log.roll.ms": "1000", "log.cleaner.backoff.ms": "1000"}
	withPair(t, 1, props, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, memcluster.Props{"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"})
		write := func(s *standbytest.Site, client *kgo.Client, value string) {
			must(t, client.ProduceSync(s.Context(), &kgo.Record{
				Topic: "orders",
				Key:   []byte(value),
				Value: []byte(value),
			}).FirstErr())
		}
		open := producer(p.A, kgo.TransactionalID("open"), kgo.TransactionTimeout(10*time.Minute))
		must(t, open.BeginTransaction())
		write(p.A, open, "open")
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)
		promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
		must(t, open.EndTransaction(p.A.Context(), kgo.TryAbort))
		for _, value := range []string{"a", "b"} {
			write(p.B, producer(p.B), value)
			pass(20 * time.Second)
		}
		adoptOrders(p)
		p.A.AwaitCheckpoint(name)
		equal(t, "records", records(p.A, "orders", 0), "far=a far=b")
	})
}

// loseAfterCommits leaves A with offsets that B, which has taken over, lacks: "known" has an earlier one there, and
// "new" has none.
func loseAfterCommits(p *standbytest.Pair, failover standbyop.PromoteRequest) {
	p.A.CreateTopic("orders", 1, nil)
	produce(p.A, "orders", 0, "a", "b")
	commit(p.A, "known", "orders", 1)
	p.B.Follow(name, p.A)
	p.B.AwaitCheckpoint(name)
	promoteInTime(p.B, failover)
	produce(p.A, "orders", 0, "unreplicated")
	commit(p.A, "known", "orders", 3)
	commit(p.A, "new", "orders", 3)
}

func TestAdoptionDiscardsTheOffsetsOfTheDiscardedHistory(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		loseAfterCommits(p, standbyop.PromoteRequest{Failover: true})
		adoptOrders(p)
		equal(t, "the offset is ahead of the records", committed(p.A, "known", "orders") > 2, false)
		p.A.AwaitCheckpoint(name)
		equal(t, "known", committed(p.A, "known", "orders"), 1)
		equal(t, "new", committed(p.A, "new", "orders"), -1)
	})
}

// adoptWithMembers makes A the standby while both groups of loseAfterCommits have a member there.
func adoptWithMembers(p *standbytest.Pair) map[string]*kgo.Client {
	// Without a gap, their offsets are beyond records that they have not read.
	loseAfterCommits(p, standbyop.PromoteRequest{Failover: true, ReuseOffsets: true})
	produce(p.B, "orders", 0, "unread", "unread")
	members := map[string]*kgo.Client{}
	for _, group := range []string{"known", "new"} {
		members[group] = p.A.Client(kgo.ConsumerGroup(group), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
	}
	pass(5 * time.Second)
	adoptOrders(p)
	return members
}

func TestSwitchBackWaitsForTheMembersOfTheFormerSource(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		members := adoptWithMembers(p)
		plan, err := p.A.Promote(standbyop.PromoteRequest{Name: name})
		must(t, err)
		mentions(t, "waiting before a checkpoint", plan.Waiting, "members in the standby: known, new")
		p.A.AwaitCheckpoint(name)

		// A group that starts later has never seen the discarded records.
		commit(p.A, "local", "orders", 1)
		p.A.Client(kgo.ConsumerGroup("local"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
		members["known"].Close()
		waitsFor(p.A, "members in the standby: new")

		// The member commits the position that it had reached before the adoption.
		must(t, members["new"].CommitRecords(t.Context(), &kgo.Record{Topic: "orders", Offset: 3}))
		members["new"].Close()
		promoteInTime(p.A, standbyop.PromoteRequest{})
		equal(t, "known", committed(p.A, "known", "orders"), 1)
		equal(t, "new", committed(p.A, "new", "orders"), -1)
		equal(t, "local", committed(p.A, "local", "orders"), 1)
	})
}

func TestFailoverToTheFormerSourceNamesTheGroupsThatKeepTheirOffsets(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		members := adoptWithMembers(p)
		p.A.AwaitCheckpoint(name)
		p.Cut(true)
		req := standbyop.PromoteRequest{Name: name, Failover: true}
		plan, err := p.A.Promote(req)
		must(t, err)
		mentions(t, "the plan", plan.Warnings, "can skip or repeat records: known, new;")

		members["known"].Close()
		mentions(t, "the result", promoteInTime(p.A, req).Warnings, "can skip or repeat records: new;")
		equal(t, "known", committed(p.A, "known", "orders"), 1)
	})
}

func TestSwitchBackDiscardsTheFirstCommitOfAMemberOfTheFormerSource(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("other", 1, nil)
		loseAfterCommits(p, standbyop.PromoteRequest{Failover: true, ReuseOffsets: true, Topics: []string{"orders"}})
		produce(p.B, "orders", 0, "unread", "unread")
		member := p.A.Client(kgo.ConsumerGroup("slow"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
		p.A.Client(kgo.ConsumerGroup("unrelated"), kgo.ConsumeTopics("other"))
		pass(5 * time.Second)
		adopt(p, "orders", "orders")
		p.A.AwaitCheckpoint(name)

		must(t, member.CommitRecords(t.Context(), &kgo.Record{Topic: "orders", Offset: 2}))
		waitsFor(p.A, "members in the standby: slow")
		member.Close()
		promoteInTime(p.A, standbyop.PromoteRequest{})
		equal(t, "slow", committed(p.A, "slow", "orders"), -1)
	})
}

func TestAGroupThatRebalancesWithoutOffsetsIsClaimedLater(t *testing.T) {
	props := memcluster.Props{"group.initial.rebalance.delay.ms": "30000"}
	withPair(t, 1, props, func(t *testing.T, p *standbytest.Pair) {
		loseAfterCommits(p, standbyop.PromoteRequest{Failover: true, ReuseOffsets: true})
		member := p.A.Client(kgo.ConsumerGroup("slow"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
		pass(5 * time.Second)
		adopt(p, "orders", "orders")
		p.A.AwaitCheckpoint(name)
		waitsFor(p.A, "show no topics while they rebalance: slow")
		pass(time.Minute)
		p.A.AwaitCheckpoint(name)

		must(t, member.CommitRecords(t.Context(), &kgo.Record{Topic: "orders", Offset: 2}))
		member.Close()
		promoteInTime(p.A, standbyop.PromoteRequest{})
		equal(t, "slow", committed(p.A, "slow", "orders"), -1)
	})
}

// adopt makes A the standby of some topics of B, and adopts one that B has promoted.
func adopt(p *standbytest.Pair, topic string, selected ...string) {
	topics := p.B.Status(name).Topics
	i := slices.IndexFunc(topics, func(t standbyop.TopicStatus) bool { return t.Name == topic })
	def := p.A.Standby(name, p.B)
	def.Topics.Include = selected
	p.A.SetReadOnly(topic)
	p.A.MustCreate(standbyop.CreateRequest{
		Standby: def,
		Adopt:   map[string][]model.Offset{topic: {topics[i].Partitions[0].Handover.End}},
	})
}

func TestGroupThatStartsOnAnAdoptedTopicKeepsItsOffsets(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("other", 1, nil)
		loseAfterCommits(p, standbyop.PromoteRequest{Failover: true})
		adopt(p, "orders", "orders")
		p.Cut(true)
		pass(5 * time.Second)
		equal(t, "there is a checkpoint", p.A.Status(name).Checkpoint != nil, false)
		commit(p.A, "early", "orders", 1)
		p.Cut(false)
		p.A.AwaitCheckpoint(name)
		equal(t, "after the first checkpoint", committed(p.A, "early", "orders"), 1)

		// Another adoption discards the checkpoint, which is how a new coordinator knows of the claim.
		p.A.Stop(p.A.Node(1))
		p.A.Start(p.A.Node(1))
		p.A.AwaitCheckpoint(name)
		commit(p.A, "late", "orders", 1)
		adopt(p, "other", "orders", "other")
		p.A.AwaitCheckpoint(name)
		equal(t, "after another adoption", committed(p.A, "late", "orders"), 1)
		equal(t, "a group of the discarded history", committed(p.A, "new", "orders"), -1)
	})
}

func TestFailoverBeforeTheFirstCheckpointOfAnAdoptionNamesTheGroups(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		members := adoptWithMembers(p)
		p.Cut(true)
		members["new"].Close()
		plan := promoteInTime(p.A, standbyop.PromoteRequest{Failover: true})
		mentions(t, "warnings", plan.Warnings, "no checkpoint since", "became the standby: known, new;")
	})
}

func TestFailoverAbortsATransactionWithoutLosingWhatItHadReplaced(t *testing.T) {
	props := memcluster.Props{"log.roll.ms": "100", "log.cleaner.backoff.ms": "500", "log.initial.task.delay.ms": "0"}
	withPair(t, 1, props, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, memcluster.Props{"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"})
		write := func(client *kgo.Client, value string) {
			record := &kgo.Record{Topic: "orders", Key: []byte("key"), Value: []byte(value)}
			must(t, client.ProduceSync(p.A.Context(), record).FirstErr())
		}
		write(producer(p.A), "old")
		open := producer(p.A, kgo.TransactionalID("open"), kgo.TransactionTimeout(10*time.Minute))
		must(t, open.BeginTransaction())
		write(open, "new")
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)
		p.B.AwaitCheckpoint(name) // the next one is now some seconds away
		must(t, open.EndTransaction(p.A.Context(), kgo.TryCommit))
		pass(500 * time.Millisecond)
		p.Cut(true)
		pass(time.Minute)
		equal(t, "instant", promoteInTime(p.B, standbyop.PromoteRequest{Failover: true}).Instant, true)
		equal(t, "records", records(p.B, "orders", 0), "0=old")
	})
}

type noSaver struct{}

func (noSaver) Add(*kgo.Record) error { return nil }
func (noSaver) Commit() error         { return nil }

// failBack makes A the standby of B, and waits until it has caught up.
func failBack(p *standbytest.Pair) error {
	patient := kgo.RequestTimeoutOverhead(2 * standbyctl.WorkTime)
	pair := standbyctl.Pair{
		Name:    name,
		Standby: standbyctl.New(p.B.Client(patient), admin.Options{}),
		Source:  standbyctl.New(p.A.Client(patient), admin.Options{}),
		Reverse: p.A.Standby(name, p.B).Client,
		Wait:    time.Minute,
	}
	req := standbyctl.FailbackRequest{NoSwitch: true, Saver: noSaver{}, Execute: true}
	_, err := pair.Failback(p.A.Context(), req)
	return err
}

func TestFailbackOutlastsTransientErrors(t *testing.T) {
	for what, disturb := range map[string]func(*standbytest.Pair){
		"a leader keeps changing": func(p *standbytest.Pair) { moveLeader(p.A, "orders") },
		"a broker does not respond for a while": func(p *standbytest.Pair) {
			p.A.Net.Cut("a1", "a2", true)
			time.AfterFunc(7*time.Second, func() { p.A.Net.Cut("a1", "a2", false) })
		},
	} {
		t.Run(what, func(t *testing.T) {
			withPair(t, 3, nil, func(t *testing.T, p *standbytest.Pair) {
				p.A.CreateTopic("orders", 3, nil)
				produce(p.A, "orders", 0, "old")
				p.B.Follow(name, p.A)
				p.B.AwaitCheckpoint(name)
				promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
				produce(p.B, "orders", 0, "new")
				disturb(p)
				must(t, failBack(p))
				equal(t, "records", records(p.A, "orders", 0), "0=old far=new")
			})
		})
	}
}

// moveLeader changes the leader of a topic's first partition again and again, for some seconds after it has returned.
func moveLeader(s *standbytest.Site, topic string) {
	client := s.Admin()
	var moving sync.WaitGroup
	s.T.Cleanup(moving.Wait)
	moving.Go(func() {
		for i := range int32(100) {
			var order kadm.AlterPartitionAssignmentsReq
			order.Assign(topic, 0, []int32{1 + i%2, 2 - i%2, 3})
			_, assignErr := client.AlterPartitionAssignments(s.Context(), order)
			_, electErr := client.ElectLeaders(s.Context(), kadm.ElectPreferredReplica, kadm.TopicsSet{topic: {0: {}}})
			if err := cmp.Or(assignErr, electErr); err != nil {
				s.T.Errorf("moving the leader: %v", err)
			}
			pass(30 * time.Millisecond)
		}
	})
}

func TestFailbackHidesAnUploadedRecordThatTheFailoverHasAborted(t *testing.T) {
	props := memcluster.Props{
		"log.roll.ms":                         "1000",
		"log.initial.task.delay.ms":           "0",
		"log.retention.check.interval.ms":     "1000",
		"ottla.tier.url":                      "s3://bucket",
		"remote.log.storage.system.enable":    "true",
		"remote.log.manager.task.interval.ms": "1000",
	}
	withPair(t, 1, props, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, memcluster.Props{"remote.storage.enable": "true", "local.retention.ms": "20000"})
		open := begin(p.A, "open", "open", "orders")
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)
		promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
		must(t, open.EndTransaction(p.A.Context(), kgo.TryCommit))
		pass(2 * time.Second)
		produce(p.A, "orders", 0, "unreplicated")
		pass(3 * time.Second)
		must(t, failBack(p))
		produce(p.B, "orders", 0, "new")
		pass(time.Minute)
		equal(t, "records", records(p.A, "orders", 0), "far=new")
	})
}

func TestFailbackKeepsALogWhoseLastRecordsTheStandbyHasCompacted(t *testing.T) {
	props := memcluster.Props{"log.roll.ms": "1000", "log.cleaner.backoff.ms": "500", "log.initial.task.delay.ms": "0"}
	withPair(t, 1, props, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, memcluster.Props{"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"})
		write := func(s *standbytest.Site, keys ...string) {
			for _, key := range keys {
				record := &kgo.Record{Topic: "orders", Key: []byte(key), Value: []byte(key)}
				must(t, producer(s).ProduceSync(s.Context(), record).FirstErr())
				pass(3 * time.Second)
			}
		}
		write(p.A, "constant")
		p.A.Stop(p.A.Node(1)) // for another leader epoch
		p.A.Start(p.A.Node(1))
		write(p.A, "a", "b")
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)
		promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
		write(p.B, "a", "b", "c")
		wait.Until(t, "compaction", func() bool { return records(p.B, "orders", 0) == "0=constant far=a far=b far=c" })

		pair := standbyctl.Pair{Name: name, Standby: control(p.B), Source: control(p.A), Wait: time.Minute}
		pair.DefaultReverse = p.A.Standby(name, p.B).Client
		var saved savedRecords
		_, err := pair.Failback(p.B.Context(), standbyctl.FailbackRequest{NoSwitch: true, Saver: &saved, Execute: true})
		must(t, err)
		equal(t, "saved records", saved.count, 0)
		equal(t, "the log was rewound", len(p.A.Node(1).Logged("rewound the log")) > 0, false)
		mentions(t, "records", []string{records(p.A, "orders", 0)}, "0=constant", "far=a far=b far=c")
	})
}

func TestStandbyIsNotWorkingUntilAResyncHasCopiedEverything(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		produce(p.A, "orders", 0, "a")
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)
		awaitState(p.B, condition.Working, "")
		_, err := p.B.Resync(standbyop.ResyncRequest{Name: name, All: true, Execute: true})
		must(t, err)
		equal(t, "state", p.B.Status(name).State, condition.Starting)
		plan, err := p.B.Promote(standbyop.PromoteRequest{Name: name, Failover: true})
		must(t, err)
		mentions(t, "warnings", plan.Warnings, "after a resync is incomplete")
		awaitState(p.B, condition.Working, "")
	})
}
