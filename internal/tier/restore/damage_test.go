package restore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/gap"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/clienttest"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/tier/point"
	"ottla.dev/ottla/internal/tier/restore"
)

func skipDamaged(r *restore.Request) { r.SkipDamaged = true }

func newestReader(c *tiertest.Cluster) *point.Reader {
	p := must(must(restore.NewInventory(c.Context(), c.Store)).Choose(restore.Selector{}))
	return must(point.NewReader(c.Store, p, ""))
}

// corruptBatch corrupts the last batch of a topic that matches, and returns a function that repairs it.
func corruptBatch(c *tiertest.Cluster, topic string, matches func(batch.Batch) bool) (repair func()) {
	r := newestReader(c)
	var key string
	var end int64
	for p := range r.Partitions(c.Context()) {
		for _, piece := range p.Pieces {
			object, _ := c.Store.Bytes(piece.Object.Key(r.Point.Cluster))
			position := piece.Position
			for b, err := range point.Split(object[position : position+piece.Size]) {
				position += int64(len(b))
				if err == nil && p.Topic == topic && matches(b) {
					key = piece.Object.Key(r.Point.Cluster)
					end = position
				}
			}
		}
	}
	intact, _ := c.Store.Bytes(key)
	intact = slices.Clone(intact)
	if !c.Store.Corrupt(key, end-2) {
		c.T.Fatalf("%s has no such batch", topic)
	}
	return func() { c.Store.Set(key, intact) }
}

func containing(text string) func(batch.Batch) bool {
	return func(b batch.Batch) bool { return bytes.Contains(b, []byte(text)) }
}

func atOffset(offset model.Offset) func(batch.Batch) bool {
	return func(b batch.Batch) bool { return b.BaseOffset() == offset }
}

