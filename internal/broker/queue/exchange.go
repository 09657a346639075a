package queue

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/broker/delivery"
	"ottla.dev/ottla/internal/coord/share"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// A member of a share group typically acknowledges its previous records and requests more in one ShareFetch. The
// acknowledgements must take effect in the order of the connection's requests, but the response has to wait, first for
// the share coordinator and then for records.
//
// Package api therefore serves a ShareFetch or ShareAcknowledge request in two calls. Begin runs on the connection's
// goroutine, and changes only memory. Finish runs on its own goroutine, and does the waiting. An Exchange carries the
// state from the first call to the second.

// Request is a ShareFetch or ShareAcknowledge request.
type Request struct {
	Group, Member string
	Epoch         int32 // the session epoch
	Renews        bool  // acknowledgements may renew locks
	Partitions    []Named
	Conn          Conn
	// Resolve returns the local replica of a partition that the client may read. Only Begin calls it.
	Resolve func(model.TopicIDPartition) (*broker.Partition, error)

	// The remaining fields are set only for ShareFetch.
	Fetch                 bool
	Forget                []model.TopicIDPartition
	MaxWait               time.Duration
	MinBytes, MaxBytes    int64
	MaxRecords, BatchSize int64
	Strict                bool // MaxRecords is a hard limit
}

// Named is a partition in a request.
type Named struct {
	ID   model.TopicIDPartition
	Acks []delivery.Acks
}

// Conn is the client's connection.
type Conn interface {
	Done() <-chan struct{}
	ReadClosed() bool
}

func (r *Request) hasAcks() bool {
	return slices.ContainsFunc(r.Partitions, func(n Named) bool { return len(n.Acks) > 0 })
}

// Result is one partition of a response.
type Result struct {
	ID       model.TopicIDPartition
	Local    *broker.Partition // nil if this broker has no replica
	Err      error             // of the fetch
	AckErr   error
	Chunk    storage.Chunk // the caller must close it
	Acquired []share.Range

	include bool         // the response must have this partition
	p       *partition   // set if there is something to fetch or to wait for
	write   uint64       // the write that the acknowledgements wait for
	entry   *entry       // set if the partition is fetched
	check   uint64       // the check of the state that must be done before records are acquired; see partition.recheck
	saw     broker.Slice // the replica's role and high watermark at the last attempt
	changes uint64       // partition.changes at the last attempt
}

// Exchange is a request between its arrival and its response. It is owned by one goroutine at a time.
type Exchange struct {
	s        *Service
	req      *Request
	session  *session
	settings *settings
	results  []Result
	wake     wakeup.Signal
	urgent   bool // an error should reach the client without waiting for records
}

// Begin applies the request to its session and applies its acknowledgements. It does not block, so
// that a connection's requests can take effect in order. Unless it returns an error, the caller must
// call Finish.
func (s *Service) Begin(req *Request) (*Exchange, error) {
	n, err := s.session(req)
	if err != nil {
		return nil, err
	}
	defer n.mu.Unlock()
	x := &Exchange{s: s, req: req, session: n, settings: s.current(n), wake: wakeup.New()}
	fetches := req.Fetch && req.Epoch != CloseEpoch
	if fetches {
		if err := s.update(n, req); err != nil {
			s.end(n)
			return nil, err
		}
	}
	if !req.Fetch || req.hasAcks() {
		x.acknowledge()
	}
	// Ending the session releases the member's records, so its final acknowledgements must be applied first.
	if req.Epoch == CloseEpoch {
		s.end(n)
	}
	// A ShareFetch with limits of 0, such as a renewal of locks, only acknowledges.
	if fetches && req.MaxRecords > 0 && req.MaxBytes > 0 {
		x.prepareFetch()
	}
	return x, nil
}

// LockTimeout returns how long the member may hold the records that it acquires or renews.
func (x *Exchange) LockTimeout() time.Duration { return x.settings.rules.Lock }

// acknowledge applies the request's acknowledgements, and adds a result for each partition that the request names.
func (x *Exchange) acknowledge() {
	x.results = make([]Result, 0, max(len(x.req.Partitions), len(x.session.entries)))
	for _, named := range x.req.Partitions {
		r := Result{ID: named.ID, include: true}
		if r.Local, r.AckErr = x.req.Resolve(named.ID); r.AckErr == nil && len(named.Acks) > 0 {
			r.AckErr = x.apply(&r, named.Acks)
		}
		x.results = append(x.results, r)
	}
}

// apply applies the acknowledgements of one partition, and notes in r which write makes them durable.
func (x *Exchange) apply(r *Result, acks []delivery.Acks) (err error) {
	if err := delivery.Validate(acks, x.req.Renews); err != nil {
		return err
	}
	if _, err := r.Local.Lead(model.NoEpoch); err != nil {
		return err
	}
	// Do not load the share-partition. Locks exist only in memory, so the member holds none in a partition that is not
	// loaded.
	var p *partition
	if e := x.session.byID[r.ID]; e != nil && e.p != nil {
		p = e.p
	} else {
		x.s.mu.Lock()
		p = x.s.partitions[share.Key{Group: x.req.Group, Topic: r.ID.ID, Partition: r.ID.Partition}]
		x.s.mu.Unlock()
	}
	if p == nil {
		return kerr.UnknownTopicOrPartition
	}
	if !p.alive() || p.leads() != nil { // the locks were lost with the leader epoch
		return broker.ErrNotLeader
	}
	if r.write, err = p.acknowledge(x.req.Member, acks, x.settings.rules); r.write > 0 {
		r.p = p
	}
	return err
}

