package load

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
)

// sendLog records the scheduled send time of each batch in a latency run. Each partition has one
// producer, so its batches appear in the log in the order in which they were sent.
type sendLog struct {
	records int64 // records per batch
	first   map[int32]int64
	writers atomic.Int32 // producers that are still running

	mu  sync.Mutex
	due map[int32][]time.Duration // send times by partition, for every batch from offset first on
}

func (b *sendLog) wrote(part int32, due time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.due[part] = append(b.due[part], due)
}

// hasUnread reports whether more batches can arrive on parts, given the number of batches already
// read.
func (b *sendLog) hasUnread(parts []int32, read int64) bool {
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

// at returns the scheduled send time of the batch at offset.
func (b *sendLog) at(part int32, offset int64) (time.Duration, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := (offset - b.first[part]) / b.records
	if (offset-b.first[part])%b.records != 0 || i < 0 || i >= int64(len(b.due[part])) {
		return 0, fmt.Errorf(
			"unexpected batch in partition %d at offset %d: another producer is writing to the topic; "+
				"use a dedicated topic to measure latency", part, offset)
	}
	return b.due[part][i], nil
}

// consumer fetches its partitions like a real consumer: one request at a time, in an incremental
// fetch session that lists only the partitions whose offsets changed. It discards the records.
type consumer struct {
	t       *recorder
	sendLog *sendLog // if nil, the consumer rewinds at the end of a partition instead of waiting
	req     *kmsg.FetchRequest
	resp    kmsg.FetchResponse
	at      map[int32]int64 // next fetch offset by partition
	moved   []int32         // partitions whose offset changed since the last request; initially all
	count   int32
	format  *kmsg.RequestFormatter
	frame   []byte
	read    atomic.Int64 // batches read; counted only in a latency run
}

func newConsumer(l *Load, t *recorder, at map[int32]int64, sends *sendLog) *consumer {
	c := &consumer{
		t:       t,
		sendLog: sends,
		req:     kmsg.NewPtrFetchRequest(),
		at:      at,
		format:  kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID)),
	}
	c.req.SetVersion(fetchVersion)
	c.resp.SetVersion(fetchVersion)
	c.req.MaxWaitMillis = 500
	c.req.MinBytes = 1
	c.req.MaxBytes = 50 << 20
	c.req.SessionEpoch = 0 // epoch 0 requests a new fetch session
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
		parts[i].Partition = part
		parts[i].FetchOffset = c.at[part]
	}
	topics[0].Partitions = parts
	if len(parts) == 0 {
		c.req.Topics = nil
	}
	c.frame = c.format.AppendRequest(c.frame[:0], c.req, c.count)
	c.req.Topics = topics
	c.moved = c.moved[:0]
	return append(dst, c.frame...), nil
}

func (c *consumer) handleResponse(payload []byte) (sum counts, err error) {
	if err := c.resp.UnsafeReadFrom(payload[4:]); err != nil {
		return sum, fmt.Errorf("decoding Fetch response: %w", err)
	}
	if err := kerr.ErrorForCode(c.resp.ErrorCode); err != nil {
		return sum, fmt.Errorf("fetch failed: %w", err)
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
			transferred, err := c.consumeBatches(p.Partition, p.RecordBatches, now)
			if err != nil {
				return sum, err
			}
			sum.records += transferred.records
			sum.bytes += transferred.bytes
			if c.sendLog == nil && c.at[p.Partition] >= p.HighWatermark {
				c.at[p.Partition] = p.LogStartOffset
			}
			if c.at[p.Partition] != from {
				c.moved = append(c.moved, p.Partition)
			}
		}
	}
	if c.req.SessionID == 0 { // the broker created no session, so every request must list all partitions
		c.moved = c.moved[:0]
		for part := range c.at {
			c.moved = append(c.moved, part)
		}
	}
	return sum, nil
}

// consumeBatches counts the complete batches in data and advances the partition's fetch offset past
// them.
func (c *consumer) consumeBatches(part int32, data []byte, now time.Duration) (sum counts, err error) {
	for b, err := range batch.All(data) {
		if err != nil {
			break // a partial batch, which the next fetch returns again
		}
		if int64(b.LastOffset()) < c.at[part] {
			continue
		}
		if c.sendLog != nil {
			due, err := c.sendLog.at(part, int64(b.BaseOffset()))
			if err != nil {
				return sum, err
			}
			c.t.recordLatency(due, now)
			c.read.Add(1)
		} else { // a latency run counts throughput at the producer instead
			sum.records += int64(b.Count())
			sum.bytes += int64(len(b))
		}
		c.at[part] = int64(b.NextOffset())
	}
	return sum, nil
}

// end records the batches that were produced but never consumed as unanswered.
func (c *consumer) end([]time.Duration) {
	if c.sendLog == nil {
		return
	}
	c.sendLog.mu.Lock()
	defer c.sendLog.mu.Unlock()
	for part, offset := range c.at {
		for _, at := range c.sendLog.due[part][(offset-c.sendLog.first[part])/c.sendLog.records:] {
			c.t.recordUnanswered(at)
		}
	}
}
