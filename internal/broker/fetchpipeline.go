package broker

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/iolock"
)

// pipeline is the follower's end of a fetch pipeline: several rounds are in flight on one connection, so
// that records keep arriving during a sync. docs/internals/replication.md describes the protocol.
//
//	the fetcher's goroutine:     request ─┐                         ┌─▶ request with acknowledgements
//	the connection's goroutine:           └─▶ append ─▶ (sync) ─────┘
type pipeline struct {
	f     *fetcher
	depth int // the number of rounds to keep in flight

	// mu guards the following fields, and those that the fetcher's goroutine owns without a pipeline.
	mu  iolock.Mutex
	err error // if not nil, the pipeline has ended and responses are ignored

	// positioned has the partitions that the leader has a position for. flowing has those whose positioning
	// round has been reached: earlier responses continue from an older position, and are ignored.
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

// unacked is a partition that has news for the leader once the records below end are on disk.
type unacked struct {
	it  *followed
	end model.Offset
}

var errLeaderSilent = errors.New("no fetch response within replica.socket.timeout.ms")

// negotiatePipeline reports whether the leader serves a pipeline on the new connection. Apache Kafka and
// earlier releases skip the tag, and see an empty request without a session.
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
		accepted = accepted || tag == feature.FetchPipelineTag
	})
	return accepted, nil
}

func (f *fetcher) pipelineRequest(acks []byte) *kmsg.FetchRequest {
	const noSession = -1
	req := f.emptyRequest()
	req.SetVersion(fetchVersion)
	req.SessionEpoch = noSession
	req.UnknownTags.Set(feature.FetchPipelineTag, acks)
	return req
}

// runPipeline replicates until the connection must be closed. It returns context.Canceled if that is not
// because of a failure.
func (f *fetcher) runPipeline() error {
	p := &pipeline{
		f:          f,
		depth:      int(f.b.cfg.Settings.Int(config.OttlaReplicaFetchMaxInFlight)),
		positioned: make(map[model.TopicIDPartition]positioning),
		flowing:    make(map[model.TopicIDPartition]*followed),
		heard:      time.Now(),
	}
	p.resp.SetVersion(fetchVersion)
	ctx, done := f.beginPipeline()
	defer done()
	err := p.run(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.err = err
	return err
}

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
	syncLimit := max(maxWait, minBackoff)
	p.acknowledgeSynced(now.Add(-syncLimit))

	first := plannedRequest{req: f.pipelineRequest(p.acks), round: new(round)}
	// New positions wait for the end of a sync if there is one, or each would add a round to a busy pipeline.
	if len(p.acks) > 0 || len(p.syncing) == 0 || p.inFlight() < p.depth {
		next = p.reconcile(first, now)
	}
	hasNews := len(p.acks) > 0 || len(first.req.Topics) > 0 || len(first.req.ForgottenTopics) > 0
	if hasNews || p.inFlight() < p.depth {
		requests = append(requests, first)
		p.waiting++
	}

	for ; p.inFlight() < p.depth; p.waiting++ {
		requests = append(requests, plannedRequest{req: f.pipelineRequest(nil), round: new(round)})
	}
	for _, r := range requests {
		r.req.MaxWaitMillis = int32(maxWait.Milliseconds())
	}
	if len(p.syncing) > 0 {
		next = sooner(next, p.syncing[0].received.Add(syncLimit))
	}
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

// acknowledgeSynced ends the rounds whose records are on disk or that were received by the time expired, in
// any order, and encodes their acknowledgements in p.acks.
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
	// Check after reading the offset: in a later epoch, it could cover another leader's records.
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
	p.positioned[it.p.id()] = positioning{} // the leader may still have the old one
	p.f.all = true
}

// reconcile adds the differences between the ready partitions and those that the leader knows to a request.
// It returns the time at which the next paused partition becomes ready, if there is one.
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
	defer clear(p.resp.Topics) // they refer to the connection's buffer
	if err := kerr.ErrorForCode(p.resp.ErrorCode); err != nil {
		return err
	}
	p.f.append(&p.resp, p.flowing)
	return p.f.finish(&p.resp, p.flowing)
}

// track makes a round wait for the sync of what its response has added to a partition.
func (p *pipeline) track(r *round, it *followed) {
	// The responses that are on their way continue after this one, and would leave a gap.
	if !it.appliedAll {
		p.stop(it)
		return
	}
	start := it.p.Log().StartOffset()
	if it.fetchedEnd == it.fetchOffset && start == it.knownStart {
		return
	}
	// The leader continues after its last batch. If the log ends below that, it rejects the next records.
	it.fetchOffset = it.fetchedEnd
	it.knownStart = start
	r.unacked = append(r.unacked, unacked{it: it, end: it.fetchedEnd})
	it.p.awaitDurable(it.fetchedEnd, &r.disk)
}
