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
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/security/acl"
)

// pipeline is the leader's end of a fetch pipeline, which replaces the fetch session between two Ottla brokers and
// lasts as long as its connection. docs/internals/replication.md describes the protocol.
//
// In Kafka's protocol, a fetch at offset 200 both requests the records from 200 on and acknowledges the earlier
// records. An Ottla follower acknowledges only what it has synced, so it would receive nothing during each sync. In a
// pipeline, the follower states its position in a partition once, and keeps several requests waiting. The leader
// continues each response where the previous response ended, and the follower reports its synced offsets separately
// (replication.Ack).
//
// The connection's reader applies each request when it arrives (this file), so an acknowledgement never waits for a
// response. A second goroutine, the sender, responds to the requests in order (fetch_pipeline_send.go).
//
// A partition is idle while the follower is in its ISR and has its whole log, and that log is committed. Otherwise it
// is active. Requests do no work for idle partitions, apart from an occasional sweep.
type pipeline struct {
	s *Server

	// The following fields are owned by the connection's reader.
	parts       map[partKey]*pipelinePart
	swept       time.Time
	brokerEpoch model.BrokerEpoch // the follower's, at the last sweep

	// refreshed is the time of the latest request that counts as a fetch of all partitions. It is never nil.
	refreshed atomic.Pointer[time.Time]

	wake chan struct{} // wakes the sender; capacity 1

	// mu guards the following fields. Partitions take it while they hold their own lock.
	mu       sync.Mutex
	requests []*fetch        // the requests without a response, oldest first
	changed  []*pipelinePart // the partitions that the next response must read
	active   []*pipelinePart // the partitions that the next refresh must confirm
	urgent   bool            // changed has a partition that must not wait for the maximum wait time
	skip     int             // the number of oldest requests that get an empty response immediately
	closed   bool
}

// pipelinePart is a partition of a pipeline, from the request that sets its position until it is
// forgotten, gets a new position or has an error.
type pipelinePart struct {
	pipe     *pipeline
	follower model.NodeID
	key      partKey
	local    *broker.Partition // nil if err is set
	err      error
	max      int64
	epoch    model.Epoch

	// sent is the offset at which the next read starts. It is NoOffset until the first read has compared the
	// follower's log with the leader's, and no acknowledgement counts until then.
	sent atomic.Int64
	// start is the follower's log start offset.
	start atomic.Int64
	// awaitsAck is set while a follower outside the ISR has been sent records that it has not acknowledged. It gets no
	// more records of the partition until it does, so that its catch-up neither overshoots a replication quota nor
	// delays the partitions for which producers wait.
	awaitsAck atomic.Bool
	ended     atomic.Bool

	durable  model.Offset // the latest acknowledgement; owned by the connection's reader
	listed   bool         // the partition is in pipeline.changed; guarded by pipeline.mu
	isActive bool         // the partition is in pipeline.active; guarded by pipeline.mu

	// The following fields are owned by the sender.
	read                broker.Read
	sentHigh, sentStart model.Offset
}

const (
	// refreshEvery is how often a request counts as a fetch of all the pipeline's partitions.
	refreshEvery = 250 * time.Millisecond
	// sweepEvery is how often idle partitions are read.
	sweepEvery = 10 * time.Second
)

func newPipeline(s *Server) *pipeline {
	p := &pipeline{s: s, parts: make(map[partKey]*pipelinePart), wake: make(chan struct{}, 1)}
	p.refreshed.Store(new(time.Time))
	return p
}

var errPipelineDenied = errors.New("the follower's ClusterAction permission was revoked")

// pipelined handles a request with ottlatag.FetchPipeline. It returns false if the request must be served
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
		// The first request is an empty handshake. Repeating its tag in the response accepts the pipeline.
		who.pipeline = newPipeline(f.s)
		go newPipelineSender(who.pipeline).run(c.Conn().Done())
		f.release()
		accepted := kmsg.NewPtrFetchResponse()
		accepted.UnknownTags.Set(ottlatag.FetchPipeline, nil)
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
		// The follower sends this request in addition to its usual number of waiting requests. Respond to the waiting
		// requests, or they would pile up.
		p.flush()
	}
	now := time.Now()
	// Sweep before the new positions are added to p.parts. The sweep would otherwise list them as changed, and the
	// sender could put their records into the response to an earlier request, where the follower ignores them.
	if now.Sub(p.swept) >= sweepEvery || f.req.broker != p.brokerEpoch {
		p.sweep(&f.req, now)
	}
	added := p.position(f)
	for b := range slices.Chunk(f.req.acks, replication.AckSize) {
		p.acknowledge(replication.ParseAck(b), &f.req, now)
	}
	if now.Sub(*p.refreshed.Load()) >= refreshEvery {
		p.refresh(&f.req, now)
	}
	f.detach()
	if len(added) > 0 {
		// Hold back the next request. If it had positions too, enqueue would make the sender respond to this request
		// without reading its partitions.
		f.r.Barrier()
	}
	if !p.enqueue(f, added) {
		f.discard()
	}
}

