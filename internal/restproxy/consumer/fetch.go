package consumer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/groupoffset"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	fetchWait = 500 * time.Millisecond
	// recordMemory and headerMemory are about the sizes of a kgo.Record and a kgo.RecordHeader.
	recordMemory = 256
	headerMemory = 40
	// expansion is how much more memory records are assumed to take than their batches. A wrong guess only means that
	// some batches are fetched again.
	expansion = 4
)

// startJobs starts the next request for each partition without one. The caller holds c.mu, and all queues are empty.
func (c *Consumer) startJobs() {
	var unlocated []*partition
	byLeader := map[int32][]*partition{}
	leaders := map[int32]bool{}
	for _, p := range c.partitions.inFairOrder() {
		leaders[p.leader.ID] = true
		switch {
		case p.busy:
		case !p.located:
			unlocated = append(unlocated, p)
		case !c.fetching[p.leader.ID]:
			byLeader[p.leader.ID] = append(byLeader[p.leader.ID], p)
		}
	}
	if len(unlocated) > 0 {
		c.startJob(unlocated, c.prepare, func() {})
	}
	for leader, led := range byLeader {
		c.fetching[leader] = true
		read := func(ctx context.Context, led []*partition) { c.read(ctx, leader, led, bufferBytes/len(leaders)) }
		c.startJob(led, read, func() { delete(c.fetching, leader) })
	}
}

// startJob runs work on copies of partitions without a lock, and then stores the copies and calls done under c.mu. A
// job outlives its poll, so polls with a timeout shorter than a round trip still make progress.
func (c *Consumer) startJob(originals []*partition, work func(context.Context, []*partition), done func()) {
	copies := make([]*partition, len(originals))
	for i, p := range originals {
		p.busy = true
		copies[i] = new(*p)
	}
	c.jobs.Go(func() {
		ctx, cancel := context.WithTimeout(c.ctx, requestTimeout)
		defer cancel()
		work(ctx, copies)
		c.mu.Lock()
		defer c.mu.Unlock()
		for i, p := range originals {
			if p.stage != positioned || copies[i].stage != positioned {
				p.committed = copies[i].committed
			}
			p.progress = copies[i].progress
			p.busy = false
		}
		done()
		c.notify()
	})
}

// prepare finds the leaders of partitions, and the committed offsets of the new ones.
func (c *Consumer) prepare(ctx context.Context, unlocated []*partition) {
	var pause time.Duration
	var names []model.TopicPartition
	for _, p := range unlocated {
		names = append(names, p.name)
		if p.trouble.err != nil {
			pause = max(pause, p.backoff.Next())
		}
	}
	if retry.Sleep(ctx, pause) != nil {
		return
	}
	metadata, err := c.describe(ctx, topicsOf(names))
	var added []*partition
	for _, p := range unlocated {
		if err != nil {
			p.fail(err)
			continue
		}
		p.locate(metadata.Topic(p.name.Topic))
		if p.located && p.stage == needsCommitted {
			added = append(added, p)
		}
	}
	if len(added) > 0 {
		c.loadCommitted(ctx, added)
	}
}

func (c *Consumer) loadCommitted(ctx context.Context, added []*partition) {
	offsets, err := groupoffset.Fetch(kadm.RequireStable(ctx), kadm.NewClient(c.client.Load()), c.cfg.Group)
	for _, p := range added {
		stored, found := offsets.Lookup(p.name.Topic, p.name.Partition)
		switch {
		case err != nil:
			p.fail(c.explain(p.name.Topic, &fetch.RequestError{Key: kmsg.OffsetFetch, Err: err}))
		case stored.Err != nil:
			p.fail(stored.Err)
		case found && stored.At >= 0:
			p.committed = stored.At
			p.moveTo(fetch.Position{Offset: stored.At, Epoch: stored.LeaderEpoch})
		case c.cfg.Reset == ResetNone:
			p.fail(fmt.Errorf("the group has no committed offset; %w", ErrNoPosition))
		default:
			p.committed = -1
			p.stage = needsReset
		}
	}
}

