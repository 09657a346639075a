package tier_test

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/status"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/memstore"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/tier/segment"
)

// uploads is a cluster with the tiered topic "t", which has one partition.
type uploads struct {
	*tiertest.Cluster
	client *kgo.Client
}

// withUploads runs a test in a bubble. configs are added to those of tiertest.Tiered.
func withUploads(t *testing.T, nodes int, props, configs tiertest.Props, test func(*testing.T, uploads)) {
	synctest.Test(t, func(t *testing.T) {
		c := tiertest.Start(t, nodes, props)
		all := tiertest.Tiered()
		maps.Copy(all, configs)
		c.CreateTopic("t", 1, all)
		test(t, uploads{c, c.Client()})
	})
}

// await waits until the leader's status satisfies a condition, and returns it.
func (u uploads) await(what string, done func(status.Partition) bool) (last status.Partition) {
	u.T.Helper()
	defer func() {
		if u.T.Failed() {
			u.T.Logf("last status: %+v", last)
		}
	}()
	wait.Until(u.T, what, func() bool {
		leader := u.client.Broker(int(u.Leader("t", 0).ID))
		resp, err := operation.Call[status.Response](u.Context(), leader, status.Describe, status.Request{})
		if err != nil || len(resp.Partitions) == 0 {
			return false
		}
		last = resp.Partitions[0]
		return last.Loaded && done(last)
	})
	return last
}

func (u uploads) status() status.Partition {
	u.T.Helper()
	return u.await("the status", func(status.Partition) bool { return true })
}

// drained waits until the leader has only its active segment.
func (u uploads) drained() status.Partition {
	u.T.Helper()
	return u.await("the uploads", func(s status.Partition) bool {
		return s.LocalStart == s.RemoteEnd && s.LocalBytes <= 16<<10
	})
}

func (u uploads) check() status.CheckResponse {
	u.T.Helper()
	leader := u.client.Broker(int(u.Leader("t", 0).ID))
	resp, err := operation.Call[status.CheckResponse](u.Context(), leader, status.Check, status.Request{})
	if err != nil {
		u.T.Fatal(err)
	}
	return resp
}

// objects returns the keys in the store that have a suffix.
func (u uploads) objects(suffix string) []string {
	return slices.DeleteFunc(u.ObjectKeys(), func(key string) bool { return !strings.HasSuffix(key, suffix) })
}

// expectStored checks that the store's .log objects have exactly the offsets from start to end, each once.
func (u uploads) expectStored(start, end int64) {
	u.T.Helper()
	for _, key := range u.objects(segment.LogSuffix) {
		for data, _ := u.Store.Bytes(key); len(data) > 0; {
			size, err := batch.Peek(data)
			b := batch.Batch(data[:size])
			if err != nil || b.Check() != nil || int64(b.BaseOffset()) != start {
				u.T.Fatalf("%s has no valid batch at offset %d", key, start)
			}
			start = int64(b.NextOffset())
			data = data[size:]
		}
	}
	if start != end {
		u.T.Fatalf("the objects end at offset %d, want %d", start, end)
	}
}

func (u uploads) configure(configs tiertest.Props) {
	u.T.Helper()
	if message, err := changeConfigs(u.Cluster, "t", configs); err != nil {
		u.T.Fatalf("%v: %v: %s", configs, err, message)
	}
}

// gauge returns the sum of a metric's series on the leader, or of those with the given label value.
func (u uploads) gauge(name, label string) (sum float64) {
	families, err := u.Leader("t", 0).Metrics().Gather()
	if err != nil {
		u.T.Fatal(err)
	}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			if family.GetName() == name && strings.Contains(fmt.Sprint(m.GetLabel()), label) {
				sum += m.GetGauge().GetValue()
			}
		}
	}
	return sum
}

