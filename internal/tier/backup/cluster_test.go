package backup_test

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/backupop"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/sys/objstore"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/memstore"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/tiertest"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/tier/point"
)

type props = tiertest.Props

type cluster struct {
	*tiertest.Cluster
	client *kgo.Client
}

// inCluster runs a test on a cluster with fake time.
func inCluster(t *testing.T, nodes int, p props, test func(*testing.T, cluster)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := tiertest.Start(t, nodes, p)
		test(t, cluster{c, c.Client()})
	})
}

// pause lets the fake time of inCluster pass.
func pause(d time.Duration) { time.Sleep(d) }

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (c cluster) try() (backupop.Point, error) { return backupop.Run(c.Context(), c.client, nil) }

func (c cluster) backup() backupop.Point {
	c.T.Helper()
	p, err := c.try()
	if err != nil {
		c.T.Fatal(err)
	}
	return p
}

func (c cluster) points() []backupop.Point {
	return must(backupop.Points(c.Context(), c.client)).Points
}

func (c cluster) status() backupop.Status {
	return must(operation.Call[backupop.Status](c.Context(), c.client, backupop.Describe, struct{}{}))
}

// write produces one record. An empty value is a tombstone.
func (c cluster) write(topic, key, value string) {
	c.T.Helper()
	r := &kgo.Record{Topic: topic, Key: []byte(key)}
	if value != "" {
		r.Value = []byte(value)
	}
	if err := c.client.ProduceSync(c.Context(), r).FirstErr(); err != nil {
		c.T.Fatal(err)
	}
}

// content is what a point has of a partition.
type content struct {
	point.Partition
	records []batch.Record
}

// read verifies a point, and returns its partitions by name.
func (c cluster) read(p backupop.Point, passphrase string) map[string]content {
	c.T.Helper()
	ctx := c.Context()
	points := must(point.List(ctx, c.Store))
	at := slices.IndexFunc(points, func(x *point.Point) bool { return string(x.ID) == p.ID })
	if at < 0 {
		c.T.Fatalf("the store lacks point %s", p.ID)
	}
	r := must(point.NewReader(c.Store, points[at], passphrase))
	if err := r.Verify(ctx, nil); err != nil {
		c.T.Fatal(err)
	}
	codecs := batch.NewCodecs()
	all := make(map[string]content)
	for partition, err := range r.Partitions(ctx) {
		found := content{Partition: must(partition, err)}
		for b, err := range r.Batches(ctx, partition) {
			for record, err := range codecs.Records(must(b, err), 0) {
				record.Key = bytes.Clone(must(record, err).Key)
				record.Value = bytes.Clone(record.Value)
				found.records = append(found.records, record)
			}
		}
		all[partition.Name().String()] = found
	}
	return all
}

// expect checks that the copied records are those that Produce wrote, from first up to end.
func (x content) expect(t *testing.T, first, end int) {
	t.Helper()
	records := slices.DeleteFunc(x.records, func(r batch.Record) bool { return r.Offset < x.CopyStart() })
	if int(x.CopyStart()) != first || int(x.End) != end || len(records) != end-first {
		t.Fatalf("%s: %d records at %d to %d, want %d to %d", x.Name(), len(records), x.CopyStart(), x.End, first, end)
	}
	for i, r := range records {
		if int(r.Offset) != first+i || string(r.Value) != tiertest.Value(first+i) {
			t.Fatalf("%s has %.10s at offset %d", x.Name(), r.Value, r.Offset)
		}
	}
}

// table returns the latest value of each key.
func (x content) table() map[string]string {
	table := make(map[string]string)
	for _, r := range x.records {
		table[string(r.Key)] = string(r.Value)
		if r.Value == nil {
			delete(table, string(r.Key))
		}
	}
	return table
}

func (c cluster) keysWith(text string) []string {
	return slices.DeleteFunc(c.ObjectKeys(), func(key string) bool { return !strings.Contains(key, text) })
}

func failing(n *memcluster.Node) bool {
	for _, family := range must(n.Metrics().Gather()) {
		for _, m := range family.Metric {
			if strings.Contains(m.String(), string(condition.BackupFailing)) && m.GetGauge().GetValue() > 0 {
				return true
			}
		}
	}
	return false
}

