package main

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sys/retry"
)

const (
	recordBytes = 1000
	// linger is the default of Kafka's Java producer.
	linger = 5 * time.Millisecond
)

// A stream produces numbered records to the partitions of a topic in turn, and notes what becomes of each.
type stream struct {
	topic string
	rate  int // records per second
	burst int // records that are due together, and go to one partition

	mu      sync.Mutex
	entries []entry // by number
}

// An entry is the history of a record. The time of what has not happened is zero.
type entry struct {
	due, acknowledged, read time.Time
	reads                   int
}

func (s *stream) producer(ctx context.Context, addrs []string) (*kgo.Client, error) {
	return connect(ctx, addrs,
		kgo.DefaultProduceTopic(s.topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerLinger(linger),
	)
}

// add returns the number of a new record.
func (s *stream) add(due time.Time) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.entries = append(s.entries, entry{due: due})
	return len(s.entries) - 1
}

func (s *stream) history() []entry {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.entries)
}

// send produces a record without waiting, and calls done with the outcome.
func (s *stream) send(producer *kgo.Client, number int, done func(error)) {
	r := &kgo.Record{Partition: int32(number / s.burst % topicPartitions), Value: make([]byte, recordBytes)}
	binary.BigEndian.PutUint64(r.Value, uint64(number))
	producer.Produce(producer.Context(), r, func(_ *kgo.Record, err error) {
		if err == nil {
			s.mu.Lock()
			s.entries[number].acknowledged = time.Now()
			s.mu.Unlock()
		}
		done(err)
	})
}

// produce sends new records until ctx ends or one fails, and returns the cause. The last ones may still be in flight.
func (s *stream) produce(ctx context.Context, producer *kgo.Client) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	done := func(err error) {
		if err != nil {
			fail(err)
		}
	}
	interval := time.Second * time.Duration(s.burst) / time.Duration(s.rate)
	for due := time.Now(); ctx.Err() == nil; due = due.Add(interval) {
		if retry.Sleep(ctx, time.Until(due)) != nil {
			break
		}
		for range s.burst {
			s.send(producer, s.add(due), done)
		}
	}
	return context.Cause(ctx)
}

// consume reads until stop is called, which returns the first error of a fetch.
func (s *stream) consume(ctx context.Context, consumer *kgo.Client) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	var failure error
	running.Go(func() {
		for ctx.Err() == nil && failure == nil {
			fetches := consumer.PollFetches(ctx)
			s.noteReads(fetches)
			if ctx.Err() == nil {
				failure = fetches.Err()
			}
		}
	})
	return func() error {
		cancel()
		running.Wait()
		return failure
	}
}

func (s *stream) noteReads(fetches kgo.Fetches) {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	for r := range fetches.RecordsAll() {
		e := &s.entries[binary.BigEndian.Uint64(r.Value)]
		e.read = now
		e.reads++
	}
}

// count returns the number of records whose entry matches.
func (s *stream) count(matches func(entry) bool) (n int) {
	for _, e := range s.history() {
		if matches(e) {
			n++
		}
	}
	return n
}

func (e entry) isUnread() bool { return e.reads == 0 }

func (e entry) isRepeated() bool { return e.reads > 1 }
