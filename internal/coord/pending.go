package coord

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
)

// pendingResponse is a response, or a set of effects, that waits for the high watermark.
type pendingResponse struct {
	done    func(kmsg.Response, error)
	resp    kmsg.Response
	effects []any
}

// pendingAppend is an append that has been written and waits for the high watermark.
type pendingAppend struct {
	done      bool  // committed, or failed with err
	err       error // guarded by Shard.mu, like done
	end       model.Offset
	since     time.Time // when the append was written
	responses []pendingResponse
}

// pendingAppends tracks a Shard's appends that are written but not yet committed. It is guarded by
// Shard.mu.
type pendingAppends struct {
	list        []*pendingAppend  // oldest first, and therefore ordered by end offset
	committedTo model.Offset      // end offset of the last committed append
	delivering  bool              // a goroutine is delivering the responses of committed appends
	spare       []pendingResponse // response slice of a committed append, for reuse by the next drain
	watch       *time.Timer       // fires when the oldest append exceeds the commit timeout
	watching    bool              // watch is armed
}

// pruneWritten removes committed writes from s.written whenever the map has doubled in size since
// it was last pruned.
func (s *Shard) pruneWritten() {
	const few = 1024
	if len(s.written) < max(few, 2*s.unpruned) {
		return
	}
	s.mu.Lock()
	committedTo := s.pending.committedTo
	s.mu.Unlock()
	maps.DeleteFunc(s.written, func(_ string, end model.Offset) bool { return end <= committedTo })
	s.unpruned = len(s.written)
}

// sendOrPark handles responses that do not depend on the current drain. Each is sent immediately,
// or when the last write for its key is committed.
func (s *Shard) sendOrPark(free []independentResponse) {
	for i := range free {
		a := &free[i]
		// Records with an empty key concern every key.
		if end := max(s.written[a.about], s.written[""]); end > 0 && s.parkWith(end, a.pendingResponse) {
			continue
		}
		delete(s.written, a.about)
		a.deliver(s.cfg.Effect, nil)
	}
}

// parkWith attaches a response to the append that ends at end. It reports false if that append is
// no longer pending.
func (s *Shard) parkWith(end model.Offset, a pendingResponse) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	i, ok := slices.BinarySearchFunc(s.pending.list, end, func(f *pendingAppend, end model.Offset) int {
		return cmp.Compare(f.end, end)
	})
	if ok {
		s.pending.list[i].responses = append(s.pending.list[i].responses, a)
	}
	return ok
}

// committed is the log's callback for an append that has been committed or, if err is set, never
// will be.
func (s *Shard) committed(f *pendingAppend, err error) {
	s.mu.Lock()
	f.done = true
	f.err = err
	s.mu.Unlock()
	s.deliverCommitted()
}

// deliverCommitted delivers the responses of committed appends in order. Only one goroutine
// delivers at a time, and that goroutine also handles appends that are committed in the meantime.
// An append can be committed before flush has added it to the list, so flush also calls
// deliverCommitted.
func (s *Shard) deliverCommitted() {
	s.mu.Lock()
	if s.pending.delivering {
		s.mu.Unlock()
		return
	}
	s.pending.delivering = true
	for {
		if len(s.pending.list) == 0 || !s.pending.list[0].done {
			s.pending.delivering = false
			s.mu.Unlock()
			return
		}
		f := s.pending.list[0]
		s.pending.list = s.pending.list[1:]
		s.pending.committedTo = f.end
		s.mu.Unlock()
		s.deliverAppend(f)
		clear(f.responses)
		s.mu.Lock()
		s.pending.spare = reuse(f.responses)
	}
}

func (s *Shard) deliverAppend(f *pendingAppend) {
	if f.err != nil {
		deliver(nil, f.responses, ErrNotCoordinator)
		s.Close() // leadership has changed; the broker creates a new Shard if it becomes leader again
		return
	}
	deliver(s.cfg.Effect, f.responses, nil)
}

// watchLocked arms the timer that fires when the oldest pending append exceeds the commit timeout.
// An armed timer is never rescheduled: in normal operation it fires occasionally and finds nothing
// overdue.
func (s *Shard) watchLocked() {
	if s.pending.watching || len(s.pending.list) == 0 || s.closed != nil {
		return
	}
	s.pending.watching = true
	wait := max(s.cfg.CommitTimeout-time.Since(s.pending.list[0].since), s.cfg.CommitTimeout/8)
	if s.pending.watch == nil {
		s.pending.watch = time.AfterFunc(wait, s.overdue)
		return
	}
	s.pending.watch.Reset(wait)
}

// overdue fails the requests that have waited too long for replication, so that their clients
// retry. Effects keep waiting, because the records may still be committed.
func (s *Shard) overdue() {
	var late []pendingResponse
	s.mu.Lock()
	for _, f := range s.pending.list {
		if time.Since(f.since) < s.cfg.CommitTimeout {
			break
		}
		var keep []pendingResponse
		for _, a := range f.responses {
			if a.done == nil {
				keep = append(keep, a)
			} else {
				late = append(late, a)
			}
		}
		f.responses = keep
	}
	s.pending.watching = false
	s.watchLocked()
	s.mu.Unlock()
	deliver(nil, late, ErrFailed)
}

func deliver(effect func(any), responses []pendingResponse, err error) {
	for i := range responses {
		responses[i].deliver(effect, err)
	}
}

// deliver sends the response or starts the effects.
func (a *pendingResponse) deliver(effect func(any), err error) {
	switch {
	case a.done == nil && err == nil && effect != nil:
		for _, e := range a.effects {
			effect(e)
		}
	case a.done == nil:
	case err != nil:
		a.done(nil, err)
	default:
		a.done(a.resp, nil)
	}
}
