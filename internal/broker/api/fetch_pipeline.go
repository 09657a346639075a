package api

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/broker/replication"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/acl"
)

// pipeline is the leader's end of a fetch pipeline, which replaces the fetch session between two Ottla
// brokers and lasts as long as its connection. docs/internals/replication.md describes the protocol.
//
// The connection's reader applies each request when it arrives (this file), so an acknowledgement never
// waits for a response. A second goroutine, the sender, responds to the requests in order
// (fetch_pipeline_send.go).
type pipeline struct {
	s *Server

	// The following fields are owned by the connection's reader.
	parts     map[partKey]*pipelinePart
	refreshed time.Time

	wake chan struct{} // wakes the sender; capacity 1

	// mu guards the following fields. Partitions take it while they hold their own lock.
	mu       sync.Mutex
	requests []*fetch        // the requests without a response, oldest first
	changed  []*pipelinePart // the partitions that the next response must read
	urgent   bool            // changed has a partition that must not wait for the maximum wait time
	skip     int             // the number of oldest requests that get an empty response immediately
	closed   bool
}

// pipelinePart is a partition of a pipeline, from the request that sets its position until it is
// forgotten, gets a new position or has an error.
type pipelinePart struct {
	pipe  *pipeline
	key   partKey
	local *broker.Partition // nil if err is set
	err   error
	max   int64
	epoch model.Epoch

	// sent is the offset at which the next read starts. It is NoOffset until the first read has compared the
	// follower's log with the leader's, and no acknowledgement counts until then.
	sent atomic.Int64
	// start is the follower's log start offset.
	start atomic.Int64
	// held is set while a follower outside the ISR has records that it has not acknowledged. It gets no more
	// until then, so that it neither overshoots a replication quota nor fills the pipeline.
	held  atomic.Bool
	ended atomic.Bool

	durable model.Offset // the latest acknowledgement; owned by the connection's reader
	listed  bool         // the partition is in pipeline.changed; guarded by pipeline.mu

	// The following fields are owned by the sender.
	read                broker.Read
	sentHigh, sentStart model.Offset
}

// refreshEvery is how often a request counts as a fetch of all the pipeline's partitions.
const refreshEvery = 250 * time.Millisecond

var errPipelineDenied = errors.New("the follower's ClusterAction permission was revoked")

// pipelined handles a request with feature.FetchPipelineTag. It returns false if the request must be served
// as an ordinary one, which shows the follower that it cannot have a pipeline.
func (f *fetch) pipelined() bool {
	who, ok := f.r.Conn().State.(*peer)
	if !ok || f.req.replica < 0 || f.s.cfg.Settings.Int(config.OttlaReplicaFetchMaxInFlight) == 1 {
		return false
	}
	c := call{Request: f.r, s: f.s}
	allowed := c.mayCached(acl.ClusterAction, acl.Cluster, acl.ClusterName)
	switch {
	case who.pipeline == nil && !allowed:
		return false
	case who.pipeline == nil:
		who.pipeline = &pipeline{s: f.s, parts: make(map[partKey]*pipelinePart), wake: make(chan struct{}, 1)}
		go newPipelineSender(who.pipeline).run(c.Conn().Done())
		f.release()
		accepted := kmsg.NewPtrFetchResponse()
		accepted.UnknownTags.Set(feature.FetchPipelineTag, nil)
		c.reply(accepted)
	case !allowed:
		f.release()
		c.Conn().Close(errPipelineDenied) // the requests that wait must get no records either
		c.NoReply()
	default:
		who.pipeline.accept(f)
	}
	return true
}

// accept applies a request, and passes it to the sender.
func (p *pipeline) accept(f *fetch) {
	for _, key := range f.req.forget {
		p.forget(key)
	}
	if len(f.req.forget) > 0 {
		p.flush() // the follower sends such a request in addition to those that wait, which must not pile up
	}
	added := p.position(f)
	now := time.Now()
	for b := range slices.Chunk(f.req.acks, replication.AckSize) {
		p.acknowledge(replication.ParseAck(b), &f.req, now)
	}
	if now.Sub(p.refreshed) >= refreshEvery {
		p.refresh(&f.req, now)
	}
	f.detach()
	if len(added) > 0 {
		f.r.Barrier() // a later request with positions would make the sender skip this one
	}
	if !p.enqueue(f, added) {
		f.discard()
	}
}

