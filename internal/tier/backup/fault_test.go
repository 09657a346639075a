package backup_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/metadata/history"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/test/memstore"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/tier/point"
)

// The test plays a coordinator that dies after it has frozen a broker.
func TestLeasesEndTheFreezeAndThePins(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, c cluster) {
		c.CreateTopic("a", 1, nil)
		c.write("a", "k", "v")
		id := point.NewID(1, 1)
		mark := func() {
			cluster := c.Running().ClusterID()
			c.Store.Set(point.OwnerKey(cluster, id, history.Of(c.Running().Image(), cluster).ID), nil)
			c.Store.Set(point.BegunPrefix(cluster)+string(id), nil)
		}
		mark()
		step := func(name string) map[string]any {
			return must(operation.Call[map[string]any](c.Context(), c.client, name, map[string]any{"point": id}))
		}
		wait.Until(c.T, "the pins", func() bool { return step("backup.prepare")["ready"] == true })
		step("backup.freeze")
		frozen := time.Now()
		var writers sync.WaitGroup
		for _, acks := range []kgo.Acks{kgo.LeaderAck(), kgo.AllISRAcks()} {
			producer := c.Client(kgo.RequiredAcks(acks), kgo.DisableIdempotentWrite())
			writers.Go(func() {
				err := producer.ProduceSync(c.Context(), &kgo.Record{Topic: "a"}).FirstErr()
				if took := time.Since(frozen); err != nil || took < time.Second || took > 1100*time.Millisecond {
					t.Errorf("acks %v: %v after %v, want the lease of 1s", acks, err, took)
				}
			})
		}
		writers.Wait()
		if state := step("backup.thaw"); state["retry"] != true {
			t.Errorf("a thaw after the lease: %v", state)
		}

		id = point.NewID(1, 2)
		mark()
		wait.Until(c.T, "the pins", func() bool { return step("backup.prepare")["ready"] == true })
		var offsets kadm.Offsets
		offsets.AddOffset("a", 0, 1, -1)
		pause(10 * time.Second)
		if err := must(c.Admin().DeleteRecords(c.Context(), offsets)).Error(); err != nil {
			t.Error(err)
		}
		pause(16 * time.Minute)
		if markers := c.keysWith("/begun/"); len(markers) > 0 {
			t.Errorf("dead markers remain: %v", markers)
		}
	})
}

func TestAttemptsSurviveADeathAndAnOutageDuringTheCopy(t *testing.T) {
	inCluster(t, 3, nil, func(t *testing.T, c cluster) {
		c.CreateTopic("a", 3, nil)
		for partition := range int32(3) {
			c.Produce("a", partition, 0, 10)
		}
		c.Store.Inject(memstore.Rule{Op: memstore.OpPut, Contains: "/3-1.", Stall: true})
		done := make(chan error)
		go func() {
			_, err := c.try()
			done <- err
		}()
		pause(time.Second)
		c.Nodes[2].Kill()
		heal := c.Store.Inject(memstore.Rule{Op: memstore.OpPut, Contains: ".batches", Err: memstore.ErrDown})
		pause(15 * time.Second)
		heal()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		found := c.read(c.points()[0], "")
		for partition := range 3 {
			found[fmt.Sprint("a-", partition)].expect(t, 0, 10)
		}
		if again := c.keysWith(".batches"); len(again) != 3 {
			t.Errorf("%v: want one object for each partition, none copied twice", again)
		}
	})
}

func TestIncrementAfterAnUncleanElection(t *testing.T) {
	inCluster(t, 3, props{"min.insync.replicas": "1"}, func(t *testing.T, c cluster) {
		fourth := c.Join()
		fifth := c.Join()
		request := kadm.AlterPartitionAssignmentsReq{}
		request.Assign("a", 0, []int32{fourth.ID, fifth.ID})
		c.CreateTopic("a", 1, props{"unclean.leader.election.enable": "true"})
		must(c.Admin().AlterPartitionAssignments(c.Context(), request))
		pause(5 * time.Second)
		c.Produce("a", 0, 0, 5)
		c.Stop(fifth)
		c.write("a", "", "lost")
		c.backup()
		fourth.Kill()
		c.Start(fifth)
		wait.Until(c.T, "the election", func() bool { return c.Leader("a", 0) == fifth })
		c.Produce("a", 0, 5, 6) // a batch with the offsets of the lost one
		c.Produce("a", 0, 6, 8)
		c.read(c.backup(), "")["a-0"].expect(t, 0, 8)
	})
}

