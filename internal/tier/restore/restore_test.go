package restore_test

import (
	"bytes"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/tier/point"
	"ottla.dev/ottla/internal/tier/restore"
)

func TestClusterOfAnySizeHasTheSameRecordsAndOffsets(t *testing.T) {
	for _, size := range [][2]int{{3, 3}, {3, 1}, {1, 3}} {
		t.Run(fmt.Sprintf("%d to %d", size[0], size[1]), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { restoreRecords(t, size[0], size[1]) })
		})
	}
}

func restoreRecords(t *testing.T, from, to int) {
	old := tiertest.Start(t, from, nil)
	old.CreateTopic("plain", 2, tiertest.Props{"internal.segment.bytes": "16384", "max.message.bytes": "54321"})
	old.Produce("plain", 0, 0, 50)
	old.Produce("plain", 1, 0, 5)
	var start kadm.Offsets
	start.AddOffset("plain", 0, 20, -1) // inside a batch
	check(t, must(old.Admin().DeleteRecords(old.Context(), start)).Error())
	compacted := compact(old, "compacted")
	compact(old, "formerly")
	policy := []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("delete")}}
	must(old.Admin().AlterTopicConfigs(old.Context(), policy, "formerly"))
	old.CreateTopic("excluded", 1, tiertest.Props{"ottla.backup.enable": "false"})
	old.Produce("excluded", 0, 0, 7)
	commitOffset(old, "readers", "plain", 33)
	backUp(old)
	old.Produce("plain", 0, 50, 60) // lost

	c := replace(old, to, nil)
	revive(c, reuseOffsets)
	for round := range 2 {
		c.Expect("plain", 0, 20, 50+round)
		c.Expect("plain", 1, 0, 5)
		expect(c, "compacted", compacted...)
		expect(c, "formerly", compacted...)
		got := []int64{
			c.Offset("plain", 0, tiertest.Earliest), c.Offset("plain", 0, tiertest.Latest),
			c.Offset("excluded", 0, tiertest.Earliest), c.Offset("excluded", 0, tiertest.Latest),
			groupOffset(c, "readers", "plain"),
		}
		if want := []int64{20, int64(50 + round), 7, 7, 33}; !slices.Equal(got, want) {
			t.Fatalf("the offsets are %d, want %d", got, want)
		}
		wait.Until(c.T, "all replicas in sync", func() bool {
			p := must(c.Admin().ListTopics(c.Context(), "plain"))["plain"].Partitions[0]
			return len(p.Replicas) == to && len(p.ISR) == to
		})
		if round == 0 { // the new cluster takes writes, and can itself be backed up and restored
			c.Produce("plain", 0, 50, 51)
			backUp(c)
			c = replace(c, to, nil)
			revive(c, reuseOffsets)
		}
	}
}

func TestTransactionsEndAsAWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := tiertest.Start(t, 1, nil)
		old.CreateTopic("a", 1, nil)
		old.CreateTopic("b", 1, nil)
		check(t, clienttest.End(old.Context(), begin(old, "done", "done", "a", "b"), kgo.TryCommit))
		check(t, begin(old, "undone", "undone", "a", "b").EndTransaction(old.Context(), kgo.TryAbort))
		time.Sleep(time.Second) // for the markers
		open := begin(old, "open", "open", "a", "b")
		commitInTransaction(old, open, "open", 11)
		commitInTransaction(old, begin(old, "decided", "decided", "a", "b"), "decided", 2)
		zombieID, zombieEpoch, err := open.ProducerID(old.Context())
		check(t, err)
		backUp(old)
		decideCommit(old, "decided")

		c := replace(old, 3, nil)
		revive(c)
		sameBytes(c, "a-0", "b-0", "__transaction_state-0", "__transaction_state-1", "__consumer_offsets-0")
		for _, topic := range []string{"a", "b"} {
			expect(c, topic, "0 =done", "5 =decided")
		}
		if open, decided := groupOffset(c, "open", "a"), groupOffset(c, "decided", "a"); open != -1 || decided != 2 {
			t.Errorf("the transactions committed the offsets %d and %d, want none and 2", open, decided)
		}

		// The old producer may have ended further transactions after the point, each with a new epoch.
		for epoch := zombieEpoch; epoch < zombieEpoch+3; epoch++ {
			init := kmsg.NewPtrInitProducerIDRequest()
			init.TransactionalID = new("open")
			init.TransactionTimeoutMillis = 1000
			init.ProducerID = zombieID
			init.ProducerEpoch = epoch
			if code := must(init.RequestWith(c.Context(), c.Client())).ErrorCode; code != kerr.ProducerFenced.Code {
				t.Errorf("the old producer got %v in epoch %d", kerr.ErrorForCode(code), epoch)
			}
		}
		check(t, clienttest.End(c.Context(), begin(c, "open", "new", "a"), kgo.TryCommit))
		expect(c, "a", "0 =done", "5 =decided", fmt.Sprint(gapsOf(c, "a")[0].End, " =new"))

		// A copy into the running cluster has the same committed records.
		copyTopic(c, "b", "copy")
		expect(c, "copy", "0 =done", "5 =decided")
	})
}

