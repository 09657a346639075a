package company_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

const (
	appUser = "app"
	// temporaryPrefix starts the names of the topics and groups that are deleted again.
	temporaryPrefix = "tmp-"
	billingGroup    = "billing"
	recordsPerWrite = 20
)

// ledgerTopics returns the topics whose records are in the ledger. Transactions write to both, and the plain producer
// to the first.
func ledgerTopics() []string { return []string{"events", "payments"} }

// applications are the Kafka clients of a soak. They have franz-go's default retries, and must get no error.
type applications struct {
	*soak
	login  []kgo.Opt
	ledger ledger

	members, jobs atomic.Int64 // that have finished

	mu     sync.Mutex
	billed map[int]int // 1 for each ID that billingGroup has read; a group may repeat records in a rebalance
}

func (s *soak) createApplications() *applications {
	for _, topic := range ledgerTopics() {
		s.prod.run("topic", "create", topic, "--partitions", "3")
	}
	rights := []string{"--group", billingGroup, "--group", temporaryPrefix + "*", "--transactional-id", appUser}
	for _, topic := range append(ledgerTopics(), temporaryPrefix+"*") {
		rights = append(rights, "--produce", topic, "--consume", topic)
	}
	s.prod.createApp(appUser, rights...)
	return &applications{soak: s, login: s.prod.login(appUser), billed: map[int]int{}}
}

func (a *applications) start(load *tasks) {
	// Without compression, a disk that keeps these records grows by far more than the tolerance of the usage check.
	uncompressed := kgo.ProducerBatchCompression(kgo.NoCompression())
	plain := a.prod.client(appUser, uncompressed)
	transactional := a.prod.client(appUser, uncompressed, kgo.TransactionalID(appUser))
	operator := a.prod.client(admin)
	for _, client := range []*kgo.Client{plain, transactional, operator} {
		a.t.Cleanup(client.Close)
	}
	every := func(pause time.Duration, what string, step func(ctx context.Context, round int) error) {
		round := 0
		load.every(pause, func() error {
			ctx, cancel := context.WithTimeout(a.t.Context(), wait.Limit)
			defer cancel()
			round++
			if err := step(ctx, round); err != nil {
				return fmt.Errorf("%s, round %d: %w", what, round, err)
			}
			return nil
		})
	}
	every(250*time.Millisecond, "the producer", func(ctx context.Context, _ int) error { return a.produce(ctx, plain) })
	every(time.Second, "the transactional producer", func(ctx context.Context, round int) error {
		return a.transact(ctx, transactional, round%5 != 0)
	})
	for _, lifetime := range []time.Duration{17 * time.Second, 29 * time.Second} {
		every(3*time.Second, "a member", func(ctx context.Context, _ int) error { return a.bill(ctx, lifetime) })
	}
	every(10*time.Second, "the job", func(ctx context.Context, round int) error {
		return a.runJob(ctx, kadm.NewClient(operator), round)
	})
}

func (a *applications) progress() string {
	return fmt.Sprintf("%d records acknowledged, %d aborted; %d members came and went; %d topics and groups deleted",
		a.ledger.count(acknowledged), a.ledger.count(aborted), a.members.Load(), a.jobs.Load())
}

// valueOf returns the 500 bytes of the record with an ID.
func valueOf(id int) []byte { return bytes.Repeat(fmt.Appendf(nil, "%9d ", id), 50) }

// idOf returns -1, which no producer has sent, for a corrupt record.
func idOf(r *kgo.Record) int {
	id, err := strconv.Atoi(string(r.Key))
	if err != nil || !bytes.Equal(r.Value, valueOf(id)) {
		return -1
	}
	return id
}

// write spreads recordsPerWrite records over topics.
func write(ctx context.Context, client *kgo.Client, firstID int, topics ...string) error {
	var records []*kgo.Record
	for id := firstID; id < firstID+recordsPerWrite; id++ {
		records = append(records, &kgo.Record{
			Topic: topics[id%len(topics)],
			Key:   fmt.Append(nil, id),
			Value: valueOf(id),
		})
	}
	return client.ProduceSync(ctx, records...).FirstErr()
}

func (a *applications) produce(ctx context.Context, client *kgo.Client) error {
	first := a.ledger.reserve(recordsPerWrite)
	if err := write(ctx, client, first, ledgerTopics()[0]); err != nil {
		return err
	}
	a.ledger.settle(first, recordsPerWrite, acknowledged)
	return nil
}

func (a *applications) transact(ctx context.Context, client *kgo.Client, commit kgo.TransactionEndTry) error {
	if err := client.BeginTransaction(); err != nil {
		return err
	}
	first := a.ledger.reserve(recordsPerWrite)
	if err := write(ctx, client, first, ledgerTopics()...); err != nil || !commit {
		a.ledger.settle(first, recordsPerWrite, aborted)
		return errors.Join(err, client.EndTransaction(ctx, kgo.TryAbort))
	}
	if err := client.EndTransaction(ctx, kgo.TryCommit); err != nil {
		return err
	}
	a.ledger.settle(first, recordsPerWrite, acknowledged)
	return nil
}