// produceEach writes each value as a batch of its own.
func produceEach(c *tiertest.Cluster, client *kgo.Client, topic string, values ...string) {
	for _, value := range values {
		check(c.T, client.ProduceSync(c.Context(), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
	}
}

// lossesOf returns the damage of a *LossError.
func lossesOf(t *testing.T, err error) []point.Damage {
	t.Helper()
	wantError(t, err, "--skip-damaged")
	damaged, _ := errors.AsType[*point.DamageError](err)
	return damaged.Damage
}

// wantLosses checks the losses of one topic.
func wantLosses(t *testing.T, damage []point.Damage, topic string, want ...string) {
	t.Helper()
	var got []string
	for _, d := range damage {
		if d.IsLoss() && d.Topic == topic {
			got = append(got, strings.TrimSpace(fmt.Sprintf("%s %d-%d %s", d.Lost, d.Start, d.End, d.Transaction.ID)))
		}
	}
	if !slices.Equal(got, want) {
		t.Fatalf("the losses of %s are %q, want %q; all damage: %v", topic, got, want, damage)
	}
}

// A copier copies a topic of the newest point to the topic "copy", in several runs on one machine.
type copier struct {
	*tiertest.Cluster
	name string
	disk vfs.FS
}

func newCopier(c *tiertest.Cluster, name string) copier {
	c.CreateTopic("copy", 1, nil)
	return copier{c, name, vfs.NewMem()}
}

func (c copier) run(ctx context.Context, skip bool, progress restore.Progress) ([]point.Damage, error) {
	topic := must(restore.OpenTopic(ctx, c.Store, newestReader(c.Cluster).Point, "", c.name))
	topic.SkipDamaged = skip
	created, _ := c.Running().Image().Topic("copy")
	client := c.Client()
	err := topic.CopyTo(ctx, restore.Target{
		Name:  "copy",
		ID:    created.ID,
		State: restore.StateDir{FS: c.disk, Path: "/cache"},
		Leader: func(context.Context, int32) (kmsg.Requestor, error) {
			return client.Broker(int(c.Leader("copy", 0).ID)), nil
		},
	}, progress)
	return topic.Damage, err
}

// restoreWithLosses checks that the verification, the restore of the cluster and the copy of the topic t list the same
// losses, need them to be accepted, and give the same records. It returns the new cluster.
func restoreWithLosses(old *tiertest.Cluster, losses []string, records ...string) *tiertest.Cluster {
	t := old.T
	t.Helper()
	c := replace(old, 2, nil)
	wantLosses(t, must(restore.Verify(c.Context(), newestReader(c), nil)), "t", losses...)
	_, err := prepare(c, c.Nodes[0])
	wantLosses(t, lossesOf(t, err), "t", losses...)
	wantError(t, c.Nodes[0].Open(), "incomplete restore")
	for _, n := range c.Nodes { // the first resumes, and the second does not
		req := request(c, n)
		req.SkipDamaged = true
		result := must(must(restore.Claim(c.Context(), req)).Execute(c.Context(), nil))
		wantLosses(t, result.Damage, "t", losses...)
	}
	wantEqualLogs(c)
	c.Start(c.Nodes...)
	expect(c, "t", records...)

	job := newCopier(c, "t")
	_, err = job.run(c.Context(), false, nil)
	wantLosses(t, lossesOf(t, err), "t", losses...)
	wantLosses(t, must(job.run(c.Context(), true, nil)), "t", losses...)
	expect(c, "copy", records...)
	return c
}

// wantEqualLogs checks that two prepared nodes have the same batches in all partitions.
func wantEqualLogs(c *tiertest.Cluster) {
	c.T.Helper()
	read := func(n *memcluster.Node, dir string) (data []byte) {
		for _, file := range must(n.Disk.ReadDir(dir)) {
			if strings.HasSuffix(file.Name(), ".log") {
				data = append(data, must(vfs.ReadFile(n.Disk, dir+"/"+file.Name(), 1<<30))...)
			}
		}
		return data
	}
	for _, entry := range must(c.Nodes[1].Disk.ReadDir(memcluster.DataDir)) {
		dir := memcluster.DataDir + "/" + entry.Name()
		isLog := entry.IsDir() && !strings.HasSuffix(dir, "-delete")
		if isLog && !bytes.Equal(read(c.Nodes[0], dir), read(c.Nodes[1], dir)) {
			c.T.Errorf("the replicas of %s differ", entry.Name())
		}
	}
}

func TestOneBadBitStopsEveryRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := backedUp(t, nil)
		old.CreateTopic("other", 1, nil)
		check(t, clienttest.End(old.Context(), begin(old, "insert", "v", "other"), kgo.TryCommit))
		time.Sleep(time.Second) // for the marker
		backUp(old)
		corruptBatch(old, model.TxnTopic, containing("insert"))

		c := replace(old, 1, nil)
		_, err := prepare(c, c.Nodes[0])
		if damage := lossesOf(t, err); len(damage) != 1 || damage[0].Topic != model.TxnTopic {
			t.Fatalf("the damage is %v", damage)
		}
		revive(c, skipDamaged)
		c.Expect("t", 0, 0, 5)
		expect(c, "other", "0 =v")

		// A single topic does not need the damaged records.
		c = replace(c, 1, nil)
		revive(c, func(r *restore.Request) { r.Topics = []string{"t"} })
		c.Expect("t", 0, 0, 5)
		copyTopic(c, "other", "copy")
		expect(c, "copy", "0 =v")
	})
}

func TestLostAbortMarkerRevealsNoRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := tiertest.Start(t, 1, nil)
		old.CreateTopic("t", 1, nil)
		plain := old.Client()
		produceEach(old, plain, "t", "first")
		txn := begin(old, "shop", "aborted", "t")
		produceEach(old, plain, "t", "between")
		check(t, txn.EndTransaction(old.Context(), kgo.TryAbort))
		check(t, txn.BeginTransaction())
		produceEach(old, txn, "t", "kept", "also", "corrupt", "last")
		check(t, clienttest.End(old.Context(), txn, kgo.TryCommit))
		time.Sleep(time.Second) // for the marker
		backUp(old)
		corruptBatch(old, "t", atOffset(6)) // recognizably no marker
		corruptBatch(old, "t", atOffset(3))

		losses := []string{"transaction 1-3 shop", "records 3-4", "records 6-7"}
		restoreWithLosses(old, losses, "0 =first", "2 =between", "4 =kept", "5 =also", "7 =last")
	})
}