// read fetches once from a leader, and queues records that take about budget bytes at most.
func (c *Consumer) read(ctx context.Context, leader int32, led []*partition, budget int) {
	opts := fetch.Options{Isolation: c.cfg.Isolation, MaxWait: fetchWait, MaxBytes: int32(budget / expansion)}
	var requests []fetch.Request
	var requested []*partition
	for _, p := range led {
		if !p.fetched {
			opts.MaxWait = 0 // a poll may be waiting for this fetch beyond its timeout
		}
		if p.stage == needsReset {
			c.reset(ctx, p)
		}
		if p.stage == positioned {
			requests = append(requests, fetch.Request{Cursor: p.cursor, LeaderEpoch: p.leader.Epoch})
			requested = append(requested, p)
		}
	}
	for i, result := range fetch.Via(c.client.Load()).Fetch(ctx, leader, requests, opts) {
		p := requested[i]
		p.queue = c.decode(&result, &budget)
		c.receive(p, &result)
	}
}

func (c *Consumer) reset(ctx context.Context, p *partition) {
	timestamp := int64(fetch.Latest)
	if c.cfg.Reset == ResetEarliest {
		timestamp = fetch.Earliest
	}
	offset, err := c.offsetAt(ctx, p.leader, p.name, timestamp)
	if err != nil {
		p.fail(c.explain(p.name.Topic, err))
		return
	}
	p.moveTo(fetch.At(offset))
}

// decode returns the records of a result while the budget lasts, and moves the result's cursor back to the rest.
func (c *Consumer) decode(result *fetch.Result, budget *int) (queue []*kgo.Record) {
	batches := result.Batches
	kept := result.From
	overflows := false
	fetch.Via(c.client.Load()).NewDecoder(*budget).Decode(result, func(_ fetch.Kind, records []*kgo.Record) {
		// The decoder's budget applies only to compressed batches, but tiny records also take many times their size.
		if *budget <= 0 {
			overflows = true
			return
		}
		for _, r := range records {
			*budget -= recordMemory + headerMemory*len(r.Headers) + dataSize(r)
		}
		queue = append(queue, records...)
		kept = batches[0].Next
		batches = batches[1:]
	})
	if overflows {
		at := result.Cursor
		result.Cursor = fetch.NewCursor(at.Topic, at.TopicID, at.Partition, at.PositionAt(kept))
	}
	if result.Err != nil && len(batches) > 0 {
		result.Err = fmt.Errorf("%w; to skip the batch, set the position to %d", result.Err, batches[0].Next)
	}
	return queue
}

// receive applies the outcome of a fetch.
func (c *Consumer) receive(p *partition, result *fetch.Result) {
	_, truncated := errors.AsType[*fetch.TruncationError](result.Err)
	outOfRange := errors.Is(result.Err, kerr.OffsetOutOfRange)
	if c.cfg.Reset == ResetNone && (truncated || outOfRange) {
		p.fail(fmt.Errorf("%w; %w", result.Err, ErrNoPosition))
		return
	}
	p.cursor = result.Cursor
	if len(p.queue) == 0 {
		p.position = p.cursor.Position()
	}
	switch {
	case truncated: // the cursor is where the logs diverge, and Java's consumer continues there too
		c.cfg.Log.Warn("log truncation detected", "partition", p.name.String(), "err", result.Err)
	case outOfRange:
		c.cfg.Log.Info("offset out of range; resetting", "partition", p.name.String(), "err", result.Err)
		p.stage = needsReset
	case result.Err != nil:
		p.fail(c.explain(p.name.Topic, result.Err))
	default:
		p.fetched = true
		p.trouble = trouble{}
		p.backoff.Reset()
	}
}

// dataSize returns the bytes of a record's key, value and headers.
func dataSize(r *kgo.Record) int {
	size := len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += len(h.Key) + len(h.Value)
	}
	return size
}