// localSegments returns the paths of a node's segments of the partition.
func localSegments(t *testing.T, n *memcluster.Node) (paths []string) {
	names, err := vfs.Names(n.Disk, memcluster.DataDir+"/t-0")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if strings.HasSuffix(name, ".log") {
			paths = append(paths, memcluster.DataDir+"/t-0/"+name)
		}
	}
	slices.Sort(paths)
	return paths
}

func TestClosedSegmentsMoveToTheStore(t *testing.T) {
	withUploads(t, 3, nil, nil, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 100)
		s := u.drained()
		if s.Start != 0 || s.RemoteEnd < 80 || s.RemoteBytes < 1000*s.RemoteEnd || s.Stalled || s.Error != "" {
			t.Errorf("got %+v", s)
		}
		u.expectStored(0, s.RemoteEnd)
		for _, n := range u.Nodes {
			wait.Until(u.T, "local retention on every replica", func() bool { return len(localSegments(t, n)) == 1 })
		}
		if got := u.gauge("ottla_tier_remote_bytes", ""); got != float64(s.RemoteBytes) {
			t.Errorf("the metric has %v remote bytes, want %d", got, s.RemoteBytes)
		}
	})
}

func TestANewLeaderContinuesTheChain(t *testing.T) {
	withUploads(t, 3, nil, nil, func(t *testing.T, u uploads) {
		for round := range 3 {
			u.Produce("t", 0, 50*round, 50*round+50)
			u.drained()
			leader := u.Leader("t", 0)
			leader.Kill()
			u.status()
			u.Start(leader)
		}
		u.expectStored(0, u.drained().RemoteEnd)
	})
}

func TestAQuietPartitionIsRolledAndUploaded(t *testing.T) {
	withUploads(t, 1, tiertest.Props{"ottla.tier.roll.ms": "60000"}, nil, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 3)
		time.Sleep(50 * time.Second)
		if s := u.status(); s.RemoteEnd != 0 || s.PendingAgeMs < 50_000 || s.PendingBytes == 0 {
			t.Errorf("before the roll: %+v", s)
		}
		time.Sleep(15 * time.Second)
		if s := u.status(); s.RemoteEnd != 3 || s.PendingAgeMs != 0 || s.PendingBytes != 0 {
			t.Errorf("after the roll: %+v", s)
		}
	})
}

