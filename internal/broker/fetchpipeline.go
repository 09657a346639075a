package broker

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/replica"
	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/sys/iolock"
)

// pipeline is the follower's end of a fetch pipeline between two Ottla brokers. In Kafka's protocol, a fetch at offset
// 100 both requests records and acknowledges all earlier ones, so a follower that syncs before it acknowledges receives
// nothing during the sync.
//
// A pipeline separates the two. The follower sends each partition's position once, and the leader continues every
// response where the last one ended. Acknowledgements travel in a tagged field of later requests. Several rounds, each
// a request, its response and the sync, are in flight on one connection, so records keep arriving during a sync.
// docs/internals/replication.md describes the protocol.
//
//	the fetcher's goroutine:     request ─┐                         ┌─▶ request with acknowledgements
//	the connection's goroutine:           └─▶ append ─▶ (sync) ─────┘
type pipeline struct {
	f     *fetcher
	depth int // the number of rounds to keep in flight

	// mu guards the following fields. While a pipeline runs, it also guards the fetcher's fields that otherwise belong
	// to the fetcher's goroutine.
	mu  iolock.Mutex
	err error // if not nil, the pipeline has ended and responses are ignored

	// positioned has the partitions whose position has been sent to the leader. A partition enters flowing when the
	// response to that request arrives. Earlier responses continue from an older position, so their records for the
	// partition are ignored.
	positioned map[model.TopicIDPartition]positioning
	flowing    map[model.TopicIDPartition]*followed

	waiting int      // the number of rounds without a response
	syncing []*round // the rounds with a response whose records are not acknowledged yet, oldest first

	heard time.Time // when the latest response was processed
	acks  []byte
	resp  kmsg.FetchResponse
}

// positioning identifies the round that set a partition's position at the leader.
type positioning struct {
	it *followed
	by *round
}

// round is one request, its response, and the sync of the response's records.
type round struct {
	positions []*followed // the partitions that the request lists
	unacked   []unacked
	disk      pendingSyncs
	received  time.Time
}

// unacked is a partition to acknowledge to the leader once its records below end are on disk.
type unacked struct {
	it  *followed
	end model.Offset
}

var errLeaderSilent = errors.New("no fetch response within replica.socket.timeout.ms")

// negotiatePipeline reports whether the leader serves a pipeline on the new connection. Apache Kafka skips the tag, and
// sees an empty request without a session.
func (f *fetcher) negotiatePipeline(ctx context.Context) (bool, error) {
	s := f.b.cfg.Settings
	if s.Int(config.OttlaReplicaFetchMaxInFlight) == 1 || s.Int(config.ReplicaFetchMinBytes) > 1 {
		return false, nil
	}
	resp, err := f.client.Do(ctx, f.pipelineRequest(nil))
	if err != nil {
		return false, err
	}
	accepted := false
	resp.(*kmsg.FetchResponse).UnknownTags.Each(func(tag uint32, _ []byte) {
		accepted = accepted || tag == ottlatag.FetchPipeline
	})
	return accepted, nil
}

func (f *fetcher) pipelineRequest(acks []byte) *kmsg.FetchRequest {
	const noSession = -1
	req := f.emptyRequest()
	req.SetVersion(replica.FetchVersion)
	req.SessionEpoch = noSession
	req.UnknownTags.Set(ottlatag.FetchPipeline, acks)
	return req
}

// runPipeline replicates until the connection must be closed. It returns context.Canceled if nothing has failed: the
// fetcher was interrupted, has no partitions left, or its disk is stalled.
func (f *fetcher) runPipeline() error {
	p := &pipeline{
		f:          f,
		depth:      int(f.b.cfg.Settings.Int(config.OttlaReplicaFetchMaxInFlight)),
		positioned: make(map[model.TopicIDPartition]positioning),
		flowing:    make(map[model.TopicIDPartition]*followed),
		heard:      time.Now(),
	}
	p.resp.SetVersion(replica.FetchVersion)
	ctx, done := f.beginPipeline()
	defer done()
	err := p.run(ctx)
	// Make receive ignore late responses, because the fetcher's goroutine is about to use its fields without the lock
	// again.
	p.mu.Lock()
	defer p.mu.Unlock()
	p.err = err
	return err
}

