package restore_test

import (
	"context"
	"fmt"
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/tier/restore"
)

func reuseOffsets(r *restore.Request) { r.ReuseOffsets = true }

func gapsOf(c *tiertest.Cluster, topic string) gap.List {
	return must(fetch.Gaps(c.Context(), c.Client(), topic)).Of(topic, 0)
}

// restored backs a cluster up, and restores it on n new nodes.
func restored(old *tiertest.Cluster, n int) *tiertest.Cluster {
	backUp(old)
	c := replace(old, n, nil)
	revive(c)
	return c
}

func produceOne(c *tiertest.Cluster, topic string) *kgo.Record {
	return must(c.Client().ProduceSync(c.Context(), &kgo.Record{Topic: topic}).First())
}

func TestNothingHasTwoMeaningsAfterRepeatedRestores(t *testing.T) {
	for _, recorded := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c := tiertest.Start(t, 1, nil)
			c.CreateTopic("t", 1, nil)
			c.CreateTopic("excluded", 1, tiertest.Props{"ottla.backup.enable": "false"})
			c.Produce("t", 0, 0, 5)
			backUp(c)
			used := func() []int64 {
				r := c.Consume("t", 0, produceOne(c, "t").Offset, 1)[0]
				schemaID := int64(must(fetch.FirstSchemaID(c.Context(), c.Client())))
				return []int64{r.Offset, r.ProducerID, int64(r.LeaderEpoch), produceOne(c, "excluded").Offset, schemaID}
			}
			for range 2 {
				lost := used()
				time.Sleep(5 * time.Second)
				c = replace(c, 1, nil)
				for _, key := range c.ObjectKeys() {
					if !recorded && strings.Contains(key, "/restore/") {
						c.Store.Drop(key)
					}
				}
				revive(c)
				c.Expect("t", 0, 0, 5)
				for i, value := range used() {
					if value <= lost[i] {
						t.Errorf("recorded=%v: counter %d is at %d, but had reached %d", recorded, i, value, lost[i])
					}
				}
			}
		})
	}
}

func TestGapIsNoLag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := tiertest.Start(t, 1, nil)
		old.CreateTopic("t", 1, nil)
		old.Produce("t", 0, 0, 5)
		groups := map[string]int64{"done": 0, "behind": 2, "share-done": 0, "share-behind": 2}
		operator := admin.New(old.Client(), admin.Options{})
		for name, lag := range groups {
			spec := admin.ResetSpec{
				Group:      name,
				Share:      strings.HasPrefix(name, "share"),
				Partitions: admin.PartitionSet{"t": nil},
				Strategy:   admin.ToOffset,
				Offset:     5 - lag,
			}
			check(t, operator.ResetOffsets(old.Context(), name, must(operator.PlanReset(old.Context(), spec))))
		}

		c := restored(restored(old, 1), 1) // two gaps touch
		end := c.Offset("t", 0, tiertest.Latest)
		operator = admin.New(c.Client(), admin.Options{})
		for added := range 2 {
			for name, lag := range groups {
				g := must(operator.DescribeGroup(c.Context(), name))
				if at := *g.Partitions[0].Committed; g.Lag != lag+int64(added) || lag == 0 && at != end {
					t.Errorf("with %d new records, %s has the lag %d at offset %d", added, name, g.Lag, at)
				}
			}
			c.Produce("t", 0, 5+added, 6+added)
		}
		for _, name := range []string{"share-done", "share-behind"} {
			worker := c.Client(kgo.ShareGroup(name), kgo.ConsumeTopics("t"))
			for next := 5 - int(groups[name]); next < 7; {
				fetches := worker.PollFetches(c.Context())
				check(t, fetches.Err())
				for r := range fetches.RecordsAll() {
					if string(r.Value) != tiertest.Value(next) {
						t.Fatalf("%s got %.5s, want record %d", name, r.Value, next)
					}
					r.Ack(kgo.AckAccept)
					next++
				}
			}
		}
	})
}

func TestExpiryBeforeAGapResetsNoConsumer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := tiertest.Start(t, 1, nil)
		old.CreateTopic("t", 1, tiertest.Props{"retention.ms": "30000"})
		old.Produce("t", 0, 0, 5)
		c := restored(old, 1)
		time.Sleep(time.Minute)
		wait.Until(t, "expiry", func() bool { return c.Offset("t", 0, tiertest.Earliest) > gap.MinSize })
		result := fetch.NewTopic(fetch.Via(c.Client()), "t").Fetch(c.Context(), 0, fetch.At(5), fetch.Options{})
		if result.Err != nil || result.Next() != result.HighWatermark {
			t.Errorf("a fetch at the old end reached offset %d: %v", result.Next(), result.Err)
		}
	})
}

// A replica loses one segment after another. Each time it must get all records back, and keep them through a crash.
func TestReplicasRecoverAcrossAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := tiertest.Start(t, 3, nil)
		old.CreateTopic("t", 1, tiertest.Props{"internal.segment.bytes": "16384", "flush.messages": "1000"})
		old.Produce("t", 0, 0, 10)
		c := restored(old, 3)
		c.Produce("t", 0, 10, 50)
		victim := c.Leader("t", 0)
		for _, base := range []int64{0, gapsOf(c, "t")[0].End - 1} {
			c.Stop(victim)
			name := format.SegmentName(model.Offset(base), format.LogSuffix)
			check(t, victim.Disk.Remove(path.Join(memcluster.DataDir, "t-0", name)))
			c.Start(victim)
			lead(c, victim, "t")
			c.Expect("t", 0, 0, 50)
			victim.Kill()
			c.Start(victim)
			lead(c, victim, "t")
			c.Expect("t", 0, 0, 50)
		}
	})
}