// commitInTransaction adds an offset of topic a to a transaction. The group is named after the transaction.
func commitInTransaction(c *tiertest.Cluster, client *kgo.Client, id string, offset int64) {
	producer, epoch, err := client.ProducerID(c.Context())
	check(c.T, err)
	add := &kmsg.AddOffsetsToTxnRequest{TransactionalID: id, ProducerID: producer, ProducerEpoch: epoch, Group: id}
	commitOffset(c, id, "b", 0) // creates __consumer_offsets
	check(c.T, kerr.ErrorForCode(must(add.RequestWith(c.Context(), client)).ErrorCode))
	topic, _ := c.Running().Image().Topic("a")
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID = id
	req.Group = id
	req.ProducerID = producer
	req.ProducerEpoch = epoch
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{
		Topic:      "a",
		TopicID:    topic.ID,
		Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}},
	}}
	check(c.T, kerr.ErrorForCode(must(req.RequestWith(c.Context(), client)).Topics[0].Partitions[0].ErrorCode))
}

// decideCommit changes the newest point as if it had been cut after the coordinator had decided to commit
// an open transaction, and before any marker. A real cluster is in that state for too short a time.
func decideCommit(c *tiertest.Cluster, id string) {
	ctx := c.Context()
	p := must(point.List(ctx, c.Store))[0]
	reader := must(point.NewReader(c.Store, p, ""))
	codecs := batch.NewCodecs()
	var all []point.Partition
	for part, err := range reader.Partitions(ctx) {
		check(c.T, err)
		var last batch.Record
		for b := range reader.Batches(ctx, part) {
			for r := range codecs.Records(b, 0) {
				if part.Topic == model.TxnTopic && bytes.HasSuffix(r.Key, []byte(id)) {
					last = r
				}
			}
		}
		if last.Value != nil {
			state := record.NewTransactionLogValue()
			check(c.T, state.Read(last.Value[2:], 1))
			state.TransactionStatus = 2 // PrepareCommit
			state.ProducerEpoch++
			builder := codecs.NewBuilder(batch.Plain(part.End, part.LastEpoch))
			builder.Add(last.Timestamp, last.Key, state.Append([]byte{0, 1}, 1))
			extent := must(point.Write(ctx, c.Store, p.Cluster, point.Object(p.ID+"/decision"), must(builder.Build())))
			part.Pieces = append(part.Pieces, point.Piece{Start: part.End, End: part.End + 1, Extent: extent})
			part.End++
		}
		all = append(all, part)
	}
	p.Parts = []point.Extent{
		must(point.Write(ctx, c.Store, p.Cluster, point.Object(p.ID+"/changed"), must(point.EncodePart(all)))),
	}
	check(c.T, point.Commit(ctx, c.Store, p))
}

// sameBytes checks that all nodes have the same first segment of the partitions.
func sameBytes(c *tiertest.Cluster, partitions ...string) {
	for _, partition := range partitions {
		name := path.Join(memcluster.DataDir, partition, strings.Repeat("0", 20)+".log")
		first := must(vfs.ReadFile(c.Nodes[0].Disk, name, 1<<20))
		for _, n := range c.Nodes[1:] {
			if !bytes.Equal(first, must(vfs.ReadFile(n.Disk, name, 1<<20))) {
				c.T.Errorf("%s differs between nodes 1 and %d", partition, n.ID)
			}
		}
	}
}

