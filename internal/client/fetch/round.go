package fetch

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sys/wakeup"
)

const (
	roundMemory   = 8 << 20 // what the records of a round should take once they are decoded
	minFetchBytes = 64 << 10
)

// A call fetches and decodes the partitions of one leader in the background. It works on copies of
// their cursors.
type call struct {
	leader     int32
	partitions []*partition
	round      int       // in which it started
	due        time.Time // when the response should have arrived
	cancel     context.CancelFunc
	done       chan struct{}

	// The rest is valid once done is closed. The slices are parallel to partitions.
	decoder *Decoder
	results []Result
	records [][]*kgo.Record
}

// startCalls starts a round: a call to each leader that has none outstanding.
func (r *Reader) startCalls() {
	r.round++
	busy := map[int32]bool{}
	for _, c := range r.calls {
		busy[c.leader] = true
		if slices.ContainsFunc(c.partitions, func(p *partition) bool { return p.leader.ID != c.leader }) {
			c.cancel() // a former leader may never respond
		}
	}
	byLeader := map[int32][]*partition{}
	now := time.Now()
	maxWait := r.cfg.MaxWait
	if r.failing() {
		maxWait = min(maxWait, defaultMaxWait) // a partition cannot be retried while a call waits at its leader
	}
	anyBehind := false
	for i := range r.partitions {
		p := r.partitions[(i+r.round)%len(r.partitions)] // a response may have space for only the first few
		if p.busy || busy[p.leader.ID] || p.cursor.offset >= p.end || now.Before(p.retryAt) {
			continue
		}
		byLeader[p.leader.ID] = append(byLeader[p.leader.ID], p)
		anyBehind = anyBehind || p.behind
	}
	leaders := len(byLeader) + len(r.calls)
	for leader, partitions := range byLeader {
		opts := Options{Isolation: r.cfg.Isolation, MaxBytes: int32(max(r.fetchBytes/leaders, minFetchBytes))}
		if !anyBehind { // otherwise a broker without records would delay the others
			opts.MaxWait = maxWait
		}
		r.startCall(leader, partitions, opts, 2*roundMemory/leaders)
	}
}

func (r *Reader) startCall(leader int32, partitions []*partition, opts Options, budget int) {
	ctx, cancel := context.WithCancel(r.ctx)
	c := &call{
		leader:     leader,
		partitions: partitions,
		round:      r.round,
		due:        time.Now().Add(r.cfg.MaxWait + responseGrace),
		cancel:     cancel,
		done:       make(chan struct{}),
		decoder:    r.topic.cluster.NewDecoder(budget),
		records:    make([][]*kgo.Record, len(partitions)),
	}
	c.decoder.pool = r.cfg.Pool
	r.calls = append(r.calls, c)
	requests := make([]Request, len(partitions))
	for i, p := range partitions {
		requests[i] = Request{Cursor: p.cursor, LeaderEpoch: p.leader.Epoch}
		p.busy = true
	}
	r.background.Go(func() {
		defer cancel()
		c.results = r.topic.cluster.Fetch(ctx, leader, requests, opts)
		for i := range c.results {
			if r.keepsBatchesOf(&c.results[i]) {
				continue
			}
			c.decoder.Decode(&c.results[i], func(_ Kind, records []*kgo.Record) {
				c.records[i] = append(c.records[i], records...)
			})
		}
		close(c.done)
		r.completed.Raise()
	})
}

// keepsBatchesOf reports whether a result is returned without decoding. Only a Decoder reads legacy batches.
func (r *Reader) keepsBatchesOf(result *Result) bool {
	return r.cfg.keepsBatches && !slices.ContainsFunc(result.Batches, Batch.Legacy)
}

// awaitAll waits for the calls of this round, or if there are none, for an earlier one.
func (r *Reader) awaitAll(ctx context.Context) {
	if r.calls[len(r.calls)-1].round != r.round {
		r.awaitAny(ctx)
	}
	for _, c := range r.calls {
		if c.round == r.round {
			wakeup.Signal(c.done).Await(ctx, time.Until(c.due))
		}
	}
}

// awaitAny waits until a call has ended, but returns in time to retry partitions and refresh leaders.
func (r *Reader) awaitAny(ctx context.Context) {
	deadline := time.Now().Add(retryBackoff)
	if quiet := r.quietUntil(); quiet.After(deadline) {
		deadline = quiet
	}
	for ctx.Err() == nil && time.Now().Before(deadline) {
		if slices.ContainsFunc(r.calls, func(c *call) bool { return wakeup.IsClosed(c.done) }) {
			return
		}
		r.completed.Await(ctx, time.Until(deadline))
	}
}

// quietUntil returns the time before which the reader has nothing to do unless a call ends.
func (r *Reader) quietUntil() time.Time {
	if r.lookup != nil || r.failing() {
		return time.Time{}
	}
	until := r.refreshed.Add(r.cfg.MetadataAge)
	for _, c := range r.calls {
		if c.due.Before(until) {
			until = c.due
		}
	}
	return until
}

// finishCalls applies the results of the calls that have ended.
func (r *Reader) finishCalls() {
	var fetched, memory int64
	r.calls = slices.DeleteFunc(r.calls, func(c *call) bool {
		if !wakeup.IsClosed(c.done) {
			return false
		}
		for i, p := range c.partitions {
			p.apply(&c.results[i], c.records[i], r.cfg.Isolation)
			if p.update.Fetched && r.keepsBatchesOf(&c.results[i]) {
				p.update.undecoded = &c.results[i]
				r.fetchBytes = scanBytes
			}
			// The response to an earlier round may be old, so it cannot show that a partition is idle.
			p.update.AtEnd = p.update.AtEnd && c.round == r.round
		}
		fetched += int64(c.decoder.fetched)
		memory += int64(c.decoder.memory)
		return true
	})
	if memory > 0 {
		// The next round is sized by how much these records grew in memory, and at most doubles.
		fitting := int(min(roundMemory*fetched/memory, roundMemory))
		r.fetchBytes = min(fitting, 2*max(r.fetchBytes, minFetchBytes))
	}
}

func (p *partition) apply(result *Result, records []*kgo.Record, isolation Isolation) {
	p.busy = false
	p.behind = false
	p.cursor = result.Cursor
	p.retryAt = time.Time{}
	if errors.Is(result.Err, ErrThrottled) || errors.Is(result.Err, context.Canceled) {
		return // neither is a fault of the partition
	}
	for len(records) > 0 && records[len(records)-1].Offset >= p.end {
		records = records[:len(records)-1]
	}
	p.update = Update{
		Records:       records,
		Fetched:       true,
		Advanced:      result.Advanced(),
		Compacted:     result.Compacted,
		HighWatermark: result.HighWatermark,
		Err:           result.Err,
	}
	moved := result.Next() != result.From && result.Next() != Earliest
	switch {
	case result.Err == nil:
		p.update.AtEnd = result.Next() >= result.HighWatermark
		// A result with batches has not moved if the decoder's budget was spent.
		p.behind = result.Next() < result.End(isolation) && (moved || len(result.Batches) > 0)
	case moved: // past deleted records, or back to a divergence
		p.behind = true
	default:
		p.retryAt = time.Now().Add(retryBackoff)
	}
}