// lead makes a node the leader of partition 0, with the first three nodes as its other replicas.
func lead(c *tiertest.Cluster, n *memcluster.Node, topic string) {
	replicas := []int32{int32(n.ID)}
	for _, other := range c.Nodes[:min(3, len(c.Nodes))] {
		if other != n {
			replicas = append(replicas, int32(other.ID))
		}
	}
	adm := c.Admin()
	must(adm.AlterPartitionAssignments(c.Context(), kadm.AlterPartitionAssignmentsReq{topic: {0: replicas}}))
	wait.Until(c.T, "the new leader", func() bool {
		time.Sleep(time.Second)
		_, _ = adm.ElectLeaders(c.Context(), kadm.ElectPreferredReplica, kadm.TopicsSet{topic: {0: {}}})
		return c.Leader(topic, 0) == n
	})
}

// Compaction removes everything before the gap, so the first batch of a new replica is far from its start offset.
func TestCompactedGapIsReplicatedAndRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := tiertest.Start(t, 1, nil)
		compact(old, "t")
		c := restored(old, 1)
		client := c.Client()
		for i := range 40 {
			key := []string{"0", "1", "2", "once"}[i%4]
			record := &kgo.Record{Topic: "t", Key: []byte(key), Value: []byte(tiertest.Value(i))}
			check(t, client.ProduceSync(c.Context(), record).FirstErr())
		}
		time.Sleep(time.Minute)
		if first := c.Consume("t", 0, 0, 1)[0].Offset; first < gap.MinSize {
			t.Fatalf("compaction has left offset %d", first)
		}
		want := committed(c, "t")
		verify := func(n *memcluster.Node) {
			n.Kill()
			c.Start(n)
			lead(c, n, "t")
			expect(c, "t", want...)
			if start, lines := c.Offset("t", 0, tiertest.Earliest), n.Logged("corrupt"); start != 0 || lines != nil {
				t.Errorf("the log starts at offset %d; %q", start, lines)
			}
		}
		joined := c.Join()
		lead(c, joined, "t")
		verify(joined)
		c = restored(c, 1)
		// The gap has closed the last segment, so only the last record of each key stays.
		time.Sleep(time.Minute)
		want = want[len(want)-4:]
		verify(c.Nodes[0])
	})
}

func TestCopyUnderTheOldNameLeavesAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := tiertest.Start(t, 3, nil)
		c.CreateTopic("t", 1, nil)
		for round := range 2 {
			c.Produce("t", 0, 5*round, 5*round+5)
			backUp(c)
			lost := produceOne(c, "t").Offset
			must(c.Admin().DeleteTopic(c.Context(), "t"))
			time.Sleep(time.Second)

			p := must(must(restore.NewInventory(c.Context(), c.Store)).Choose(restore.Selector{}))
			topic := must(restore.OpenTopic(c.Context(), c.Store, p, "", "t"))
			check(t, topic.LeaveGap(c.Context(), c.Store))
			c.CreateTopic("t", 1, topic.Configs)
			created, _ := c.Running().Image().Topic("t")
			leader := func(context.Context, int32) (kmsg.Requestor, error) {
				return c.Client().Broker(int(c.Leader("t", 0).ID)), nil
			}
			check(t, topic.CopyTo(c.Context(), restore.Target{Name: "t", ID: created.ID, Leader: leader}, nil))

			c.Expect("t", 0, 0, 5*round+5)
			end := c.Offset("t", 0, tiertest.Latest)
			if gaps := gapsOf(c, "t"); end <= lost || gaps.Count(0, end) != int64(5*round+5) {
				t.Errorf("the copy ends at %d with the gaps %v; offset %d was lost", end, gaps, lost)
			}
			configs := must(c.Admin().DescribeTopicConfigs(c.Context(), "t"))
			if strings.Contains(fmt.Sprint(configs), "gaps") {
				t.Error("the gaps are among the topic's configs")
			}
		}
	})
}

// The uploader passes over a gap once. That must not make it pass over the records before it in the next chain.
func TestRecordsBeforeAGapAreUploadedAgainAfterTieringWasOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := tiertest.Start(t, 1, nil)
		configs := tiertest.Tiered()
		configs["local.retention.bytes"] = "-2"
		old.CreateTopic("t", 1, configs)
		old.Produce("t", 0, 0, 5)
		c := restored(old, 1)
		c.Produce("t", 0, 5, 40)
		for _, config := range []kadm.AlterConfig{
			{Name: "remote.log.delete.on.disable", Value: new("true")},
			{Name: "remote.storage.enable", Value: new("false")},
			{Name: "remote.storage.enable", Value: new("true")},
			{Name: "local.retention.bytes", Value: new("1")},
		} {
			time.Sleep(10 * time.Second)
			check(t, must(c.Admin().AlterTopicConfigs(c.Context(), []kadm.AlterConfig{config}, "t"))[0].Err)
		}
		wait.Until(t, "local retention", func() bool { return c.Offset("t", 0, tiertest.EarliestLocal) > gap.MinSize })
		c.Expect("t", 0, 0, 40)
	})
}