// Without a limit on the whole log no record is late, but an old timestamp is past the local retention at once.
func TestOldTimestampsDoNotRollEachRecordIntoItsOwnSegment(t *testing.T) {
	configs := tiertest.Props{"remote.storage.enable": "true", "retention.ms": "-1", "local.retention.ms": "30000"}
	withUploads(t, 1, nil, configs, func(t *testing.T, u uploads) {
		old := &kgo.Record{Topic: "t", Timestamp: time.UnixMilli(time.Now().Unix())}
		if err := u.Client().ProduceSync(u.Context(), old).FirstErr(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(20 * time.Second)
		if s := u.status(); s.RemoteEnd != 0 {
			t.Errorf("before local.retention.ms has passed: %+v", s)
		}
		time.Sleep(20 * time.Second)
		if s := u.status(); s.RemoteEnd != 1 {
			t.Errorf("after local.retention.ms: %+v", s)
		}
	})
}

func TestAnOpenTransactionDelaysTheUploadAndItsAbortIsStored(t *testing.T) {
	withUploads(t, 1, nil, nil, func(t *testing.T, u uploads) {
		producer := u.Client(kgo.TransactionalID("x"), kgo.TransactionTimeout(time.Minute))
		if err := producer.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		if err := producer.ProduceSync(u.Context(), &kgo.Record{Topic: "t"}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		u.Produce("t", 0, 1, 60)
		time.Sleep(10 * time.Second)
		if s := u.status(); s.RemoteEnd != 0 || s.LocalStart != 0 {
			t.Errorf("with an open transaction: %+v", s)
		}
		// The producer state must not depend on snapshots, which may be lost.
		for _, path := range localSegments(t, u.Nodes[0]) {
			_ = u.Nodes[0].Disk.Remove(strings.TrimSuffix(path, ".log") + ".snapshot")
		}
		if err := producer.EndTransaction(u.Context(), kgo.TryAbort); err != nil {
			t.Fatal(err)
		}
		u.drained()
		object, _ := u.Store.Bytes(u.objects(segment.MetaSuffix)[0])
		meta, err := segment.ParseMeta(object)
		if err != nil || len(meta.Aborted) != 1 || meta.Aborted[0].Last != 60 {
			t.Fatalf("got %+v, %v; want the transaction whose marker is in a later segment", meta, err)
		}
		sameProducer := func(a, b format.ProducerEntry) bool { return a.Producer == b.Producer }
		producers := slices.CompactFunc(meta.Producers, sameProducer)
		if len(producers) != 2 || producers[0].TxnStart != 0 {
			t.Errorf("got the producers %+v, want two, the first with an open transaction", producers)
		}
	})
}

func TestAnUploadThatNeverReturnsIsReportedAndResumed(t *testing.T) {
	withUploads(t, 1, nil, nil, func(t *testing.T, u uploads) {
		heal := u.Store.Inject(memstore.Rule{Stall: true})
		u.Produce("t", 0, 0, 100)
		u.Stop(u.Nodes[0]) // neither waits for the store
		u.Start(u.Nodes[0])
		time.Sleep(5 * time.Minute)
		s := u.await("the report", func(s status.Partition) bool { return s.Stalled })
		if s.LocalStart != 0 || !strings.Contains(s.Error, "no progress") {
			t.Errorf("got %+v", s)
		}
		age := u.gauge("ottla_tier_pending_age_seconds", "")
		if age < 300 || u.gauge("ottla_node_conditions", "uploads_stalled") != 1 {
			t.Errorf("the metrics show an age of %v s, or no condition", age)
		}
		u.Expect("t", 0, 0, 100)
		heal()
		if s := u.drained(); s.Stalled || s.Error != "" || u.gauge("ottla_node_conditions", "uploads_stalled") != 0 {
			t.Errorf("after the outage: %+v", s)
		}
	})
}

func TestRetentionDoesNotWaitForTheStore(t *testing.T) {
	withUploads(t, 3, nil, tiertest.Props{"retention.ms": "20000"}, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 50)
		u.drained()
		heal := u.Store.Inject(memstore.Rule{Stall: true})
		u.Produce("t", 0, 50, 100)
		time.Sleep(25 * time.Second)
		if s := u.status(); s.Start != 100 || s.LocalBytes != 0 || s.RemoteBytes != 0 {
			t.Errorf("got %+v, want an empty log at offset 100", s)
		}
		for _, n := range u.Nodes {
			wait.Until(u.T, "retention on every replica", func() bool { return len(localSegments(t, n)) == 1 })
		}
		heal()
		u.configure(tiertest.Props{"retention.ms": "-1"})
		u.Produce("t", 0, 100, 150)
		if s := u.drained(); s.Start != 100 || s.RemoteEnd <= 100 {
			t.Errorf("after the outage: %+v", s)
		}
	})
}

func TestFailedUploadsDoNotCountAndAreSwept(t *testing.T) {
	withUploads(t, 1, nil, tiertest.Props{"retention.bytes": "100000"}, func(t *testing.T, u uploads) {
		heal := u.Store.Inject(memstore.Rule{Op: memstore.OpPut, LostReply: true})
		u.Produce("t", 0, 0, 90)
		time.Sleep(45 * time.Second)
		heal()
		s := u.drained()
		keys := u.objects(segment.LogSuffix)
		if s.Start != 0 || len(keys) < int(s.RemoteSegments)+5 {
			t.Fatalf("got %+v and %d objects; want all records, and a new key for each attempt", s, len(keys))
		}
		u.Store.Set(keys[0]+".notes", nil)
		time.Sleep(2 * time.Minute)
		u.expectStored(0, s.RemoteEnd)
		if len(u.objects(".notes")) != 1 {
			t.Error("the sweep has deleted an object that Ottla did not write")
		}
	})
}

