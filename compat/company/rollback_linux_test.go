package company_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// A cluster with a capture, a view, a queue and backups is upgraded halfway under load, rolled back, and then upgraded
// completely. Its files stay as the latest release's `ottla init` wrote them. No record may be deleted, every pipeline
// must keep up with each mix of releases, and Read on * must not reach secret topics.
func TestUpgradeRollBackAndUpgrade(t *testing.T) {
	testbed.Require(t)
	c := &cluster{t: t, name: "prod", program: testbed.OttlaAt(t, testbed.LatestRelease())}
	released := c.program
	c.prepare(productionPorts, []string{"log.retention.check.interval.ms=1000", "log.initial.task.delay.ms=0"})
	c.start(c.nodes...)
	s := &soak{t: t, prod: c}
	apps := s.createApplications()
	db := s.captureDatabase()
	jobs := apps.createQueue()
	c.createApp(analyst, "--consume", ledgerTopics()[0])
	c.run("acl", "add", "--principal", "User:"+analyst, "--operation", "read", "--topic", "*")

	load := newTasks(t)
	apps.start(load)
	jobs.start()
	keepsUp := func() {
		db.change()
		db.awaitCopies()
		jobs.awaitProgress()
		c.await("", "backup")
	}
	keepsUp()
	current := testbed.Ottla(t)
	for _, step := range []struct {
		node    int
		program string
	}{{0, current}, {1, current}, {1, released}, {0, released}, {2, current}, {0, current}, {1, current}} {
		t.Logf("node %d gets %s", step.node+1, step.program)
		c.program = step.program
		c.replaceNode(c.nodes[step.node], step.program)
		keepsUp()
	}
	c.raiseFeatures()
	c.eventually(func() error {
		_, err := c.try("consume", "connect-configs", "--end", "--command-config", c.settings(analyst))
		if err == nil || !strings.Contains(err.Error(), "connect-configs") {
			return fmt.Errorf("Read on * still reaches the connectors' configs: %v", err)
		}
		return nil
	})
	keepsUp()

	load.stop()
	apps.verify()
	db.verify()
	jobs.verify()
	c.checkNothingDeleted()
	c.await("", "cluster", "health")
	n := c.nodes[0]
	testbed.Run(t, n.command("restore", c.store(), "--verify", "--config", n.properties()))
	s.printFigures()
}

const (
	analyst    = "analyst"
	queueGroup = temporaryPrefix + "queue" // the application has the rights to this prefix
)

// checkNothingDeleted checks that the topics of the applications and the capture start at offset 0.
func (c *cluster) checkNothingDeleted() {
	client := c.client(admin)
	defer client.Close()
	topics := append(ledgerTopics(), "shop.public.orders", "totals")
	starts, err := kadm.NewClient(client).ListStartOffsets(c.t.Context(), topics...)
	check(c.t, errors.Join(err, starts.Error()))
	starts.Each(func(start kadm.ListedOffset) {
		if start.Offset != 0 {
			c.t.Errorf("%s-%d starts at %d", start.Topic, start.Partition, start.Offset)
		}
	})
}

// A queue is a share group that takes each record of the applications as a job.
type queue struct {
	*applications
	done map[int]int // 1 for each ID that the worker has got, because a job may be delivered again; guarded by mu
}

func (a *applications) createQueue() *queue {
	a.prod.run("config", "set", "group", queueGroup,
		"share.auto.offset.reset=earliest", "share.isolation.level=read_committed")
	return &queue{applications: a, done: map[int]int{}}
}

// start runs the worker until the test ends. A poll accepts the jobs of the poll before it.
func (q *queue) start() {
	worker := q.prod.client(appUser, kgo.ShareGroup(queueGroup), kgo.ConsumeTopics(ledgerTopics()...))
	q.t.Cleanup(worker.Close)
	newTasks(q.t).every(10*time.Millisecond, func() error {
		ctx, cancel := context.WithTimeout(q.t.Context(), time.Second)
		defer cancel()
		fetches := worker.PollFetches(ctx)
		q.mu.Lock()
		defer q.mu.Unlock()
		fetches.EachRecord(func(r *kgo.Record) { q.done[idOf(r)] = 1 })
		return nil // the worker retries after an error, and verify finds a job that it never got
	})
}

func (q *queue) count() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.done)
}

// awaitProgress waits until the worker has got more jobs than were acknowledged when it was called.
func (q *queue) awaitProgress() {
	want := q.ledger.count(acknowledged)
	wait.Until(q.t, "the queue to keep up", func() bool { return q.count() > want })
}

// verify runs when the load has stopped.
func (q *queue) verify() {
	wait.For(q.t, "the queue has run every job", func() error {
		q.mu.Lock()
		defer q.mu.Unlock()
		return q.ledger.compare(q.done)
	})
	q.figure("jobs of the queue", q.count())
}