func TestGroupsKeepTheirProgressAndLoseTheirMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := tiertest.Start(t, 1, nil)
		old.CreateTopic("jobs", 1, nil)
		old.CreateTopic("other", 1, nil)
		old.Produce("jobs", 0, 0, 4)
		reset := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig,
			ResourceName: "workers",
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
				{Name: "share.auto.offset.reset", Value: new("earliest")},
			},
		}}}
		must(reset.RequestWith(old.Context(), old.Client()))
		worker := old.Client(kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"))
		for taken := 0; taken < 4; {
			for r := range worker.PollFetches(old.Context()).RecordsAll() {
				r.Ack(kgo.AckAccept)
				taken++
			}
		}
		check(t, worker.FlushAcks(old.Context()))
		commitOffset(old, "classic", "other", 0)
		member := old.Client(kgo.ConsumerGroup("classic"), kgo.ConsumeTopics("jobs"), kgo.DisableAutoCommit())
		check(t, member.CommitRecords(old.Context(), member.PollRecords(old.Context(), 2).Records()...))
		backUp(old)

		c := replace(old, 1, nil)
		revive(c, func(r *restore.Request) { r.Topics = []string{"jobs"} })
		groups := must(c.Admin().ListGroups(c.Context()))
		if len(groups) != 2 || groups["classic"].State != "Empty" || groups["workers"].State != "Empty" {
			t.Errorf("the groups are %+v, want two empty ones", groups)
		}
		if _, exists := c.Running().Image().Topic("other"); exists {
			t.Error("a topic was restored that was not selected")
		}
		if jobs, other := groupOffset(c, "classic", "jobs"), groupOffset(c, "classic", "other"); jobs != 2 ||
			other != -1 {
			t.Errorf("the group's offsets are %d and %d, want 2 and none", jobs, other)
		}
		c.Produce("jobs", 0, 4, 5)
		next := c.Client(kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs")).PollFetches(c.Context()).Records()
		if len(next) != 1 || next[0].Offset != gapsOf(c, "jobs")[0].End {
			t.Errorf("the share group got %d records, want only the new one", len(next))
		}
	})
}

func TestTieredRecordsStayInTheStoreOrAreDownloaded(t *testing.T) {
	for name, props := range map[string]tiertest.Props{
		"in place":        nil,
		"download":        nil,
		"without tiering": {"remote.log.storage.system.enable": "false"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				old := tiertest.Start(t, 1, nil)
				old.CreateTopic("t", 1, tiertest.Tiered())
				old.Produce("t", 0, 0, 100)
				wait.Until(old.T, "uploads", func() bool { return old.Offset("t", 0, tiertest.EarliestLocal) > 70 })
				backUp(old)
				prefix := string(old.Running().ClusterID()) + "/topics/"

				c := replace(old, 3, props)
				objects := c.Store.Keys(prefix)
				revive(c, func(r *restore.Request) { r.Download = name == "download" })
				if name != "in place" {
					c.Store.Drop(objects...)
					c.Expect("t", 0, 0, 100)
					return
				}
				if local := c.Offset("t", 0, tiertest.EarliestLocal); local <= 70 {
					t.Errorf("the local log starts at offset %d", local)
				}
				c.Produce("t", 0, 100, 200)
				late := gapsOf(c, "t").Move(0, 170)
				wait.Until(c.T, "uploads", func() bool { return c.Offset("t", 0, tiertest.EarliestLocal) > late })
				c.Expect("t", 0, 0, 200)
				backUp(c)

				c = replace(c, 1, nil) // its chain names the objects of two other clusters
				revive(c)
				c.Expect("t", 0, 0, 200)
				copyTopic(c, "t", "copy")
				c.Expect("copy", 0, 0, 200)
				must(c.Admin().DeleteTopic(c.Context(), "t"))
				time.Sleep(2 * time.Hour) // of the bubble's time, past the period for undeletion
				if left := c.Store.Keys(prefix); !slices.Equal(left, objects) {
					t.Errorf("%d of the old cluster's %d objects are left", len(left), len(objects))
				}
			})
		})
	}
}