func TestALongChainIsSpilledAndExpiresSegmentBySegment(t *testing.T) {
	withUploads(t, 1, nil, tiertest.Props{"internal.segment.bytes": "4096"}, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 400)
		s := u.await("the uploads", func(s status.Partition) bool { return s.LocalBytes <= 4096 })
		if len(u.objects(segment.IndexSuffix)) < 4 {
			t.Fatalf("%d segments have the index objects %v", s.RemoteSegments, u.objects(segment.IndexSuffix))
		}
		if got := u.check(); got.Checked != 1 || got.MissingCount != 0 || got.ProbeError != "" {
			t.Errorf("got %+v", got)
		}
		for _, limit := range []int64{300_000, 100_000} {
			u.configure(tiertest.Props{"retention.bytes": fmt.Sprint(limit)})
			time.Sleep(10 * time.Second)
			s = u.status()
			if size := s.RemoteBytes + s.PendingBytes; size < limit || size > limit+4096 {
				t.Errorf("%d bytes are left with a limit of %d", size, limit)
			}
			u.expectStored(s.Start, s.RemoteEnd)
		}
	})
}

func TestDeleteRecordsMovesTheStartAtOnce(t *testing.T) {
	withUploads(t, 3, nil, nil, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 100)
		u.drained()
		up := u.Store.Down()
		for _, to := range []int64{40, 100} {
			var offsets kadm.Offsets
			offsets.AddOffset("t", 0, to, -1)
			resp, err := u.Admin().DeleteRecords(u.Context(), offsets)
			if got := resp["t"][0]; err != nil || got.Err != nil || got.LowWatermark != to {
				t.Fatalf("deleting up to %d: %+v, %v", to, got, err)
			}
			leader := u.Leader("t", 0)
			leader.Kill()
			if s := u.status(); s.Start != to {
				t.Errorf("after a leader change: %+v", s)
			}
			u.Start(leader)
			time.Sleep(5 * time.Second)
		}
		up()
		wait.Until(u.T, "the deletion of the objects", func() bool { return len(u.ObjectKeys()) == 0 })
	})
}

func TestSwitchingOffDeletesAndOnBeginsAGeneration(t *testing.T) {
	withUploads(t, 3, nil, nil, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 50)
		first := u.drained()
		// A follower that kept older records than the leader's would delay the switch until it leads.
		for _, n := range u.Nodes {
			wait.Until(u.T, "local retention on every replica", func() bool { return len(localSegments(u.T, n)) == 1 })
		}
		u.configure(tiertest.Props{"remote.log.copy.disable": "true", "local.retention.bytes": "-2"})
		u.Produce("t", 0, 50, 100)
		time.Sleep(10 * time.Second)
		u.expectStored(0, first.RemoteEnd)
		leader := u.Leader("t", 0)
		leader.Kill()
		u.configure(tiertest.Props{"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
		u.Start(leader) // its successor has to learn which records it had
		wait.Until(u.T, "the deletion of the objects", func() bool { return len(u.ObjectKeys()) == 0 })
		on := tiertest.Tiered()
		on["remote.log.copy.disable"] = "false"
		u.configure(on)
		s := u.drained()
		if s.Start > first.RemoteEnd || !strings.Contains(u.ObjectKeys()[0], "/0/1/") {
			t.Errorf("got %+v and %v, want all local records in generation 1", s, u.ObjectKeys())
		}
		u.expectStored(s.Start, s.RemoteEnd)
	})
}