// prepareFetch appends a result for each partition of the session, in the order in which to fetch
// them. A partition that also has acknowledgements gets two results, which Finish combines.
func (x *Exchange) prepareFetch() {
	n := x.session
	x.results = slices.Grow(x.results, len(n.entries))
	// Start at another partition each time, because the first partition may fill the whole response.
	n.rotation++
	for i := range n.entries {
		e := n.entries[(n.rotation+i)%len(n.entries)]
		if e.forgotten {
			continue
		}
		// Drop a share-partition that was discarded or belongs to an earlier leader epoch. It is loaded again below.
		if e.p != nil && (!e.p.alive() || e.p.leads() != nil) {
			e.p.unuse()
			e.p = nil
		}
		r := Result{ID: e.id, entry: e, include: e.added || e.failing}
		starts := e.added || e.p == nil
		if r.Local, r.Err = x.req.Resolve(e.id); r.Err == nil && e.p == nil {
			e.p, r.Err = x.s.use(share.Key{Group: n.group, Topic: e.id.ID, Partition: e.id.Partition}, r.Local)
		}
		// The group's offsets may have been reset while the share-partition stayed in memory.
		if starts && e.p != nil {
			e.check = e.p.recheck()
		}
		// Only a new error ends the wait for records. If a lasting error did, the client would fetch in a busy loop.
		x.urgent = x.urgent || r.Err != nil && !e.failing
		r.p = e.p
		r.check = e.check
		e.added = false
		x.results = append(x.results, r)
	}
}

// Finish waits until the acknowledgements are durable, and then for records. It returns the partitions
// of the response, grouped by topic. Canceling ctx ends both waits.
func (x *Exchange) Finish(ctx context.Context) []Result {
	deadline := time.Now().Add(x.req.MaxWait)
	// The results of the acknowledgements come first, followed by the results that prepareFetch has added.
	first := slices.IndexFunc(x.results, func(r Result) bool { return r.entry != nil })
	if first < 0 {
		first = len(x.results)
	}
	x.awaitWrites(ctx, x.results[:first])
	if fetched := x.results[first:]; len(fetched) > 0 {
		x.fetch(ctx, fetched, deadline)
		x.session.mu.Lock()
		for i := range fetched {
			r := &fetched[i]
			r.include = r.include || r.Err != nil || len(r.Acquired) > 0
			// The entries of an ended session may belong to its successor, whose lock is not held here.
			if !x.session.hasEnded() {
				r.entry.failing = r.Err != nil
			}
		}
		x.session.mu.Unlock()
	}
	return combine(slices.DeleteFunc(x.results, func(r Result) bool { return !r.include }))
}

// combine sorts results by partition, and merges the results of the same partition. The sort is stable, so a
// partition's fetch result comes last. That result is kept, with the first acknowledgement error.
func combine(results []Result) []Result {
	slices.SortStableFunc(results, func(a, b Result) int {
		if c := slices.Compare(a.ID.ID[:], b.ID.ID[:]); c != 0 {
			return c
		}
		return int(int64(a.ID.Partition) - int64(b.ID.Partition))
	})
	out := results[:0]
	for _, r := range results {
		n := len(out) - 1
		if n < 0 || out[n].ID != r.ID {
			out = append(out, r)
			continue
		}
		if out[n].AckErr != nil {
			r.AckErr = out[n].AckErr
		}
		out[n] = r
	}
	return out
}

// awaitWrites waits until the acknowledgements are durable, and sets AckErr where they are not. Acknowledgements that
// time out are not rolled back, and may still become durable.
func (x *Exchange) awaitWrites(ctx context.Context, results []Result) {
	var timeout *time.Timer
	late := false
	for i := range results {
		for r := &results[i]; r.write > 0; {
			durable, err := r.p.awaitWrite(x.wake, r.write)
			if !durable && err == nil && late {
				r.p.stopWaiting(x.wake)
				err = &Error{
					Code:    kerr.CoordinatorNotAvailable,
					Message: "The share coordinator did not store the acknowledgement in time. The records may be delivered again.",
				}
			}
			if durable || err != nil {
				r.AckErr = err
				break
			}
			// All partitions share one timeout. After it, each remaining partition is checked once without waiting.
			if timeout == nil {
				timeout = time.NewTimer(x.s.stateTimeout())
			}
			select {
			case <-x.wake:
			case <-timeout.C:
				late = true
			case <-ctx.Done():
				late = true
			}
		}
		x.urgent = x.urgent || results[i].AckErr != nil
	}
	if timeout != nil {
		timeout.Stop()
	}
}