func TestLargePartitionIsCopiedInPieces(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, c cluster) {
		const records = 40
		c.CreateTopic("a", 1, props{"segment.bytes": "3000000"})
		producer := c.Client(kgo.ProducerBatchMaxBytes(1 << 20))
		value := bytes.Repeat([]byte("x"), 500_000)
		for range records {
			must(producer.ProduceSync(c.Context(), &kgo.Record{Topic: "a", Value: value}).First())
		}
		found := c.read(c.backup(), "")["a-0"]
		if len(found.records) != records || len(found.Pieces) != 3 {
			t.Errorf("%d records in %+v", len(found.records), found.Pieces)
		}
	})
}

func TestPointsHoldRemoteSegments(t *testing.T) {
	inCluster(t, 1, props{"ottla.backup.retention.ms": "0"}, func(t *testing.T, c cluster) {
		const records = 1500 // enough segments for an index object
		c.CreateTopic("a", 1, tiertest.Tiered())
		c.Produce("a", 0, 0, records)
		wait.Until(c.T, "the uploads", func() bool { return c.Offset("a", 0, tiertest.EarliestLocal) > records-30 })
		p := c.backup()
		found := c.read(p, "")["a-0"]
		if found.Start != 0 || found.Chain == nil || p.Bytes > p.TieredBytes/20 || len(c.keysWith(".index")) == 0 {
			t.Fatalf("%+v, %v", p, c.keysWith(".index"))
		}
		found.expect(t, int(found.Chain.End), records)

		var offsets kadm.Offsets
		offsets.AddOffset("a", 0, records, -1)
		must(c.Admin().DeleteRecords(c.Context(), offsets))
		pause(10 * time.Minute)
		c.read(p, "")
	})
}

func TestRequestDuringABackupGetsALaterCut(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, c cluster) {
		c.CreateTopic("a", 1, nil)
		c.Store.Inject(memstore.Rule{Op: memstore.OpPut, Contains: "/metadata", Times: 1, Delay: 5 * time.Second})
		var first sync.WaitGroup
		first.Go(func() { must(c.try()) })
		pause(time.Second)
		c.Produce("a", 0, 0, 1)
		c.read(c.backup(), "")["a-0"].expect(t, 0, 1)
		first.Wait()
	})
}

func TestSilentStoreFailsTheBackupAndNoProducer(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, c cluster) {
		c.CreateTopic("a", 1, nil)
		c.backup()
		c.Store.Inject(memstore.Rule{Stall: true})
		var backup sync.WaitGroup
		backup.Go(func() {
			if _, err := c.try(); !strings.Contains(fmt.Sprint(err), "the object store failed") {
				t.Error(err)
			}
		})
		pause(time.Second)
		began := time.Now()
		c.Produce("a", 0, 0, 1)
		if took := time.Since(began); took > 500*time.Millisecond {
			t.Errorf("a write took %v", took)
		}
		backup.Wait()
	})
}

func TestTopicDeletedDuringTheCopy(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, c cluster) {
		c.backup()
		for _, topic := range []string{"a", "b"} {
			c.CreateTopic(topic, 1, nil)
			c.Produce(topic, 0, 0, 5)
		}
		// The previous part is read between the cut and the copy.
		c.Store.Inject(memstore.Rule{Op: memstore.OpGet, Contains: ".part", Times: 1, Delay: 5 * time.Second})
		var deletion sync.WaitGroup
		deletion.Go(func() {
			pause(time.Second)
			must(c.Admin().DeleteTopic(c.Context(), "a"))
		})
		found := c.read(c.backup(), "")
		deletion.Wait()
		found["b-0"].expect(t, 0, 5)
		if object := string(found["b-0"].Pieces[0].Object); len(found) != 1 || !strings.Contains(object, "/1-1.") {
			t.Errorf("%d partitions, and b is in %s; want only b, as the first attempt copied it", len(found), object)
		}
	})
}