// run sends the requests that plan returns, and sleeps until a sync ends, the partitions change or a deadline passes.
func (p *pipeline) run(ctx context.Context) error {
	client := p.f.client
	timer := time.NewTimer(0)
	defer timer.Stop()
	var armed time.Time // when the timer fires; it is not reset for a later time
	for {
		requests, next, err := p.plan()
		if err != nil {
			return err
		}
		// Send without the lock: the leader may read no request until this side has read a response.
		for _, r := range requests {
			if err := client.Send(ctx, r.req, func(body []byte) { p.receive(r.round, body) }); err != nil {
				return err
			}
		}
		if armed.IsZero() || next.Before(armed) {
			armed = next
			timer.Reset(time.Until(next))
		}
		select {
		case <-p.f.wake:
		case <-timer.C:
			armed = time.Time{}
		case <-client.Done():
			return client.Err()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// plannedRequest is the request that starts a round.
type plannedRequest struct {
	req   *kmsg.FetchRequest
	round *round
}

// plan returns the requests to send now, and the time at which it must be called again.
func (p *pipeline) plan() (requests []plannedRequest, next time.Time, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.f
	now := time.Now()
	if err := p.check(now); err != nil {
		return nil, next, err
	}
	maxWait := f.millis(config.ReplicaFetchWaitMaxMs)
	// A round waits only this long for its syncs, so that one log that cannot be synced does not stop the others.
	syncLimit := max(maxWait, replica.MinBackoff)
	p.acknowledgeSynced(now.Add(-syncLimit))

	first := plannedRequest{req: f.pipelineRequest(p.acks), round: new(round)}
	// If the pipeline is full and a sync is running, new positions wait for the request that will acknowledge the sync.
	// Otherwise every change of a position would add a round.
	if len(p.acks) > 0 || len(p.syncing) == 0 || p.inFlight() < p.depth {
		next = p.reconcile(first, now)
	}
	// Acknowledgements and positions are sent even if the pipeline is full, because producers may be waiting for them.
	hasNews := len(p.acks) > 0 || len(first.req.Topics) > 0 || len(first.req.ForgottenTopics) > 0
	if hasNews || p.inFlight() < p.depth {
		requests = append(requests, first)
		p.waiting++
	}

	// Fill the pipeline with empty requests. The leader can send records only in response to a request.
	for ; p.inFlight() < p.depth; p.waiting++ {
		requests = append(requests, plannedRequest{req: f.pipelineRequest(nil), round: new(round)})
	}
	for _, r := range requests {
		r.req.MaxWaitMillis = int32(maxWait.Milliseconds())
	}
	if len(p.syncing) > 0 {
		next = sooner(next, p.syncing[0].received.Add(syncLimit))
	}
	// Wake up regularly in any case, so that check notices a stalled disk or a silent leader.
	return requests, sooner(next, now.Add(stalledPause)), nil
}

func (p *pipeline) inFlight() int { return p.waiting + len(p.syncing) }

// check picks up added and removed partitions, and returns an error if the pipeline must end.
func (p *pipeline) check(now time.Time) error {
	f := p.f
	f.mu.Lock()
	f.copyPartsLocked()
	f.mu.Unlock()
	switch {
	case p.err != nil:
		return p.err
	case len(f.have) == 0 || f.dir.Stalled() > 0:
		return context.Canceled
	case now.Sub(p.heard) >= f.millis(config.ReplicaSocketTimeoutMs):
		return errLeaderSilent
	}
	return nil
}

// acknowledgeSynced ends the rounds whose records are on disk, in any order, and encodes their acknowledgements in
// p.acks. It also ends the rounds whose response arrived no later than expired, and pauses their unsynced partitions.
func (p *pipeline) acknowledgeSynced(expired time.Time) {
	p.acks = p.acks[:0]
	p.syncing = slices.DeleteFunc(p.syncing, func(r *round) bool {
		if !r.disk.finished() && r.received.After(expired) {
			return false
		}
		for _, u := range r.unacked {
			p.acknowledge(u)
		}
		return true
	})
}

func (p *pipeline) acknowledge(u unacked) {
	it := u.it
	id := it.p.id()
	flushed := it.p.Log().FlushedOffset()
	// Check the epoch after reading the flushed offset. An offset from a later epoch could cover another leader's
	// records.
	if p.flowing[id] != it || it.removed.Load() || it.p.Role().Epoch != it.epoch {
		return
	}
	if flushed < u.end {
		p.f.pauseUnsynced(it)
		p.stop(it)
		return
	}
	ack := replication.Ack{Partition: id, Durable: min(flushed, it.fetchOffset), Start: it.knownStart}
	p.acks = ack.AppendTo(p.acks)
}

// stop ignores a partition's responses until the leader has a new position for it.
func (p *pipeline) stop(it *followed) {
	delete(p.flowing, it.p.id())
	// Keep an empty entry, so that reconcile tells the leader to forget the old position.
	p.positioned[it.p.id()] = positioning{}
	p.f.all = true
}

// reconcile brings the leader's set of partitions in line with the partitions that are ready to be fetched, by adding
// removals and new positions to a request. It returns the time at which the next paused partition becomes ready, or the
// zero time.
func (p *pipeline) reconcile(r plannedRequest, now time.Time) time.Time {
	f := p.f
	ready, next := f.ready(now)
	if !f.all {
		return next
	}
	f.all = false

	var forgotten []model.TopicIDPartition
	for id, at := range p.positioned {
		if at.it == nil || ready[id] != at.it {
			delete(p.positioned, id)
			delete(p.flowing, id)
			forgotten = append(forgotten, id)
		}
	}
	addForgotten(r.req, forgotten)

	topics := make(map[model.UUID]int)
	for id, it := range ready {
		if p.positioned[id].it == it {
			continue
		}
		at := it.position()
		if it.p.Log().FlushedOffset() < at.offset { // as in any Fetch request, the offset is an acknowledgement
			f.pauseUnsynced(it)
			next = sooner(next, it.after)
			continue
		}
		it.fetchOffset = at.offset
		it.knownStart = at.start
		f.addPosition(r.req, topics, it, at)
		p.positioned[id] = positioning{it: it, by: r.round}
		r.round.positions = append(r.round.positions, it)
	}
	return next
}

// receive processes the response of a round, on the connection's goroutine.
func (p *pipeline) receive(r *round, body []byte) {
	r.disk.start(p.f.wake)
	defer r.disk.done() // after the unlock, because it may wake the fetcher's goroutine
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil {
		return
	}

	// From this response on, the leader reads from the positions in this round's request. Skip a partition that has
	// been stopped or given another position since.
	for _, it := range r.positions {
		if p.positioned[it.p.id()] == (positioning{it: it, by: r}) {
			p.flowing[it.p.id()] = it
		}
	}
	r.positions = nil

	if p.err = p.apply(body); p.err != nil {
		return
	}
	for _, it := range p.f.touched {
		p.track(r, it)
	}
	p.f.passOnMoved()

	// The leader has responded: reset the backoff, and show the check for overdue requests that there is progress.
	p.f.failures = 0
	p.f.mu.Lock()
	p.f.watch.begun++
	p.f.mu.Unlock()
	p.heard = time.Now()
	r.received = p.heard
	p.waiting--
	p.syncing = append(p.syncing, r)
}

// apply appends the records of a response and handles its errors.
func (p *pipeline) apply(body []byte) error {
	if err := p.resp.ReadFrom(body); err != nil {
		return err
	}
	defer clear(p.resp.Topics) // the records refer to the connection's buffer
	if err := kerr.ErrorForCode(p.resp.ErrorCode); err != nil {
		return err
	}
	p.f.append(&p.resp, p.flowing)
	return p.f.finish(&p.resp, p.flowing)
}

// track makes a round wait for the sync of the records that its response has added to a partition.
func (p *pipeline) track(r *round, it *followed) {
	// The responses that are already in flight continue after this response. If a part of it was not appended, they
	// would leave a gap in the log.
	if !it.appliedAll {
		p.stop(it)
		return
	}
	start := it.p.Log().StartOffset()
	if it.fetchedEnd == it.fetchOffset && start == it.knownStart {
		return
	}
	// The leader continues after the last batch that it has sent. If the log has meanwhile been truncated below that
	// offset, the log rejects the next records.
	it.fetchOffset = it.fetchedEnd
	it.knownStart = start
	r.unacked = append(r.unacked, unacked{it: it, end: it.fetchedEnd})
	it.p.awaitDurable(it.fetchedEnd, &r.disk)
}
