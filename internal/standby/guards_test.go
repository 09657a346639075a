package standby_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
	"ottla.dev/ottla/internal/test/wait"
)

func topicID(s *standbytest.Site, topic string) model.UUID {
	found, _ := s.Running().Image().Topic(topic)
	return found.ID
}

// join starts another broker of a site.
func join(s *standbytest.Site) *memcluster.Node {
	n := s.Add(int32(len(s.Nodes)+1), memcluster.Broker)
	n.Host = fmt.Sprint(s.Nodes[0].Host[:1], n.ID)
	s.Start(n)
	return n
}

func TestStaleCoordinatorChangesNoOffset(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		produce(p.A, "orders", 0, "a", "b")
		commit(p.A, "billing", "orders", 2)
		p.B.Follow(name, p.A)
		p.B.AwaitCheckpoint(name)
		arriveLate := func(from model.NodeID) {
			t.Helper()
			stale := kadm.NewClient(p.B.Client(kgo.ClientID(mirror.WriterID(from)), kgo.RetryTimeout(time.Second)))
			var offsets kadm.Offsets
			offsets.AddOffset("orders", 0, 1, -1)
			err := stale.CommitAllOffsets(p.B.Context(), "billing", offsets)
			equal(t, "the commit is rejected", errors.Is(err, kerr.CoordinatorLoadInProgress), true)
			_, err = stale.DeleteOffsets(p.B.Context(), "billing", offsets.TopicsSet())
			equal(t, "the deletion is rejected", errors.Is(err, kerr.CoordinatorLoadInProgress), true)
			equal(t, "offset", committed(p.B, "billing", "orders"), 2)
		}
		arriveLate(2)
		promoteInTime(p.B, standbyop.PromoteRequest{})
		arriveLate(1)
	})
}

func TestStoppedTopicThatTheSourceDeletesNeedsOneResync(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 2, nil)
		p.B.Follow(name, p.A)
		stop := mirror.PartitionStop{Stop: mirror.Stop{Cause: mirror.Truncated}}
		stop.ID = topicID(p.B, "orders")
		stop.LeaderEpoch = model.NoEpoch
		change := mirror.Change{Standby: name, Stops: []mirror.PartitionStop{stop}}
		must(t, p.B.Running().Broker().ChangeMirror(p.B.Context(), change))
		_, err := p.A.Admin().DeleteTopic(p.A.Context(), "orders")
		must(t, err)
		awaitWarning(p.B, "whose copies are kept: orders")
		plan, err := p.B.Resync(standbyop.ResyncRequest{Name: name, Execute: true})
		must(t, err)
		equal(t, "dropped", fmt.Sprint(plan.Dropped), "[orders]")
	})
}

func TestConnectsOffsetsAreFoundWithoutDescribeConfigs(t *testing.T) {
	props := memcluster.Props{
		"authorizer.class.name":          config.StandardAuthorizer,
		"allow.everyone.if.no.acl.found": "true",
	}
	withPair(t, 1, props, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("positions", 1, memcluster.Props{"cleanup.policy": "compact"})
		save := func(value string) {
			record := &kgo.Record{Topic: "positions", Key: []byte(`["db",{"table":"t"}]`), Value: []byte(value)}
			must(t, p.A.Client().ProduceSync(p.A.Context(), record).FirstErr())
		}
		save(`{"row":1}`)
		allow := func(op kadm.ACLOperation) {
			_, err := p.A.Admin().CreateACLs(p.A.Context(), kadm.NewACLs().Topics("*").
				ResourcePatternType(kadm.ACLPatternLiteral).Allow("User:*").AllowHosts().Operations(op))
			must(t, err)
		}
		allow(kadm.OpRead)
		allow(kadm.OpWrite)
		p.A.CreateTopic("rows", 1, nil)
		def := p.B.Standby(name, p.A)
		def.NoACLs = true
		p.B.MustCreate(standbyop.CreateRequest{Standby: def})
		p.B.AwaitCheckpoint(name)
		save(`{"row":2}`)
		wait.Until(t, "the copy", func() bool { return records(p.B, "positions", 0) != `0={"row":1}` })
		promoteInTime(p.B, standbyop.PromoteRequest{Failover: true, KeepAll: true, Topics: []string{"positions"}})
		equal(t, "positions", records(p.B, "positions", 0), `0={"row":1}`)

		hasOwnPolicy := func() bool { return mirror.OfTopic(p.B.Running().Image(), topicID(p.B, "rows")).OwnPolicy }
		equal(t, "the policy is unknown", hasOwnPolicy(), true)
		allow(kadm.OpDescribeConfigs)
		wait.Until(t, "the policy is known", func() bool { return !hasOwnPolicy() })
	})
}

func TestInexactPromotionShowsInTheHealth(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		p.B.Follow(name, p.A)
		promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
		change := mirror.Change{Inexact: []model.TopicIDPartition{{ID: topicID(p.B, "orders")}}}
		must(t, p.B.Running().Broker().ChangeMirror(p.B.Context(), change))
		awaitState(p.B, condition.Failed, "no replica of orders-0 could return")
		equal(t, "health", partOf(p.B.Running()).State, condition.Failed)
		plan := promoteInTime(p.B, standbyop.PromoteRequest{Failover: true})
		mentions(t, "warnings", plan.Warnings, "may be missing")
	})
}

func TestCheckpointOfAHistoryThatTheSourceHasLostIsDiscarded(t *testing.T) {
	withPair(t, 1, nil, func(t *testing.T, p *standbytest.Pair) {
		p.A.CreateTopic("orders", 1, nil)
		produce(p.A, "orders", 0, "a")
		commit(p.A, "billing", "orders", 1)
		follower := join(p.B)
		def := p.B.Standby(name, p.A)
		def.ReplicationFactor = 2
		def.TopicConfigs = map[string]string{"min.insync.replicas": "2"}
		p.B.MustCreate(standbyop.CreateRequest{Standby: def})
		p.B.AwaitCheckpoint(name)
		source := p.A.Node(1)
		older := source.Disk.CrashClone(nil)

		p.B.Stop(follower) // which pauses the copy
		commit(p.A, "billing", "orders", 3)
		produce(p.A, "orders", 0, "lost", "lost")
		p.B.AwaitStatus(name, "a waiting checkpoint", func(s standbyop.Status) bool { return s.HeldBy != "" })
		source.Kill()
		source.Disk = older
		p.A.Start(source)
		produce(p.A, "orders", 0, "unread", "unread")
		p.B.Start(follower)
		p.B.AwaitCheckpoint(name)
		equal(t, "the highest offset that was ever committed", highestCommit(p.B), 1)
	})
}

func highestCommit(s *standbytest.Site) (highest int64) {
	s.T.Helper()
	ends, err := s.Admin().ListEndOffsets(s.Context(), model.OffsetsTopic)
	must(s.T, err)
	from := fetch.NewTopic(fetch.Via(s.Client()), model.OffsetsTopic)
	ends.Each(func(end kadm.ListedOffset) {
		bounds := fetch.Range{From: fetch.At(0), To: end.Offset}
		must(s.T, fetch.ReadRange(s.Context(), from, end.Partition, bounds, fetch.Config{}, func(r *kgo.Record) error {
			var key kmsg.OffsetCommitKey
			var value kmsg.OffsetCommitValue
			if key.ReadFrom(r.Key) == nil && key.Version <= 1 && value.ReadFrom(r.Value) == nil {
				highest = max(highest, value.Offset)
			}
			return nil
		}))
	})
	return highest
}