func TestTheObjectsOfADeletedTopicAreDeleted(t *testing.T) {
	withUploads(t, 3, tiertest.Props{"ottla.topic.undelete.ms": "0"}, nil, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 50)
		u.drained()
		up := u.Store.Down()
		if _, err := u.Admin().DeleteTopic(u.Context(), "t"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		up()
		wait.Until(u.T, "the deletion of the objects", func() bool { return len(u.ObjectKeys()) == 0 })
	})
}

func TestAMissingObjectIsReported(t *testing.T) {
	withUploads(t, 1, nil, nil, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 50)
		u.drained()
		key := u.objects(segment.LogSuffix)[1]
		data, _ := u.Store.Bytes(key)
		u.Store.Set(key, data[:100])
		got := u.check()
		if got.MissingCount != 1 || got.Missing[0].Key != key || u.gauge("ottla_node_conditions", "data_lost") != 1 {
			t.Errorf("got %+v, want %s and a condition", got, key)
		}
		u.Store.Set(key, data)
		if got := u.check(); got.MissingCount != 0 || u.gauge("ottla_node_conditions", "data_lost") != 0 {
			t.Errorf("after the object came back: %+v", got)
		}
		u.Store.Down()
		if got := u.check(); got.ProbeError == "" || got.Unchecked != 1 || got.MissingCount != 0 {
			t.Errorf("with the store down: %+v", got)
		}
	})
}

func TestTheQuotaLimitsUploads(t *testing.T) {
	const rate = 5000
	props := tiertest.Props{"remote.log.manager.copy.max.bytes.per.second": fmt.Sprint(rate)}
	withUploads(t, 1, props, nil, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 300)
		time.Sleep(30 * time.Second)
		if s := u.status(); s.RemoteBytes < 25*rate || s.RemoteBytes > 35*rate {
			t.Errorf("%d bytes were uploaded in 30 s at %d bytes a second", s.RemoteBytes, rate)
		}
	})
}

func TestASegmentThatChangesDuringItsUploadIsNotCommitted(t *testing.T) {
	withUploads(t, 3, nil, nil, func(t *testing.T, u uploads) {
		heal := u.Store.Inject(memstore.Rule{Op: memstore.OpPut, Stall: true, Times: 1})
		defer heal()
		u.Produce("t", 0, 0, 50)
		wait.Until(u.T, "the first attempt", func() bool { return u.Store.Counts().Puts > 0 })
		leader := u.Leader("t", 0)
		file, err := leader.Disk.OpenFile(localSegments(t, leader)[0], os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		if _, err := file.WriteAt([]byte("corrupt"), 500); err != nil {
			t.Fatal(err)
		}
		u.expectStored(0, u.drained().RemoteEnd)
	})
}

func TestTheSweepKeepsWhatIsInUse(t *testing.T) {
	withUploads(t, 3, nil, tiertest.Props{"internal.segment.bytes": "4096"}, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 200)
		u.await("the uploads", func(s status.Partition) bool { return s.LocalBytes <= 4096 })
		killed := u.Leader("t", 0)
		killed.Kill()
		u.status()
		key, _ := segment.EntryKey(u.ObjectKeys()[0])
		unused, _ := segment.ParseKey(key)
		unused.Random++
		later := unused
		later.Epoch = 99
		u.Store.Set(later.Key()+segment.LogSuffix, nil)
		want := u.ObjectKeys()
		u.Store.Set(unused.Key()+segment.LogSuffix, nil)
		time.Sleep(130 * time.Second)
		if got := u.ObjectKeys(); len(got) != len(want)+1 {
			t.Errorf("%d of %d objects are left while a replica of __ottla_tier is down", len(got), len(want)+1)
		}
		u.Start(killed)
		time.Sleep(150 * time.Second)
		if got := u.ObjectKeys(); !slices.Equal(got, want) {
			t.Errorf("%d objects are left, want %d", len(got), len(want))
		}
		u.Expect("t", 0, 0, 200)
	})
}