func TestSurvivingClusterKeepsWhatARestoredOneReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := tiertest.Start(t, 1, tiertest.Props{
			"ottla.backup.retention.ms": "60000", "ottla.topic.undelete.ms": "0",
		})
		old.CreateTopic("t", 1, tiertest.Tiered())
		upload := func(first, end int) {
			old.Produce("t", 0, first, end)
			wait.Until(old.T, "uploads", func() bool {
				return old.Offset("t", 0, tiertest.EarliestLocal) > int64(end-30)
			})
			backUp(old)
		}
		upload(0, 100)
		second := beside(old, 1)
		revive(second)
		backUp(second)
		secondID := second.Running().ClusterID()
		third := replace(second, 1, nil)
		revive(third, func(r *restore.Request) { r.Cluster = secondID })
		release := func(id model.ClusterID) {
			check(t, must(restore.NewInventory(old.Context(), old.Store)).Release(old.Context(), old.Store, id))
		}
		release(secondID)

		// The old cluster drops all records, and its points expire.
		upload(100, 200)
		var start kadm.Offsets
		start.AddOffset("t", 0, 200, -1)
		check(t, must(old.Admin().DeleteRecords(old.Context(), start)).Error())
		time.Sleep(2 * time.Minute)
		backUp(old)
		time.Sleep(20 * time.Minute)
		points := must(backupop.Points(old.Context(), old.Client())).Points
		if len(points) != 2 || !slices.Equal(points[1].PinnedBy, []string{string(third.Running().ClusterID())}) {
			t.Fatalf("the old cluster has the points %+v, want its newest and the pinned one", points)
		}
		third.Expect("t", 0, 0, 100)
		manifest := must(point.Load(old.Context(), old.Store, old.Running().ClusterID(), point.ID(points[1].ID)))
		check(t, must(point.NewReader(old.Store, manifest, "")).Verify(old.Context(), nil))

		release(third.Running().ClusterID())
		time.Sleep(10 * time.Minute)
		if points := must(backupop.Points(old.Context(), old.Client())).Points; len(points) != 1 {
			t.Errorf("the old cluster has %d points after the release", len(points))
		}
	})
}

// copyTopic copies a topic of the newest point into a new topic of a running cluster.
func copyTopic(c *tiertest.Cluster, name, as string) {
	c.T.Helper()
	check(c.T, tryCopy(c, name, as, nil))
}

func tryCopy(c *tiertest.Cluster, name, as string, progress restore.Progress) error {
	ctx := c.Context()
	p := must(must(restore.NewInventory(ctx, c.Store)).Choose(restore.Selector{}))
	topic := must(restore.OpenTopic(ctx, c.Store, p, "", name))
	if _, exists := c.Running().Image().Topic(as); !exists {
		c.CreateTopic(as, int32(len(topic.Partitions)), topic.Gaps.Configs())
	}
	created, _ := c.Running().Image().Topic(as)
	client := c.Client()
	return topic.CopyTo(ctx, restore.Target{
		Name: as,
		ID:   created.ID,
		Leader: func(_ context.Context, partition int32) (kmsg.Requestor, error) {
			return client.Broker(int(c.Leader(as, partition).ID)), nil
		},
	}, progress)
}

func TestTopicIsCopiedIntoARunningCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := tiertest.Start(t, 3, nil)
		compacted := compact(c, "compacted")
		c.CreateTopic("large", 1, nil)
		c.Produce("large", 0, 0, 2000)
		backUp(c)

		copyTopic(c, "compacted", "gaps")
		expect(c, "gaps", compacted...)
		wantError(t, tryCopy(c, "large", "gaps", nil), "does not end where")

		killed := false
		check(t, tryCopy(c, "large", "survivor", func(done, total int64) {
			if !killed && done > total/2 {
				killed = true
				c.Leader("survivor", 0).Kill()
			}
		}))
		c.Expect("survivor", 0, 0, 2000)
		if end := c.Offset("survivor", 0, tiertest.Latest); end != 2000 {
			t.Errorf("the copy ends at offset %d", end)
		}
	})
}

// compact fills a new compacted topic, and returns its records once compaction has left gaps.
func compact(c *tiertest.Cluster, topic string) []string {
	c.T.Helper()
	c.CreateTopic(topic, 1, tiertest.Props{
		"cleanup.policy":            "compact",
		"internal.segment.bytes":    "8192",
		"min.cleanable.dirty.ratio": "0",
	})
	client := c.Client()
	for i := range 30 {
		key := fmt.Sprint(i % 3)
		if i == 4 {
			key = "once"
		}
		record := &kgo.Record{Topic: topic, Key: []byte(key), Value: []byte(tiertest.Value(i))}
		check(c.T, client.ProduceSync(c.Context(), record).FirstErr())
	}
	time.Sleep(time.Minute) // of the bubble's time, for all replicas to finish
	lines := committed(c, topic)
	if len(lines) > 15 {
		c.T.Fatalf("%s was not compacted: %q", topic, lines)
	}
	return lines
}