func TestPointsAreCompleteAndIncremental(t *testing.T) {
	inCluster(t, 3, nil, func(t *testing.T, c cluster) {
		c.CreateTopic("a", 30, nil)
		c.CreateTopic("out", 1, props{"ottla.backup.enable": "false"})
		c.Produce("a", 0, 0, 100)
		c.Produce("a", 1, 0, 3)
		c.Produce("out", 0, 0, 5)
		first := c.backup()
		if first.Partitions != 31 || first.Excluded != 1 || first.NewBytes != first.Bytes {
			t.Errorf("%+v", first)
		}
		c.Produce("a", 0, 100, 110)
		c.Stop(c.Leader("a", 0)) // the next leader continues the copy
		second := c.backup()
		if grown := second.Bytes - first.Bytes; second.NewBytes != grown || grown > first.Bytes/5 {
			t.Errorf("%+v, then %+v", first, second)
		}
		c.read(first, "")["a-0"].expect(t, 0, 100)
		found := c.read(second, "")
		found["a-0"].expect(t, 0, 110)
		found["a-1"].expect(t, 0, 3)
		found["a-2"].expect(t, 0, 0)
		found["out-0"].expect(t, 5, 5)

		idle := c.backup()
		if keys := c.keysWith(idle.ID + "/"); idle.NewBytes != 0 || len(keys) != 3 {
			t.Errorf("without new records: %+v, %v; want only two parts and the metadata", idle, keys)
		}
		if points := c.points(); len(points) != 3 || points[0].ID != idle.ID || c.status().Last.ID != idle.ID {
			t.Errorf("%+v", points)
		}
	})
}

// A relay writes each number to one partition after the other, so in any real state of the cluster no
// partition is ahead of the one before it, or more than one record behind the first.
func TestTheCutIsOneInstant(t *testing.T) {
	inCluster(t, 3, nil, func(t *testing.T, c cluster) {
		const partitions = 6
		c.CreateTopic("relay", partitions, props{"retention.ms": "-1"})
		c.Net.SetDelay(func(from, to string) time.Duration { // so the brokers freeze at different times
			if from == "n1" && to == "n3" {
				return 20 * time.Millisecond
			}
			return 0
		})
		ctx, stop := context.WithCancel(c.Context())
		var relays sync.WaitGroup
		var slowest time.Duration
		producer := c.Client(kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite(), kgo.ProducerLinger(0))
		relays.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				began := time.Now()
				r := &kgo.Record{Topic: "relay", Partition: int32(i % partitions)}
				if err := producer.ProduceSync(c.Context(), r).FirstErr(); err != nil {
					t.Error(err)
				}
				slowest = max(slowest, time.Since(began))
				pause(time.Millisecond)
			}
		})
		var last map[string]content
		for range 4 {
			last = c.read(c.backup(), "")
			for i := 1; i < partitions; i++ {
				end := last[fmt.Sprint("relay-", i)].End
				if before := last[fmt.Sprint("relay-", i-1)].End; end > before || end < last["relay-0"].End-1 {
					t.Errorf("partition %d ends at %d, and the one before it at %d", i, end, before)
				}
			}
		}
		stop()
		relays.Wait()
		if last["relay-0"].End < 10 || slowest > 200*time.Millisecond {
			t.Errorf("%d rounds; the slowest write took %v", last["relay-0"].End, slowest)
		}
	})
}

func TestBackupDoesNotWaitForAnOpenTransaction(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, c cluster) {
		c.CreateTopic("a", 1, nil)
		open := c.Client(kgo.TransactionalID("t"))
		if err := open.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		must(open.ProduceSync(c.Context(), &kgo.Record{Topic: "a", Value: []byte(tiertest.Value(0))}).First())
		c.Produce("a", 0, 1, 5)
		began := time.Now()
		found := c.read(c.backup(), "")
		found["a-0"].expect(t, 0, 5)
		if _, ok := found["__transaction_state-0"]; !ok || time.Since(began) > time.Second {
			t.Errorf("%v after %v", slices.Collect(maps.Keys(found)), time.Since(began))
		}
	})
}

