package standby_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
	"ottla.dev/ottla/internal/test/wait"
)

func TestResyncIntoATransactionGivesItTheNewOutcome(t *testing.T) {
	props := memcluster.Props{
		"log.roll.ms":                         "1000",
		"log.cleaner.backoff.ms":              "500",
		"log.initial.task.delay.ms":           "0",
		"log.retention.check.interval.ms":     "1000",
		"ottla.tier.url":                      "s3://bucket",
		"remote.log.storage.system.enable":    "true",
		"remote.log.manager.task.interval.ms": "1000",
	}
	for kind, configs := range map[string]memcluster.Props{
		"compacted": {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"},
		"uploaded":  {"remote.storage.enable": "true", "local.retention.ms": "120000"},
	} {
		t.Run(kind, func(t *testing.T) {
			withPair(t, 1, props, func(t *testing.T, p *standbytest.Pair) {
				p.A.CreateTopic("orders", 1, nil)
				def := p.B.Standby(name, p.A)
				def.TopicConfigs = configs
				p.B.MustCreate(standbyop.CreateRequest{Standby: def})
				resyncIntoATransaction(t, p)
			})
		})
	}
}

// resyncIntoATransaction has the source lose a commit that its standby has relied on, and then abort the transaction.
func resyncIntoATransaction(t *testing.T, p *standbytest.Pair) {
	write := func(client *kgo.Client, value string) {
		record := &kgo.Record{Topic: "orders", Key: []byte("key"), Value: []byte(value)}
		must(t, client.ProduceSync(p.A.Context(), record).FirstErr())
	}
	write(producer(p.A), "old")
	open := producer(p.A, kgo.TransactionalID("open"), kgo.TransactionTimeout(10*time.Minute))
	must(t, open.BeginTransaction())
	write(open, "new")
	p.B.AwaitCheckpoint(name)
	source := p.A.Node(1)
	older := source.Disk.CrashClone(nil)
	pass(2 * time.Second) // so that the marker starts a segment
	must(t, open.EndTransaction(p.A.Context(), kgo.TryCommit))
	copied := p.B.Node(1).Broker().Topic("orders").Partition(0)
	wait.Until(t, "compaction or an upload", func() bool {
		return copied.RewindFloor() == 2 || copied.Tiered() && copied.Chain().End == 2
	})

	source.Kill()
	source.Disk = older
	p.A.Start(source)
	_, _, err := producer(p.A, kgo.TransactionalID("open")).ProducerID(p.A.Context())
	must(t, err)
	awaitState(p.B, condition.Failed, "orders-0 has stopped")
	if copied.Tiered() { // the stop is inside the transaction, as one from before an upgrade is
		equal(t, "agreed offset", mirror.OfPartition(p.B.Node(1).Image(), copied.ID()).Stop.Agreed, 2)
	}
	_, err = p.B.Resync(standbyop.ResyncRequest{Name: name, Execute: true})
	must(t, err)
	p.B.AwaitCheckpoint(name)
	if copied.Tiered() {
		pass(3 * time.Minute) // until only the store has the records
	}
	equal(t, "records", records(p.B, "orders", 0), "0=old")
}

func TestResyncRestoresAKeyThatTheSourceHadReplacedWithALostRecord(t *testing.T) {
	for kind, restarts := range map[string]bool{"same leader": false, "restarted standby": true} {
		t.Run(kind, func(t *testing.T) {
			withPair(t, 1, quickCompaction(), func(t *testing.T, p *standbytest.Pair) {
				copyHoleAndLoseItsReason(t, p, restarts)
				status := awaitState(p.B, condition.Failed, "orders-0 has stopped")
				if status.Checkpoint != nil {
					t.Errorf("the copy that lacks the key has the checkpoint %+v", status.Checkpoint)
				}
				_, err := p.B.Resync(standbyop.ResyncRequest{Name: name, Execute: true})
				must(t, err)
				p.B.AwaitCheckpoint(name)
				equal(t, "the first record", strings.Fields(records(p.B, "orders", 0))[0], "0=old")
			})
		})
	}
}

func quickCompaction() memcluster.Props {
	return memcluster.Props{"log.roll.ms": "1000", "log.cleaner.backoff.ms": "500", "log.initial.task.delay.ms": "0"}
}

func writeOrder(s *standbytest.Site, key, value string) error {
	client := producer(s, kgo.ProducerBatchCompression(kgo.NoCompression()))
	record := &kgo.Record{Topic: "orders", Key: []byte(key), Value: []byte(value)}
	return client.ProduceSync(s.Context(), record).FirstErr()
}

// copyHole has the source compact offset 0 away, and returns when the standby has the hole, but not the later record.
// forget kills the source, and gives it a disk without that record.
func copyHole(t *testing.T, p *standbytest.Pair) (forget func()) {
	const fillers = 4
	p.A.CreateTopic("orders", 1, memcluster.Props{"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"})
	write := func(key, value string) {
		must(t, writeOrder(p.A, key, value))
		pass(2 * time.Second) // so that the next one starts a segment
	}
	write("key", "old")
	for i := range fillers { // the first response has only one of them
		write(fmt.Sprint(i), strings.Repeat("x", 800_000))
	}
	source := p.A.Node(1)
	older := source.Disk.CrashClone(nil)
	write("key", "lost")
	write("other", "lost")
	wait.Until(t, "compaction", func() bool { return !strings.HasPrefix(records(p.A, "orders", 0), "0=") })

	p.SetDelay(200 * time.Millisecond)
	p.B.Follow(name, p.A)
	standby := p.B.Node(1)
	wait.Until(t, "a part of the copy", func() bool { return standby.Broker().Topic("orders").Partition(0).High() > 0 })
	return func() {
		source.Kill()
		source.Disk = older
	}
}

// copyHoleAndLoseItsReason has the source lose the later record of copyHole before that is copied.
func copyHoleAndLoseItsReason(t *testing.T, p *standbytest.Pair, restartsStandby bool) {
	forget := copyHole(t, p)
	p.Cut(true)
	forget()
	p.A.Start(p.A.Node(1))
	for range 3 { // the log passes its former end
		must(t, writeOrder(p.A, "other", "new"))
		pass(2 * time.Second)
	}
	if restartsStandby {
		p.B.Stop(p.B.Node(1))
		p.B.Start(p.B.Node(1))
	}
	p.Cut(false)
}