func (p *pipeline) forget(key partKey) {
	part := p.parts[key]
	if part == nil {
		return
	}
	delete(p.parts, key)
	part.ended.Store(true)
	part.Changed(false) // lets the sender release it
}

// position returns new state for each partition that the request lists.
func (p *pipeline) position(f *fetch) (added []*pipelinePart) {
	if len(f.req.parts) == 0 {
		return nil
	}
	f.direct()
	f.resolve()
	for i := range f.items {
		it := &f.items[i]
		part := &pipelinePart{
			pipe:     p,
			key:      it.key,
			local:    it.local,
			err:      it.err,
			max:      it.max,
			epoch:    it.want.Epoch,
			durable:  it.want.Offset,
			read:     it.want,
			sentHigh: model.NoOffset,
		}
		part.sent.Store(int64(model.NoOffset))
		part.start.Store(int64(it.want.Start))
		added = append(added, part)
		p.forget(it.key)
		if it.err == nil {
			p.parts[it.key] = part
		}
	}
	clear(f.items)
	f.items = f.items[:0]
	return added
}

func (p *pipeline) acknowledge(ack replication.Ack, q *fetchRequest, now time.Time) {
	part := p.parts[partKey{id: ack.Partition.ID, partition: ack.Partition.Partition}]
	if part == nil || ack.Durable > model.Offset(part.sent.Load()) {
		return
	}
	part.durable = ack.Durable
	part.start.Store(int64(ack.Start))
	part.confirm(q, now)
	if part.held.Swap(false) {
		part.Changed(true)
	}
}

// refresh repeats the latest acknowledgement of every partition, which keeps idle followers in the ISR and
// lets them join it. It also makes the next response read them all, because some changes notify no watcher:
// a new log start offset, and the end of a throttle.
func (p *pipeline) refresh(q *fetchRequest, now time.Time) {
	p.refreshed = now
	for key, part := range p.parts {
		if part.ended.Load() {
			delete(p.parts, key)
			continue
		}
		part.confirm(q, now)
		part.Changed(false)
	}
}

// confirm reports the follower's progress to the partition.
func (part *pipelinePart) confirm(q *fetchRequest, now time.Time) {
	if part.ended.Load() || model.Offset(part.sent.Load()) == model.NoOffset {
		return
	}
	r := broker.Read{Offset: part.durable, Start: model.Offset(part.start.Load()), Epoch: part.epoch}
	q.setReader(&r)
	part.local.Confirm(&r, now)
}

// enqueue adds a request and its new partitions. It returns false if the sender has exited.
func (p *pipeline) enqueue(f *fetch, added []*pipelinePart) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return false
	}
	if len(added) > 0 { // the follower expects these partitions from this request's response on
		p.skip = len(p.requests)
		p.urgent = true
	}
	for _, part := range added {
		p.listLocked(part)
	}
	p.requests = append(p.requests, f)
	if p.urgent || len(p.requests) == 1 {
		p.wakeSender()
	}
	return true
}

// flush makes the sender respond to all waiting requests immediately, without records.
func (p *pipeline) flush() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.skip = len(p.requests)
	p.wakeSender()
}

// Changed implements broker.Watcher.
func (part *pipelinePart) Changed(urgent bool) {
	p := part.pipe
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listLocked(part)
	if urgent {
		p.hurryLocked()
	}
}

// Hurry implements broker.Watcher.
func (part *pipelinePart) Hurry() {
	p := part.pipe
	p.mu.Lock()
	defer p.mu.Unlock()
	if part.listed { // otherwise the sender has taken it already
		p.hurryLocked()
	}
}

func (p *pipeline) hurryLocked() {
	if p.urgent {
		return
	}
	p.urgent = true
	if len(p.requests) > 0 {
		p.wakeSender()
	}
}

func (p *pipeline) listLocked(part *pipelinePart) {
	if !part.listed {
		part.listed = true
		p.changed = append(p.changed, part)
	}
}

func (p *pipeline) wakeSender() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// discard completes a request of a closed connection.
func (f *fetch) discard() {
	f.r.NoReply()
	f.release()
}