func compacted() (broker, topic props) {
	return props{"log.cleaner.backoff.ms": "100"}, props{
		"cleanup.policy":            "compact",
		"segment.ms":                "100",
		"delete.retention.ms":       "100",
		"min.cleanable.dirty.ratio": "0",
	}
}

// churn lets the cleaner pass over a topic several times.
func (c cluster) churn(topic string) {
	for range 6 {
		c.write(topic, "filler", "x")
		pause(time.Second)
	}
}

func TestIncrementDoesNotMissARemovedTombstone(t *testing.T) {
	broker, topic := compacted()
	inCluster(t, 1, broker, func(t *testing.T, c cluster) {
		c.CreateTopic("kv", 1, topic)
		c.write("kv", "stays", tiertest.Value(1))
		c.write("kv", "goes", "1")
		c.backup()
		c.write("kv", "goes", "")
		c.churn("kv")
		found := c.read(c.backup(), "")["kv-0"]
		want := map[string]string{"stays": tiertest.Value(1), "filler": "x"}
		hasKey := slices.ContainsFunc(found.records, func(r batch.Record) bool { return string(r.Key) == "goes" })
		if got := found.table(); !maps.Equal(got, want) || hasKey {
			t.Errorf("%.10v", got)
		}
	})
}

func TestNothingBelowTheCutIsRemovedBeforeItIsCopied(t *testing.T) {
	broker, topic := compacted()
	inCluster(t, 1, broker, func(t *testing.T, c cluster) {
		c.backup()
		c.CreateTopic("kv", 1, topic)
		c.CreateTopic("purged", 1, nil)
		c.CreateTopic("expiring", 1, props{"retention.ms": "2000"})
		c.write("kv", "k", "old")
		c.Produce("purged", 0, 0, 10)
		c.Produce("expiring", 0, 0, 10)
		// The previous part is read between the cut and the copy.
		c.Store.Inject(memstore.Rule{Op: memstore.OpGet, Contains: ".part", Times: 1, Delay: 10 * time.Second})
		var tasks sync.WaitGroup
		var p backupop.Point
		tasks.Go(func() { p = must(c.try()) })
		pause(time.Second)
		tasks.Go(func() {
			var offsets kadm.Offsets
			offsets.AddOffset("purged", 0, 10, -1)
			if err := must(c.Admin().DeleteRecords(c.Context(), offsets)).Error(); err != nil {
				t.Error(err)
			}
		})
		c.write("kv", "k", "new")
		c.churn("kv")
		tasks.Wait()
		found := c.read(p, "")
		found["purged-0"].expect(t, 0, 10)
		found["expiring-0"].expect(t, 0, 10)
		if got := found["kv-0"].table(); !maps.Equal(got, map[string]string{"k": "old"}) {
			t.Errorf("%v", got)
		}
		pause(5 * time.Second)
		found = c.read(c.backup(), "")
		found["purged-0"].expect(t, 10, 10)
		found["expiring-0"].expect(t, 10, 10)
	})
}

func TestPartitionWithoutLeaderFailsTheBackup(t *testing.T) {
	inCluster(t, 3, nil, func(t *testing.T, c cluster) {
		c.CreateTopic("safe", 3, nil)
		c.Produce("safe", 0, 0, 5)
		c.Nodes[0].Kill() // the coordinator
		c.read(c.backup(), "")["safe-0"].expect(t, 0, 5)

		c.Start(c.Nodes[0])
		must(c.Admin().CreateTopic(c.Context(), 1, 1, nil, "single"))
		pause(time.Second)
		c.Leader("single", 0).Kill()
		if _, err := c.try(); err == nil || !strings.Contains(err.Error(), "partition single-0 has no leader") {
			t.Errorf("%v", err)
		}
		if points := c.points(); len(points) != 1 || len(c.keysWith("/begun/")) > 0 {
			t.Errorf("%v, %v", points, c.ObjectKeys())
		}
		optOut := []kadm.AlterConfig{{Name: "ottla.backup.enable", Value: new("false")}}
		must(c.Admin().AlterTopicConfigs(c.Context(), optOut, "single"))
		c.read(c.backup(), "")["safe-0"].expect(t, 0, 5)
	})
}

