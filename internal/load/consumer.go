package load

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/batch"
)

// ledger says when the batches of a latency load were due. Each partition has one
// writer, so its batches lie in the log in the order in which they were sent.
type ledger struct {
	records int64 // of a batch
	first   map[int32]int64
	writers atomic.Int32 // that have not ended

	mu  sync.Mutex
	due map[int32][]time.Duration // by partition, of all batches since first
}

func (b *ledger) wrote(part int32, due time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.due[part] = append(b.due[part], due)
}

// open tells whether there is more to read of some partitions, after so many batches.
func (b *ledger) open(parts []int32, read int64) bool {
	if b.writers.Load() > 0 {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, part := range parts {
		read -= int64(len(b.due[part]))
	}
	return read < 0
}

// at tells when the batch at an offset was due.
func (b *ledger) at(part int32, offset int64) (time.Duration, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := (offset - b.first[part]) / b.records
	if (offset-b.first[part])%b.records != 0 || i < 0 || i >= int64(len(b.due[part])) {
		return 0, fmt.Errorf("partition %d has a batch at offset %d that this load did not write; it needs a topic of its own", part, offset)
	}
	return b.due[part][i], nil
}

// consumer reads its partitions as consumers do: one request at a time, with a session
// in which only those are named that have moved on. What it reads it does not keep.
type consumer struct {
	t      *tally
	ledger *ledger // nil: begins anew at the end of a partition; else waits for more
	req    *kmsg.FetchRequest
	resp   kmsg.FetchResponse
	at     map[int32]int64 // the next offset
	moved  []int32         // since the last request; all at first
	count  int32
	format *kmsg.RequestFormatter
	frame  []byte
	read   atomic.Int64 // batches, where there is a ledger
}

func newConsumer(l *Load, t *tally, at map[int32]int64, books *ledger) *consumer {
	c := &consumer{t: t, ledger: books, req: kmsg.NewPtrFetchRequest(), at: at, format: kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID))}
	c.req.SetVersion(fetchVersion)
	c.resp.SetVersion(fetchVersion)
	c.req.MaxWaitMillis, c.req.MinBytes, c.req.MaxBytes = 500, 1, 50<<20
	c.req.SessionEpoch = 0 // asks for a session
	t0 := kmsg.NewFetchRequestTopic()
	t0.Topic = l.Topic
	c.req.Topics = append(c.req.Topics, t0)
	for part := range at {
		c.moved = append(c.moved, part)
	}
	c.req.Topics[0].Partitions = make([]kmsg.FetchRequestTopicPartition, 0, len(at))
	for range at {
		p := kmsg.NewFetchRequestTopicPartition()
		p.PartitionMaxBytes = l.Fetch
		c.req.Topics[0].Partitions = append(c.req.Topics[0].Partitions, p)
	}
	return c
}

func (c *consumer) next(dst []byte, _ time.Duration) (frame, body []byte) {
	c.count++
	topics := c.req.Topics
	parts := topics[0].Partitions[:len(c.moved)]
	for i, part := range c.moved {
		parts[i].Partition, parts[i].FetchOffset = part, c.at[part]
	}
	topics[0].Partitions = parts
	if len(parts) == 0 {
		c.req.Topics = nil
	}
	c.frame = c.format.AppendRequest(c.frame[:0], c.req, c.count)
	c.req.Topics, c.moved = topics, c.moved[:0]
	return append(dst, c.frame...), nil
}

func (c *consumer) answer(payload []byte) (sum got, err error) {
	if err := c.resp.UnsafeReadFrom(payload[4:]); err != nil {
		return sum, fmt.Errorf("an answer to a Fetch: %w", err)
	}
	if err := kerr.ErrorForCode(c.resp.ErrorCode); err != nil {
		return sum, fmt.Errorf("reading: %w", err)
	}
	if c.req.SessionID = c.resp.SessionID; c.req.SessionID != 0 {
		c.req.SessionEpoch++
	} else {
		c.req.SessionEpoch = -1
	}
	now := c.t.now()
	for _, t := range c.resp.Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return sum, fmt.Errorf("reading partition %d at offset %d: %w", p.Partition, c.at[p.Partition], err)
			}
			from := c.at[p.Partition]
			worth, err := c.take(p.Partition, p.RecordBatches, now)
			if err != nil {
				return sum, err
			}
			sum.records += worth.records
			sum.bytes += worth.bytes
			if c.ledger == nil && c.at[p.Partition] >= p.HighWatermark {
				c.at[p.Partition] = p.LogStartOffset
			}
			if c.at[p.Partition] != from {
				c.moved = append(c.moved, p.Partition)
			}
		}
	}
	if c.req.SessionID == 0 { // there was no room for a session: all are named each time
		c.moved = c.moved[:0]
		for part := range c.at {
			c.moved = append(c.moved, part)
		}
	}
	return sum, nil
}

// take walks over the batches of a partition and moves on behind them.
func (c *consumer) take(part int32, data []byte, now time.Duration) (sum got, err error) {
	for len(data) > 0 {
		size, err := batch.Peek(data)
		if err != nil || size > len(data) {
			break // the rest is the beginning of a batch, and comes again
		}
		b := batch.Batch(data[:size])
		data = data[size:]
		if int64(b.LastOffset()) < c.at[part] {
			continue
		}
		if c.ledger != nil {
			due, err := c.ledger.at(part, int64(b.BaseOffset()))
			if err != nil {
				return sum, err
			}
			c.t.took(due, now)
			c.read.Add(1)
		} else { // what is written counts where both are done
			sum.records += int64(b.Count())
			sum.bytes += int64(size)
		}
		c.at[part] = int64(b.NextOffset())
	}
	return sum, nil
}

// end counts what was written and never read.
func (c *consumer) end([]time.Duration) {
	if c.ledger == nil {
		return
	}
	c.ledger.mu.Lock()
	defer c.ledger.mu.Unlock()
	for part, offset := range c.at {
		for _, at := range c.ledger.due[part][(offset-c.ledger.first[part])/c.ledger.records:] {
			c.t.owe(at)
		}
	}
}