// forget removes a partition from the pipeline.
func (p *pipeline) forget(key partKey) {
	part := p.parts[key]
	if part == nil {
		return
	}
	delete(p.parts, key)
	part.ended.Store(true)
	part.Changed(false) // makes the sender stop watching the partition
}

// position creates a pipelinePart for each partition that the request lists, starting at the request's fetch offset. It
// replaces any earlier part for the partition. A part with an error is returned too, so that the sender reports the
// error.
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
			follower: f.req.replica,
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

// acknowledge applies the follower's report of its durable offset, which may advance the high watermark.
func (p *pipeline) acknowledge(ack replication.Ack, q *fetchRequest, now time.Time) {
	part := p.parts[partKey{id: ack.Partition.ID, partition: ack.Partition.Partition}]
	// Only the records up to the offset that was sent are known to match this leader's log.
	if part == nil || ack.Durable > model.Offset(part.sent.Load()) {
		return
	}
	part.durable = ack.Durable
	part.start.Store(int64(ack.Start))
	part.confirm(q, now)
	if part.awaitsAck.Swap(false) {
		part.Changed(true)
	}
}

// refresh makes a request count as a fetch of all partitions, which keeps the follower in their ISRs.
//
// For each active partition, it repeats the latest acknowledgement, which may let the follower join the ISR. It also
// has the partition read again, because no event announces the end of a replication throttle. Idle partitions are not
// visited: they get the request's time from Heard when they need it, and become active with their next change.
func (p *pipeline) refresh(q *fetchRequest, now time.Time) {
	p.refreshed.Store(&now)
	for _, part := range p.takeActive() {
		if idle := part.confirm(q, now); !idle {
			part.Changed(false)
		}
	}
}

// takeActive empties p.active and returns its partitions. refresh calls it before it checks them for idleness, so a
// partition that changes during the check is listed again.
func (p *pipeline) takeActive() []*pipelinePart {
	p.mu.Lock()
	defer p.mu.Unlock()
	active := p.active
	p.active = nil
	for _, part := range active {
		part.isActive = false
	}
	return active
}

// sweep marks all partitions as changed, including idle partitions. That has two purposes. The partitions learn the
// follower's new broker epoch, which their ISR proposals must name. And the follower learns of a log start offset that
// has moved without a notification, as when tiering is switched off.
func (p *pipeline) sweep(q *fetchRequest, now time.Time) {
	p.swept = now
	p.brokerEpoch = q.broker
	for key, part := range p.parts {
		if part.ended.Load() {
			delete(p.parts, key)
			continue
		}
		part.Changed(false)
	}
}

// confirm reports the follower's durable offset to the partition. If idle is true, the call need not be repeated until
// the partition changes.
func (part *pipelinePart) confirm(q *fetchRequest, now time.Time) (idle bool) {
	if part.ended.Load() {
		return true
	}
	// The sender has not yet checked that the follower's log does not diverge.
	if model.Offset(part.sent.Load()) == model.NoOffset {
		return false
	}
	r := broker.Read{Offset: part.durable, Start: model.Offset(part.start.Load()), Epoch: part.epoch}
	q.setReader(&r)
	return part.local.Confirm(&r, now)
}

// enqueue adds a request and its new partitions. It returns false if the sender has exited.
func (p *pipeline) enqueue(f *fetch, added []*pipelinePart) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return false
	}
	// A new position applies from this request's response on, so all earlier requests get empty responses first.
	if len(added) > 0 {
		p.skip = len(p.requests)
		p.urgent = true
	}
	for _, part := range added {
		p.listLocked(part)
	}
	p.requests = append(p.requests, f)
	// The sender also needs to see a first request, in order to start its timer.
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

// Heard implements broker.Watcher.
func (part *pipelinePart) Heard() (model.NodeID, time.Time) {
	// After a new position, the follower's requests prove nothing until the first read: it may have lost records that
	// it acknowledged earlier.
	if model.Offset(part.sent.Load()) == model.NoOffset {
		return part.follower, time.Time{}
	}
	return part.follower, *part.pipe.refreshed.Load()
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

// listLocked adds a partition to p.changed and p.active, unless it is there already.
func (p *pipeline) listLocked(part *pipelinePart) {
	if !part.listed {
		part.listed = true
		p.changed = append(p.changed, part)
	}
	if !part.isActive {
		part.isActive = true
		p.active = append(p.active, part)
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