func TestEveryFailedWriteLeavesACompletePointOrNone(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, c cluster) {
		c.CreateTopic("a", 1, nil)
		const writes = 6 // owner, marker, batches, part, metadata, manifest
		failed := 0
		for i := range writes {
			c.Produce("a", 0, i, i+1)
			c.Store.Inject(memstore.Rule{Op: memstore.OpPut, After: i, Err: objstore.Permanent(memstore.ErrDown)})
			if _, err := c.try(); err != nil && strings.Contains(err.Error(), "the object store failed") {
				failed++
			}
			c.Store.Heal()
			if points := c.points(); len(points) != i {
				t.Fatalf("write %d failed, and there are %d points", i, len(points))
			}
			c.read(c.backup(), "")["a-0"].expect(t, 0, i+1)
		}
		if failed != writes {
			t.Errorf("%d of %d backups failed", failed, writes)
		}
	})
}

func TestMissingObjectIsCopiedAgain(t *testing.T) {
	inCluster(t, 1, nil, func(t *testing.T, c cluster) {
		c.CreateTopic("a", 1, nil)
		c.Produce("a", 0, 0, 5)
		c.backup()
		for _, suffix := range []string{".batches", ".part"} {
			c.Store.Drop(c.keysWith(suffix)...)
			c.read(c.backup(), "")["a-0"].expect(t, 0, 5)
		}
	})
}

func TestScheduleAndRetention(t *testing.T) {
	schedule := props{"ottla.backup.interval.ms": "2000", "ottla.backup.retention.ms": "5000"}
	inCluster(t, 1, schedule, func(t *testing.T, c cluster) {
		c.CreateTopic("a", 1, nil)
		c.CreateTopic("deleted", 1, nil)
		c.Produce("deleted", 0, 0, 50)
		const rounds = 20
		for i := range rounds {
			c.Produce("a", 0, i, i+1)
			pause(2 * time.Second)
		}
		must(c.Admin().DeleteTopic(c.Context(), "deleted"))
		pause(20 * time.Second)
		points := c.points()
		if len(points) < 2 || len(points) > 4 || c.status().AgeMs > 3000 {
			t.Fatalf("%+v, %+v", points, c.status())
		}
		for _, p := range points {
			found := c.read(p, "")["a-0"]
			found.expect(t, 0, rounds)
			if len(found.Pieces) > rounds/2 {
				t.Errorf("%d pieces were not merged", len(found.Pieces))
			}
		}
		stored := 0
		for _, key := range c.keysWith(".batches") {
			data, _ := c.Store.Bytes(key)
			stored += len(data)
		}
		if stored > 2*int(points[0].Bytes) {
			t.Errorf("%d bytes are stored for %d", stored, points[0].Bytes)
		}

		// While backups fail, all points pass their retention.
		c.Store.Inject(memstore.Rule{Op: memstore.OpPut, Err: objstore.Permanent(memstore.ErrDown)})
		pause(20 * time.Second)
		if points = c.points(); len(points) != 1 || !failing(c.Running()) {
			t.Fatalf("%+v, %+v", points, c.status())
		}
		c.read(points[0], "")["a-0"].expect(t, 0, rounds)
		c.Store.Heal()
		wait.Until(c.T, "the end of the condition", func() bool { return !failing(c.Running()) })
	})
}

func TestSecretsAreSealedOrLeftOut(t *testing.T) {
	const password = "hunter2-hunter2"
	inCluster(t, 1, props{"ottla.backup.omit": "secrets"}, func(t *testing.T, c cluster) {
		c.CreateTopic("configs", 1, props{"cleanup.policy": "compact"})
		c.write("configs", "connector-a", `{"properties":{"connector.class":"X","db.password":"`+password+`"}}`)
		user := kadm.UpsertSCRAM{User: "alice", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: password}
		must(c.Admin().AlterUserSCRAMs(c.Context(), nil, []kadm.UpsertSCRAM{user}))
		for _, key := range []string{"", "a key"} {
			c.Stop(c.Nodes[0])
			c.Nodes[0].Props = props{"ottla.backup.key": key}
			c.Start(c.Nodes[0])
			p := c.backup()
			config := c.read(p, key)["configs-0"].table()["connector-a"]
			sealed := key != ""
			if p.SecretCount != 2 || (p.Secrets == backupop.SecretsEncrypted) != sealed ||
				strings.Contains(config, password) != sealed || !strings.Contains(config, "connector.class") {
				t.Errorf("key %q: %+v, %s", key, p, config)
			}
		}
		for _, key := range c.ObjectKeys() {
			if data, _ := c.Store.Bytes(key); bytes.Contains(data, []byte(password)) {
				t.Errorf("%s has the password", key)
			}
		}
	})
}