// consumer returns a client of the application that reads committed records in a group.
func (a *applications) consumer(group string, options ...kgo.Opt) (*kgo.Client, error) {
	options = append(options, kgo.ConsumerGroup(group), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	return kgo.NewClient(slices.Concat(a.login, options)...)
}

// bill runs one member of billingGroup.
func (a *applications) bill(ctx context.Context, lifetime time.Duration) error {
	client, err := a.consumer(billingGroup, kgo.ConsumeTopics(ledgerTopics()...))
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, lifetime)
	defer cancel()
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		a.mu.Lock()
		fetches.EachRecord(func(r *kgo.Record) { a.billed[idOf(r)] = 1 })
		a.mu.Unlock()
		if err := fetches.Err(); err != nil && ctx.Err() == nil {
			return err
		}
	}
	a.members.Add(1)
	return nil
}

// runJob creates a topic, passes records through it with a new group, and deletes the group and the topic.
func (a *applications) runJob(ctx context.Context, operator *kadm.Client, round int) error {
	name := fmt.Sprint(temporaryPrefix, round)
	if _, err := operator.CreateTopic(ctx, 2, 3, nil, name); err != nil {
		return fmt.Errorf("creating the topic: %w", err)
	}
	options := []kgo.Opt{kgo.ConsumeTopics(name)}
	if round%2 == 0 {
		options = append(options, kgo.ServerSideBalancer())
	}
	client, err := a.consumer(name, options...)
	if err != nil {
		return err
	}
	err = passRecords(ctx, client, name)
	client.Close()
	if err != nil {
		return err
	}
	if err := deleteGroup(ctx, operator, name); err != nil {
		return fmt.Errorf("deleting the group: %w", err)
	}
	if _, err := operator.DeleteTopic(ctx, name); err != nil {
		return fmt.Errorf("deleting the topic: %w", err)
	}
	a.jobs.Add(1)
	return nil
}

// deleteGroup retries where franz-go does not: if its search for the coordinator goes to a node that has restarted.
func deleteGroup(ctx context.Context, operator *kadm.Client, group string) error {
	return wait.Poll(ctx, wait.Limit, func() error {
		_, err := operator.DeleteGroup(ctx, group)
		if _, noResponse := errors.AsType[*kadm.ShardErrors](err); noResponse || err == nil {
			return err
		}
		return wait.Stop(err)
	})
}

func passRecords(ctx context.Context, client *kgo.Client, topic string) error {
	if err := write(ctx, client, 0, topic); err != nil {
		return err
	}
	var written ledger
	written.settle(written.reserve(recordsPerWrite), recordsPerWrite, acknowledged)
	seen := map[int]int{}
	for len(seen) < recordsPerWrite {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		fetches.EachRecord(func(r *kgo.Record) { seen[idOf(r)]++ })
	}
	return errors.Join(written.compare(seen), client.CommitUncommittedOffsets(ctx))
}

// verify runs when the load has stopped.
func (a *applications) verify() {
	a.figure("applications", a.progress())
	if a.ledger.count(acknowledged) == 0 || a.ledger.count(aborted) == 0 || a.members.Load() == 0 ||
		a.jobs.Load() == 0 {
		a.t.Errorf("an application has done nothing: %s", a.progress())
	}
	a.verifyRecords(a.prod)
	wait.For(a.t, "the group has read every record", func() error {
		return errors.Join(a.bill(a.t.Context(), 10*time.Second), a.ledger.compare(a.billed))
	})
}

// verifyRecords reads a cluster's topics up to the end offsets of the production cluster.
func (a *applications) verifyRecords(c *cluster) {
	ctx, cancel := context.WithTimeout(a.t.Context(), testbed.Timeout)
	defer cancel()
	source := a.prod.client(admin)
	defer source.Close()
	ends, err := kadm.NewClient(source).ListEndOffsets(ctx, ledgerTopics()...)
	check(a.t, errors.Join(err, ends.Error()))
	unread := ends.Offsets()

	// The last offset of a partition can be a transaction's marker.
	reader := c.client(admin, kgo.ConsumeTopics(ledgerTopics()...), kgo.KeepControlRecords(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer reader.Close()
	seen := map[int]int{}
	for len(unread) > 0 {
		fetches := reader.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			a.t.Fatalf("reading %s up to %v: %v", c.name, unread, err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if !r.Attrs.IsControl() {
				seen[idOf(r)]++
			}
			if r.Offset+1 >= ends[r.Topic][r.Partition].Offset {
				unread.Delete(r.Topic, r.Partition)
			}
		})
	}
	a.figure("records read from "+c.name, len(seen))
	if err := a.ledger.compare(seen); err != nil {
		a.t.Errorf("%s: %v", c.name, err)
	}
}
