package worker_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/memcluster"
)

const (
	deleteRetention = 3 * time.Minute
	missedTombstone = "compaction may have removed tombstones from rows-0, at offset 1 or later"
)

// tombstoneTest runs a test with the compacted topic "rows", whose first record has the key "k".
func tombstoneTest(t *testing.T, name string, retention time.Duration, run func(*lossRig)) {
	t.Run(name, func(t *testing.T) {
		lossTest(t, 1, func(r *lossRig) {
			r.cluster.CreateTopic("rows", 1, memcluster.Props{
				"cleanup.policy":            "compact",
				"segment.ms":                "500",
				"min.cleanable.dirty.ratio": "0.01",
				"delete.retention.ms":       strconv.FormatInt(retention.Milliseconds(), 10),
			})
			r.write("k", []byte("row"))
			run(r)
		})
	})
}

func (r *lossRig) write(key string, value []byte) {
	producer := r.producer()
	defer producer.Close()
	r.check(producer.ProduceSync(r.Context(), &kgo.Record{Topic: "rows", Key: []byte(key), Value: value}).FirstErr())
	r.pass(time.Second)
}

// compact writes records of which compaction leaves two.
func (r *lossRig) compact() {
	for range 3 {
		r.write("other", []byte("other"))
	}
	r.pass(settled)
}

// deleteRow writes a tombstone for "k", and waits until compaction has removed it.
func (r *lossRig) deleteRow() {
	r.write("k", nil)
	r.compact()
	r.pass(deleteRetention)
	r.compact()
}

func (r *lossRig) commitAsJava(offset int64) {
	var offsets kadm.Offsets
	offsets.AddOffset("rows", 0, offset, -1)
	r.check(r.admin.CommitAllOffsets(r.Context(), "connect-c", offsets))
}

func (r *lossRig) copyRows(more ...string) {
	r.configure(append([]string{"table", "true", "topics", "rows"}, more...)...)
}

func TestATableSinkWarnsIfItMayHaveMissedATombstone(t *testing.T) {
	tombstoneTest(t, "stopped", deleteRetention, func(r *lossRig) {
		r.copyRows()
		r.whileStopped(r.deleteRow)
		r.expectReceived("row other other")
		r.expect("RUNNING", missedTombstone, "set ottla.accept.loss=1")
		r.restartWorker()
		r.expect("RUNNING", missedTombstone)
		r.copyRows("ottla.accept.loss", "1")
		r.whileStopped(r.compact)
		r.expect("RUNNING")
	})
	tombstoneTest(t, "blocked", deleteRetention, func(r *lossRig) {
		r.blocked = make(chan struct{})
		r.copyRows()
		r.write("buffered", []byte("buffered")) // the consumer fetches one more while Put waits
		r.deleteRow()
		close(r.blocked)
		r.pass(settled)
		r.expectReceived("row buffered other other")
		r.expect("RUNNING", "tombstones from rows-0, at offset 2 or later")
	})
	tombstoneTest(t, "taken over", deleteRetention, func(r *lossRig) {
		r.commitAsJava(1)
		r.write("old", []byte("old"))
		r.deleteRow()
		r.copyRows()
		r.expect("RUNNING", "tombstones from rows-0, at offset 2 or later")
	})
}

func TestASinkThatCannotHaveMissedATombstoneDoesNotWarn(t *testing.T) {
	tombstoneTest(t, "idle", deleteRetention, func(r *lossRig) {
		r.copyRows()
		r.pass(2 * deleteRetention)
		r.whileStopped(r.compact)
		r.expectReceived("row other other")
		r.expect("RUNNING")
	})
	tombstoneTest(t, "empty target", 0, func(r *lossRig) {
		r.write("kept", []byte("kept"))
		r.deleteRow()
		r.putTime = time.Second
		r.copyRows("consumer.override.max.poll.records", "1")
		r.expectReceived("kept other other")
		r.expect("RUNNING")
	})
	tombstoneTest(t, "no gap", deleteRetention, func(r *lossRig) {
		r.copyRows()
		r.whileStopped(func() {
			r.write("new", []byte("new"))
			r.pass(deleteRetention)
		})
		r.expect("RUNNING")
	})
	tombstoneTest(t, "no table", deleteRetention, func(r *lossRig) {
		r.copyRows("table", "false")
		r.whileStopped(r.deleteRow)
		r.expect("RUNNING")
	})
	t.Run("not compacted", func(t *testing.T) {
		lossTest(t, 1, func(r *lossRig) {
			r.cluster.CreateTopic("rows", 1, memcluster.Props{"delete.retention.ms": "0"})
			r.write("k", []byte("row"))
			r.copyRows()
			r.whileStopped(func() {
				producer := r.producer(kgo.TransactionalID("t"))
				r.check(producer.BeginTransaction())
				r.check(producer.ProduceSync(r.Context(), &kgo.Record{Topic: "rows"}).FirstErr())
				r.check(producer.EndTransaction(r.Context(), kgo.TryAbort))
				r.write("k", []byte("next"))
			})
			r.expectReceived("row next")
			r.expect("RUNNING")
		})
	})
}

func TestASinkWithoutDescribeConfigsAssumesThatTombstonesStayForADay(t *testing.T) {
	withACLs := memcluster.Props{
		"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found": "true",
	}
	for behind, warnings := range map[time.Duration][]string{
		23 * time.Hour: nil,
		25 * time.Hour: {missedTombstone, "without DescribeConfigs"},
	} {
		lossTestWith(t, 1, withACLs, func(r *lossRig) {
			r.cluster.CreateTopic("rows", 1, memcluster.Props{
				"cleanup.policy": "compact", "segment.ms": "500", "min.cleanable.dirty.ratio": "0.01",
			})
			for _, key := range []string{"read", "k", "k", "active"} {
				record := &kgo.Record{Topic: "rows", Key: []byte(key), Value: []byte(key)}
				record.Timestamp = time.Now().Add(-behind)
				r.check(r.producer().ProduceSync(r.Context(), record).FirstErr())
				r.pass(settled)
			}
			r.commitAsJava(1)
			for _, acl := range []*kadm.ACLBuilder{
				kadm.NewACLs().Allow("User:*").AllowHosts("*").Operations(kadm.OpAll),
				kadm.NewACLs().Deny("User:*").DenyHosts("*").Operations(kadm.OpDescribeConfigs),
			} {
				acl.Topics("rows").ResourcePatternType(kadm.ACLPatternLiteral)
				_, err := r.admin.CreateACLs(r.Context(), acl)
				r.check(err)
			}
			r.copyRows()
			r.expectReceived("k active")
			r.expect("RUNNING", warnings...)
		})
	}
}