func TestAnUploadThatEndsAfterTheSwitchOffIsDeleted(t *testing.T) {
	withUploads(t, 1, nil, nil, func(t *testing.T, u uploads) {
		heal := u.Store.Inject(memstore.Rule{Op: memstore.OpPut, Stall: true})
		u.Produce("t", 0, 0, 50)
		wait.Until(u.T, "the first attempt", func() bool { return u.Store.Counts().Puts > 0 })
		u.configure(tiertest.Props{"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
		time.Sleep(5 * time.Second)
		heal()
		time.Sleep(10 * time.Second)
		if keys := u.ObjectKeys(); len(keys) > 0 || u.Store.Counts().BytesPut == 0 {
			t.Errorf("the store has %v after %+v", keys, u.Store.Counts())
		}
		u.Expect("t", 0, 0, 50)
	})
}

func TestAGapBetweenTheStoreAndTheDiskIsReportedAndKeepsOlderRecords(t *testing.T) {
	withUploads(t, 1, nil, nil, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 50)
		uploaded := u.drained().RemoteEnd
		up := u.Store.Down()
		u.Produce("t", 0, 50, 150)
		n := u.Nodes[0]
		u.Stop(n)
		// Raise the local start behind the chain's back. .ottla_durable would overrule the checkpoint.
		if err := n.Disk.Remove(memcluster.DataDir + "/.ottla_durable"); err != nil {
			t.Fatal(err)
		}
		file, err := n.Disk.OpenFile(memcluster.DataDir+"/log-start-offset-checkpoint",
			os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := file.WriteAt([]byte("0\n1\nt 0 100\n"), 0); err != nil {
			t.Fatal(err)
		}
		file.Close()
		up()
		u.Start(n)
		s := u.drained()
		if s.LocalStart < 100 || s.Start != 0 {
			t.Fatalf("got %+v", s)
		}
		u.Expect("t", 0, 100, 150)
		got := u.check()
		if got.MissingCount == 0 || got.Missing[0].Start != uploaded || got.Missing[0].End != 100 {
			t.Errorf("got %+v, want the offsets %d to 100", got, uploaded)
		}
		u.Expect("t", 0, 0, int(uploaded))
	})
}

func TestALostPartitionDirectoryDoesNotCutTheChain(t *testing.T) {
	withUploads(t, 1, nil, tiertest.Props{"local.retention.bytes": "-2"}, func(t *testing.T, u uploads) {
		u.Produce("t", 0, 0, 50)
		uploaded := u.await("the uploads", func(s status.Partition) bool { return s.PendingBytes <= 16<<10 }).RemoteEnd
		n := u.Nodes[0]
		u.Stop(n)
		u.Start(n)
		u.Produce("t", 0, 50, 51) // in an epoch that the chain lacks
		u.Stop(n)
		if err := n.Disk.RemoveAll(memcluster.DataDir + "/t-0"); err != nil {
			t.Fatal(err)
		}
		u.Store.Inject(memstore.Rule{Op: memstore.OpGet, Delay: 5 * time.Second}) // the claim precedes the repair
		u.Start(n)
		time.Sleep(time.Minute)
		u.expectStored(0, uploaded)
	})
}

func TestAHangingTransactionIsReportedAsAStall(t *testing.T) {
	withUploads(t, 1, tiertest.Props{"transaction.max.timeout.ms": "3600000"}, nil, func(t *testing.T, u uploads) {
		producer := u.Client(kgo.TransactionalID("x"), kgo.TransactionTimeout(time.Hour))
		if err := producer.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		if err := producer.ProduceSync(u.Context(), &kgo.Record{Topic: "t"}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		u.Produce("t", 0, 1, 60)
		time.Sleep(16 * time.Minute)
		if s := u.status(); !s.Stalled || !strings.Contains(s.Error, "open transaction") {
			t.Errorf("got %+v", s)
		}
	})
}