// The last intact state is the decision to commit the producer's previous transaction.
func TestStaleDecisionCommitsNoLaterTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := tiertest.Start(t, 1, nil)
		old.CreateTopic("t", 1, nil)
		txn := begin(old, "shop", "done", "t")
		check(t, clienttest.End(old.Context(), txn, kgo.TryCommit))
		time.Sleep(time.Second) // for the marker
		check(t, txn.BeginTransaction())
		produceEach(old, txn, "t", "open")
		backUp(old)
		corruptBatch(old, model.TxnTopic, containing("shop")) // Ongoing
		corruptBatch(old, model.TxnTopic, containing("shop")) // CompleteCommit

		c := restoreWithLosses(old, []string{"transaction 2-3 shop"}, "0 =done")
		check(t, clienttest.End(c.Context(), begin(c, "shop", "new", "t"), kgo.TryCommit))
		if got := committed(c, "t"); len(got) != 2 || !strings.HasSuffix(got[1], "=new") {
			t.Errorf("after another transaction, the topic has %q", got)
		}
	})
}

func TestLostGroupOffsetFallsBackToTheOneBefore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := backedUp(t, nil)
		commitOffset(old, "readers", "t", 2)
		commitOffset(old, "readers", "t", 4)
		backUp(old)
		corruptBatch(old, model.OffsetsTopic, containing("readers"))
		c := replace(old, 1, nil)
		_, err := prepare(c, c.Nodes[0])
		wantError(t, err, model.OffsetsTopic)
		revive(c, skipDamaged)
		if offset := groupOffset(c, "readers", "t"); offset != 2 {
			t.Errorf("the group is at offset %d", offset)
		}
	})
}

func TestDamagedRemoteSegmentBecomesAGap(t *testing.T) {
	for name, damage := range map[string]func(c *tiertest.Cluster, key string){
		"missing": func(c *tiertest.Cluster, key string) { c.Store.Drop(key + ".log") },
		"corrupt": func(c *tiertest.Cluster, key string) { c.Store.Corrupt(key+".log", 100) },
		"no meta": func(c *tiertest.Cluster, key string) { c.Store.Drop(key + ".meta") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				old := tiertest.Start(t, 1, nil)
				old.CreateTopic("t", 1, tiertest.Tiered())
				client := old.Client()
				for i := range 70 {
					produceEach(old, client, "t", tiertest.Value(i))
				}
				wait.Until(t, "uploads", func() bool { return old.Offset("t", 0, tiertest.EarliestLocal) > 45 })
				records := committed(old, "t")
				backUp(old)
				topic := must(restore.OpenTopic(old.Context(), old.Store, newestReader(old).Point, "", "t"))
				lost := topic.Partitions[0].Chain.Entries[1]
				damage(old, lost.Key)

				switch name {
				case "no meta":
					c := replace(old, 1, nil)
					revive(c, func(r *restore.Request) { r.TrustTiered = true })
					expect(c, "t", records...)
					return
				case "corrupt":
					lost.End = lost.Start + 1
				}
				records = slices.Delete(records, int(lost.Start), int(lost.End))
				restoreWithLosses(old, []string{fmt.Sprintf("records %d-%d", lost.Start, lost.End)}, records...)
			})
		})
	}
}

func TestLostPartLeavesItsPartitionsEmpty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := backedUp(t, nil)
		p := newestReader(old).Point
		old.Store.Drop(p.Parts[0].Object.Key(p.Cluster))
		restoreWithLosses(old, []string{"partition 0-0"})
	})
}

func TestTopicIsCopiedWithoutTheMetadata(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := backedUp(t, nil)
		p := newestReader(c).Point
		c.Store.Drop(p.Metadata.Object.Key(p.Cluster))
		other := beside(c, 1)
		_, err := prepare(other, other.Nodes[0], skipDamaged)
		wantError(t, err, "--topic and --as")
		wantLosses(t, must(newCopier(c, "t").run(c.Context(), true, nil)), "t", "metadata 0-0")
		c.Expect("copy", 0, 0, 5)
	})
}

func TestCorruptManifestIsNotPassedOverSilently(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := backedUp(t, nil)
		first := newestReader(old).Point
		time.Sleep(time.Minute)
		backUp(old)
		old.Store.Corrupt(point.ManifestKey(first.Cluster, newestReader(old).Point.ID), 100)
		c := replace(old, 1, nil)
		_, err := prepare(c, c.Nodes[0])
		wantLosses(t, lossesOf(t, err), "", "point 0-0")
		revive(c, func(r *restore.Request) { r.At = first.Time })
		c.Expect("t", 0, 0, 5)
	})
}