// Each point must have every record that was acknowledged before it was requested.
func TestBackupsWhileNodesDieAndTopicsChange(t *testing.T) {
	inCluster(t, 3, props{"ottla.backup.retention.ms": "0"}, func(t *testing.T, c cluster) {
		const partitions = 3
		c.CreateTopic("a", partitions, nil)
		ctx, stop := context.WithCancel(c.Context())
		var load sync.WaitGroup
		defer load.Wait()
		defer stop()
		admin := c.Admin()
		load.Go(func() {
			for i := 0; ctx.Err() == nil; i++ { // these fail while a node is down
				admin.CreateTopic(ctx, 2, 3, nil, fmt.Sprint("brief", i))
				pause(700 * time.Millisecond)
				admin.DeleteTopic(ctx, fmt.Sprint("brief", i))
			}
		})
		c.Store.Inject(memstore.Rule{Delay: 30 * time.Millisecond})
		stored := 0
		for round := range 9 {
			for partition := range int32(partitions) {
				c.Produce("a", partition, round, round+1)
			}
			victim := c.Nodes[round%len(c.Nodes)]
			var death sync.WaitGroup
			death.Go(func() {
				pause(time.Duration(round) * 40 * time.Millisecond) // in another step each time
				victim.Kill()
			})
			p, err := c.try()
			death.Wait()
			if err != nil && victim.ID != 1 {
				t.Errorf("round %d, in which the coordinator lived: %v", round, err)
			}
			if err == nil {
				stored++
				found := c.read(p, "")
				for partition := range partitions {
					found[fmt.Sprint("a-", partition)].expect(t, 0, round+1)
				}
			}
			c.Start(victim)
			pause(5 * time.Second)
		}
		if stored < 6 {
			t.Errorf("%d points", stored)
		}
	})
}

func TestBackupsRequireRightsOnTheCluster(t *testing.T) {
	secured := props{
		"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found": "true",
	}
	inCluster(t, 1, secured, func(t *testing.T, c cluster) {
		c.backup()
		acls := kadm.NewACLs().Allow("User:ANONYMOUS").Clusters().Operations(kadm.OpDescribe, kadm.OpClusterAction)
		must(c.Admin().CreateACLs(c.Context(), acls))
		pause(time.Second)
		if _, err := c.try(); !errors.Is(err, kerr.ClusterAuthorizationFailed) || len(c.points()) != 1 {
			t.Errorf("without the right Alter: %v", err)
		}
	})
}

func TestKeyIsDerivedBeforeAScheduledBackupNeedsIt(t *testing.T) {
	scheduled := props{"ottla.backup.interval.ms": "3600000", "ottla.backup.key": "a passphrase that is long enough"}
	inCluster(t, 1, scheduled, func(t *testing.T, c cluster) {
		wait.Until(t, "the first backup", func() bool { return c.status().Last != nil })
		n := c.Nodes[0]
		c.Stop(n)
		before := len(n.Logged("derived the key"))
		c.Start(n)
		wait.Until(t, "the key", func() bool { return len(n.Logged("derived the key")) > before })
		if points := c.points(); len(points) != 1 {
			t.Errorf("got %d restore points, want only the first", len(points))
		}
	})
}

func TestStopDuringABackupIsNoFailure(t *testing.T) {
	inCluster(t, 1, props{"ottla.backup.interval.ms": "10000"}, func(t *testing.T, c cluster) {
		c.Store.Inject(memstore.Rule{Op: memstore.OpPut, Contains: ".part", Stall: true})
		pause(15 * time.Second)
		n := c.Nodes[0]
		c.Stop(n)
		if failed := n.Logged("backup failed"); len(failed) > 0 || len(n.Logged("backup interrupted")) != 1 {
			t.Errorf("want one interruption and no failure; failures: %q", failed)
		}
	})
}
