package api

import (
	"slices"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
)

// pipelineSender is the goroutine that responds to the requests of a fetch pipeline, a connection on which an Ottla
// follower keeps several Fetch requests waiting (see fetch_pipeline.go).
//
// Say the follower replicates 10,000 partitions, and a producer appends to one. That partition adds itself to
// pipeline.changed and wakes the sender. The sender reads only the changed partitions, each from where its previous
// response ended, and responds to the oldest request. A new high watermark alone is usually not urgent: it waits for
// the next response, or for the end of the request's maximum wait.
type pipelineSender struct {
	*pipeline

	watched map[*pipelinePart]struct{}
	reading []*pipelinePart // the partitions of the current response, parallel to its items

	// since is when the sender first saw the oldest request at the head of the queue, or zero if it has not yet. The
	// maximum wait counts from then.
	since time.Time

	// timer ends a wait. It may fire early, because it is not reset for every request.
	timer *time.Timer
	armed bool
}

func newPipelineSender(p *pipeline) *pipelineSender {
	return &pipelineSender{
		pipeline: p,
		watched:  make(map[*pipelinePart]struct{}),
		timer:    time.NewTimer(maxParkTime),
	}
}

// run responds to requests until the connection is closed.
func (p *pipelineSender) run(closed <-chan struct{}) {
	defer p.close()
	stopping := p.s.ctx.Done()
	for {
		for p.step(time.Now()) {
		}
		select {
		case <-p.wake:
		case <-p.timer.C:
			p.armed = false
		case <-stopping:
			// From now on every request is due at once. The closed channel must not wake the loop again.
			stopping = nil
		case <-closed:
			return
		}
	}
}

// step responds to the oldest request if there is a reason to. It returns false if the sender must wait.
func (p *pipelineSender) step(now time.Time) bool {
	f, due := p.next(now)
	if f == nil {
		return false
	}
	p.read(f, now)
	// The changes had nothing for the follower, so the request keeps waiting.
	if len(f.items) == 0 && !due {
		return true
	}
	p.mu.Lock()
	p.requests = slices.Delete(p.requests, 0, 1)
	p.skip = max(p.skip-1, 0)
	p.mu.Unlock()
	p.since = time.Time{}
	f.r.WriteHere()
	f.respond()
	return true
}

// next returns the oldest request, and moves the partitions to read for it to p.reading. It returns nil if
// there is nothing to do. due means that the request needs a response even if that is empty.
func (p *pipelineSender) next(now time.Time) (f *fetch, due bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.requests) == 0 {
		return nil, false
	}
	f = p.requests[0]
	// This request gets an empty response, so p.reading stays empty.
	if p.skip > 0 {
		return f, true
	}
	if p.since.IsZero() {
		p.since = now
	}
	wait := f.req.maxWait - now.Sub(p.since)
	due = wait <= 0 || p.s.ctx.Err() != nil
	if !due && !p.urgent {
		if !p.armed {
			p.timer.Reset(wait)
			p.armed = true
		}
		return nil, false
	}
	// Swap the two slices to reuse their memory. A partition that changes during the read lists itself again.
	p.reading, p.changed = p.changed, p.reading
	p.urgent = false
	for _, part := range p.reading {
		part.listed = false
	}
	return f, due
}

// read reads and empties p.reading, and leaves the results that the follower needs in f.items.
func (p *pipelineSender) read(f *fetch, now time.Time) {
	p.reading = slices.DeleteFunc(p.reading, func(part *pipelinePart) bool { return !p.prepare(part) })
	for _, part := range p.reading {
		f.items = append(f.items, fetchItem{}) // filled in place, because the struct is large
		it := &f.items[len(f.items)-1]
		it.key = part.key
		it.local = part.local
		it.err = part.err
		it.max = part.max
		it.want = part.read
		it.want.Start = model.Offset(part.start.Load())
	}
	f.read()

	// The partitions that did not fit go first in the next response, so that none starves.
	for i, part := range p.reading {
		if it := &f.items[i]; it.got == 0 && it.slice.Chunk.More() {
			part.Changed(true)
		}
	}
	kept := 0
	for i, part := range p.reading {
		if p.advance(part, &f.items[i], now) {
			f.items[kept] = f.items[i]
			kept++
		}
	}
	clear(f.items[kept:])
	f.items = f.items[:kept]
	clear(p.reading)
	p.reading = p.reading[:0]
}

// prepare reports whether a changed partition must be read.
func (p *pipelineSender) prepare(part *pipelinePart) bool {
	if part.ended.Load() {
		p.release(part)
		return false
	}
	// Start watching before the first read, so that no append is missed.
	if !part.read.Again && part.local != nil {
		part.local.Watch(part)
		p.watched[part] = struct{}{}
	}
	return !part.awaitsAck.Load()
}

// advance moves a partition's position past the result of a read, and reports whether the follower needs
// that result.
func (p *pipelineSender) advance(part *pipelinePart, it *fetchItem, now time.Time) bool {
	s := &it.slice
	// The follower has to react, for example by truncating, and then sends a new position.
	if s.Err != nil || s.Diverges {
		part.ended.Store(true)
		p.release(part)
		return true
	}
	// The first read has checked that the follower's log matches the leader's, so later reads skip that check. They
	// start at offsets that were only sent, not synced, so Again keeps them from counting as acknowledgements.
	part.read.Again = true
	part.read.LastEpoch = model.NoEpoch
	if it.got > 0 {
		part.read.Offset = part.local.Log().OffsetAfter(&s.Chunk, part.read.Offset)
		// A follower outside the ISR must acknowledge these records before it gets more.
		part.awaitsAck.Store(!slices.Contains(s.Role.ISR, part.read.Replica))
		// No event will announce records that are already in the log, so list the partition again if any remain.
		if part.read.Offset < s.End {
			part.Changed(true)
		} else {
			part.local.SentAll(part.read.Replica, s, now)
		}
	}
	part.sent.Store(int64(part.read.Offset))
	needed := it.got > 0 || s.High != part.sentHigh || s.Start != part.sentStart
	part.sentHigh = s.High
	part.sentStart = s.Start
	return needed
}

func (p *pipelineSender) release(part *pipelinePart) {
	if _, ok := p.watched[part]; ok {
		delete(p.watched, part)
		part.local.Unwatch(part)
	}
}

// close stops watching the partitions, and discards the waiting requests of the closed connection.
func (p *pipelineSender) close() {
	p.timer.Stop()
	for part := range p.watched {
		p.release(part)
	}
	p.mu.Lock()
	p.closed = true
	requests := p.requests
	p.requests = nil
	p.mu.Unlock()
	for _, f := range requests {
		f.discard()
	}
}