func TestScheduleGoesOnWhenTheKeyChanges(t *testing.T) {
	const password = "hunter2-hunter2"
	inCluster(t, 1, props{"ottla.backup.interval.ms": "5000"}, func(t *testing.T, c cluster) {
		c.CreateTopic("configs", 1, props{"cleanup.policy": "compact"})
		c.write("configs", "connector-a", `{"properties":{"connector.class":"X","db.password":"`+password+`"}}`)
		for _, key := range []string{"a key", "another key", "${env:UNSET_KEY}"} {
			c.Stop(c.Nodes[0])
			c.Nodes[0].Props = props{"ottla.backup.key": key}
			restarted := time.Now()
			c.Start(c.Nodes[0])
			var newest []*point.Point
			wait.Until(t, "a scheduled point", func() bool {
				newest = slices.DeleteFunc(must(point.List(c.Context(), c.Store)), func(p *point.Point) bool {
					return !p.Time.After(restarted)
				})
				return len(newest) > 0
			})
			// A piece that was sealed with the previous key would fail the check.
			config := c.read(backupop.Point{ID: string(newest[0].ID)}, key)["configs-0"].table()["connector-a"]
			isKey := !strings.HasPrefix(key, "${")
			if strings.Contains(config, password) != isKey || failing(c.Running()) == isKey {
				t.Errorf("key %q: %s, condition: %v", key, config, failing(c.Running()))
			}
		}
	})
}

func TestBrokersMustAgreeOnStoreAndKey(t *testing.T) {
	inCluster(t, 1, props{"remote.log.storage.system.enable": "false"}, func(t *testing.T, c cluster) {
		other := c.Join()
		for want, p := range map[string]props{
			"broker 2 has no ottla.tier.url": {"ottla.tier.url": ""},
			"must name the same store":       {"ottla.tier.url": "file:///own"},
			"ottla.backup.key differs":       {"ottla.backup.key": "own"},
		} {
			c.Stop(other)
			other.Props = p
			c.Start(other)
			pause(time.Second)
			if _, err := backupop.Run(c.Context(), c.client.Broker(1), nil); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%v: %v", p, err)
			}
		}
		c.Stop(other)
		other.Props = props{"ottla.backup.interval.ms": "1000"}
		c.Start(other)
		wait.Until(c.T, "the report that the coordinator has no interval", func() bool { return failing(other) })
	})
}

func TestDedicatedControllerAndManyPartitions(t *testing.T) {
	suite.Bulk(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := tiertest.New(t, 1, nil)
		controller := nodes.Nodes[0]
		controller.Props = props{
			"process.roles":        "controller",
			"listeners":            "CONTROLLER://n1:9093",
			"advertised.listeners": "CONTROLLER://n1:9093",
		}
		nodes.Start(controller)
		nodes.Join()
		nodes.Join()
		c := cluster{nodes, nodes.Client()}
		const partitions = 10_000
		must(c.Admin().CreateTopic(c.Context(), partitions, 1, nil, "wide"))
		var records []*kgo.Record
		for i := 0; i < partitions; i += 10 {
			records = append(records, &kgo.Record{Topic: "wide", Partition: int32(i), Value: []byte(tiertest.Value(0))})
		}
		must(c.client.ProduceSync(c.Context(), records...).First())
		p := c.backup()
		c.read(p, "")["wide-9990"].expect(t, 0, 1)
		if keys := c.keysWith(p.ID + "/"); p.Partitions != partitions || len(keys) > 5 {
			t.Errorf("%+v, %d objects", p, len(keys))
		}
	})
}
