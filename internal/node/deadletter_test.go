package node_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/health"
)

func TestDeadLettersWaitForAUsableTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const topicKey = "errors.deadletterqueue.topic.name"
		q := newJobQueue(t)
		q.startAtZero()
		worker := q.worker()
		reject := func() {
			q.submit(0, strings.Repeat("bad", 1000), 1) // too large for a copy, which must not stop the partition
			worker.PollFetches(q.ctx).Records()[0].Ack(kgo.AckReject)
			q.must(worker.FlushAcks(q.ctx))
			time.Sleep(30 * time.Second)
		}
		expectHealth := func(cause string, want bool) {
			t.Helper()
			cluster, err := admin.New(q.cl, admin.Options{}).InspectCluster(q.ctx)
			q.must(err)
			if got := fmt.Sprint(health.Problems(cluster)); strings.Contains(got, cause) != want {
				t.Errorf("the health is %s; want %q in it: %t", got, cause, want)
			}
		}
		q.must(q.configureGroup("workers", "errors.deadletterqueue.copy.record.enable", "true"))
		q.must(q.configureGroup("workers", topicKey, "dlq.jobs"))
		reject()
		expectHealth("jobs-0 of share group workers: dlq.jobs does not exist", true)
		q.CreateTopic("dlq.jobs", 1, map[string]string{
			"errors.deadletterqueue.group.enable": "true",
			"max.message.bytes":                   "1000",
		})
		q.awaitPositions("1+0")
		expectHealth("dead letters", false)

		q.CreateTopic("dlq.closed", 1, nil)
		q.must(q.configureGroup("workers", topicKey, "dlq.closed"))
		reject()
		expectHealth("dlq.closed lacks errors.deadletterqueue.group.enable=true", true)
		q.must(q.configureGroup("workers", topicKey, ""))
		q.awaitPositions("2+0")

		ends, err := q.adm.ListEndOffsets(q.ctx, "dlq.jobs", "dlq.closed")
		q.must(err)
		if ends["dlq.jobs"][0].Offset != 1 || ends["dlq.closed"][0].Offset != 0 {
			t.Errorf("the dead-letter topics end at %v, want one letter in dlq.jobs", ends)
		}
	})
}

func TestDeadLettersOfADeletedGroupStopWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newJobQueue(t)
		q.startAtZero()
		q.must(q.configureGroup("workers", "errors.deadletterqueue.topic.name", "dlq.jobs"))
		worker := q.worker()
		q.submit(0, "bad", 1)
		worker.PollFetches(q.ctx).Records()[0].Ack(kgo.AckReject)
		q.must(worker.FlushAcks(q.ctx))
		worker.Close()
		a := admin.New(q.cl, admin.Options{})
		waiting := func() bool {
			time.Sleep(30 * time.Second)
			cluster, err := a.InspectCluster(q.ctx)
			q.must(err)
			return strings.Contains(fmt.Sprint(health.Problems(cluster)), "dead letters")
		}
		if !waiting() {
			t.Fatal("the dead letter of a group without members does not wait")
		}
		q.must(a.DeleteGroup(q.ctx, "workers"))
		if waiting() {
			t.Error("the dead letter of a deleted group still waits")
		}
	})
}
