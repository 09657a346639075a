package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/wait"
)

const (
	applicationRate = 200 // records per second
	readLimit       = 20 * time.Second
)

// An application is an idempotent producer and a group with one member, on a topic of their own. It runs at the source
// until that rejects a record or is lost, and then at the standby.
type application struct {
	*stream

	// rejected is when the first record that the source has not acknowledged was due.
	rejected time.Time
	// writable is when each partition of the standby had acknowledged a record.
	writable time.Time
}

func newApplication(topic string) *application {
	return &application{stream: &stream{topic: topic, rate: applicationRate, burst: 1}}
}

func (a *application) consumer(ctx context.Context, at *site) (*kgo.Client, error) {
	return connect(ctx, at.near, kgo.ConsumeTopics(a.topic), kgo.ConsumerGroup(a.topic))
}

// runAtSource stops cleanly once the topic is read-only, and abruptly when ctx ends.
func (a *application) runAtSource(ctx context.Context, source *site) error {
	producer, err := a.producer(ctx, source.near)
	if err != nil {
		return err
	}
	defer producer.Close()
	consumer, err := a.consumer(ctx, source)
	if err != nil {
		return err
	}
	defer consumer.Close()
	stopConsumer := a.consume(ctx, consumer)
	produceErr := a.produce(ctx, producer)
	consumeErr := stopConsumer()
	switch {
	case ctx.Err() != nil:
		return nil
	case !errors.Is(produceErr, kerr.PolicyViolation):
		return produceErr
	}
	return cmp.Or(consumeErr, producer.Flush(ctx), consumer.CommitUncommittedOffsets(ctx))
}

// runAtStandby writes to each partition, repeats what the source has not acknowledged, and reads until the group has all
// of that.
func (a *application) runAtStandby(ctx context.Context, standby *site) error {
	unacknowledged := a.unacknowledged()
	if len(unacknowledged) > 0 {
		a.rejected = a.history()[unacknowledged[0]].due
	}
	producer, err := a.producer(ctx, standby.near)
	if err != nil {
		return err
	}
	defer producer.Close()
	began := time.Now()
	for range topicPartitions {
		a.add(began)
	}
	// One record is enough to find the promotion, and costs the nodes less than all of them.
	for _, limit := range []int{1, len(unacknowledged) + topicPartitions} {
		err := wait.Every(ctx, pollInterval, waitLimit, func() error { return a.repeat(producer, limit) })
		if err != nil {
			return fmt.Errorf("writing to the standby: %w", err)
		}
	}
	a.writable = time.Now()

	consumer, err := a.consumer(ctx, standby)
	if err != nil {
		return err
	}
	defer consumer.Close()
	stopConsumer := a.consume(ctx, consumer)
	// Each partition has a new record after all that were copied.
	err = wait.Every(ctx, pollInterval, readLimit, wait.True(func() bool {
		return a.count(func(e entry) bool { return e.acknowledged.After(began) && e.isUnread() }) == 0
	}))
	if err := cmp.Or(stopConsumer(), err); err != nil {
		return fmt.Errorf("reading the new records: %w", err)
	}
	return nil
}

func (a *application) unacknowledged() (numbers []int) {
	for number, e := range a.history() {
		if e.acknowledged.IsZero() {
			numbers = append(numbers, number)
		}
	}
	return numbers
}

// repeat sends some of the unacknowledged records, and waits for the outcomes.
func (a *application) repeat(producer *kgo.Client, limit int) error {
	numbers := a.unacknowledged()
	numbers = numbers[:min(limit, len(numbers))]
	errs := make([]error, len(numbers))
	var inFlight sync.WaitGroup
	for i, number := range numbers {
		inFlight.Add(1)
		a.send(producer, number, func(err error) {
			errs[i] = err
			inFlight.Done()
		})
	}
	inFlight.Wait()
	return cmp.Or(errs...)
}

// firstRejected returns the time from which the source has not accepted writes.
func firstRejected(all []*application) time.Time {
	return slices.MinFunc(all, func(a, b *application) int { return a.rejected.Compare(b.rejected) }).rejected
}

// lastWritable returns the time at which all partitions of the standby had accepted a write.
func lastWritable(all []*application) time.Time {
	return slices.MaxFunc(all, func(a, b *application) int { return a.writable.Compare(b.writable) }).writable
}