func TestDamageBetweenTwoNodesIsRejectedUntilItIsRepaired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replace(backedUp(t, nil), 2, nil)
		must(prepare(c, c.Nodes[0]))
		repair := corruptBatch(c, "t", atOffset(0))
		if _, err := prepare(c, c.Nodes[1], skipDamaged); !errors.Is(err, restore.ErrDiverged) {
			t.Fatalf("got the error %v", err)
		}
		repair()
		must(prepare(c, c.Nodes[1]))
		wantEqualLogs(c)
		c.Start(c.Nodes...)
		c.Expect("t", 0, 0, 5)
	})
}

func TestPointIsFoundWithoutTheListOfClusters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replace(backedUp(t, nil), 1, nil)
		cluster := newestReader(c).Point.Cluster
		c.Store.Drop(c.Store.Keys("_clusters/")...)
		_, err := prepare(c, c.Nodes[0])
		wantError(t, err, "--cluster")
		revive(c, func(r *restore.Request) { r.Cluster = cluster })
		c.Expect("t", 0, 0, 5)
	})
}

// Without its Meta, only the chain confirms the leader epoch of a segment's batches.
func TestSegmentWithoutMetaIsIntactAcrossEpochs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := tiertest.Start(t, 1, nil)
		old.CreateTopic("t", 1, tiertest.Tiered())
		for i := range 3 { // each batch has an epoch of its own
			old.Produce("t", 0, i, i+1)
			old.Nodes[0].Kill()
			old.Start(old.Nodes...)
		}
		old = restored(old, 1)
		old.Produce("t", 0, 3, 40)
		wait.Until(t, "uploads", func() bool { return old.Offset("t", 0, tiertest.EarliestLocal) > gap.MinSize })
		backUp(old)
		c := replace(old, 1, nil)
		for _, key := range c.ObjectKeys() {
			if strings.HasSuffix(key, ".meta") {
				c.Store.Drop(key)
			}
		}
		revive(c)
		c.Expect("t", 0, 0, 40)
	})
}

// The second run starts the log over because an object was repaired, and again because a marker is lost.
func TestLogIsStartedOverTwiceInOneRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := tiertest.Start(t, 1, nil)
		old.CreateTopic("t", 1, nil)
		check(t, clienttest.End(old.Context(), begin(old, "id", "a", "t"), kgo.TryCommit))
		time.Sleep(time.Second) // for the marker
		produceEach(old, old.Client(), "t", "b", "c")
		backUp(old)
		c := replace(old, 1, nil)
		repair := corruptBatch(c, "t", atOffset(3))
		_, err := prepare(c, c.Nodes[0])
		wantLosses(t, lossesOf(t, err), "t", "records 3-4")
		repair()
		corruptBatch(c, "t", batch.Batch.Control)
		revive(c, skipDamaged)
		expect(c, "t", "2 =b", "3 =c")
	})
}

func TestTransactionThatLostItsMarkerDoesNotStayInTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := tiertest.Start(t, 1, nil)
		configs := tiertest.Tiered()
		configs["internal.segment.bytes"] = "1100" // for one record
		old.CreateTopic("t", 1, configs)
		old.Produce("t", 0, 0, 1)
		check(t, clienttest.End(old.Context(), begin(old, "id", tiertest.Value(1), "t"), kgo.TryCommit))
		time.Sleep(time.Second) // for the marker
		produceEach(old, old.Client(), "t", tiertest.Value(3), tiertest.Value(4))
		wait.Until(t, "uploads", func() bool { return old.Offset("t", 0, tiertest.EarliestLocal) == 4 })
		records := committed(old, "t")
		backUp(old)
		topic := must(restore.OpenTopic(old.Context(), old.Store, newestReader(old).Point, "", "t"))
		old.Store.Drop(topic.Partitions[0].Chain.Entries[2].Key + ".log")
		restoreWithLosses(old, []string{"transaction 1-2 id", "records 2-3"}, slices.Delete(records, 1, 2)...)
	})
}
