package queue

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/broker/delivery"
	"ottla.dev/ottla/internal/coord/share"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/iolock"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// Error is a Kafka error with a specific message.
type Error = delivery.Error

// partition is a share-partition that this broker leads, for one leader epoch.
type partition struct {
	s     *Service
	key   share.Key
	local *broker.Partition
	epoch model.Epoch

	sessions atomic.Int32 // number of sessions that use it; incremented only under Service.mu
	failed   atomic.Pointer[error]

	// letterErr is why dead letters have kept failing for longer than a failover takes, or nil.
	letterErr atomic.Pointer[error]

	// reading lets one fetch at a time read the log, so that fetches do not read the same batches.
	// Unlike mu, it is held during I/O.
	reading iolock.Mutex

	mu         sync.Mutex
	state      *delivery.Partition // nil while loading
	stateEpoch int32
	rules      delivery.Rules // as of the latest fetch
	written    uint64         // number of the last durable write
	// changes counts the events after which more records may be available.
	changes uint64
	// waiters maps each waiting request to the write that it waits for, or to 0 if it waits for records.
	waiters        map[wakeup.Signal]uint64
	timer          *time.Timer // expires locks
	timerAt        time.Time   // zero if timer is not armed
	writingLetters bool        // a goroutine writes dead letters
	// checks counts the calls of recheck, and verified those that are done. A goroutine runs verify
	// while they differ.
	checks, verified uint64
}

// use returns the share-partition for one more session, and starts to load it if necessary.
func (s *Service) use(key share.Key, local *broker.Partition) (*partition, error) {
	role, err := local.Lead(model.NoEpoch)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	p := s.partitions[key]
	old := (*partition)(nil)
	if p != nil && (p.err() != nil || p.leads() != nil) {
		p, old = nil, p
	}
	fresh := p == nil
	if fresh {
		p = &partition{s: s, key: key, local: local, epoch: role.Epoch, waiters: map[wakeup.Signal]uint64{}}
		s.partitions[key] = p
	}
	p.sessions.Add(1)
	s.mu.Unlock()
	if old != nil {
		old.fail(broker.ErrNotLeader)
	}
	if fresh {
		s.spawn(p.load)
	}
	return p, nil
}

// unuse ends a session's use of the share-partition.
func (p *partition) unuse() {
	p.sessions.Add(-1)
	p.evictIfIdle()
}

// evictIfIdle discards a share-partition that is unused and has nothing left to do.
func (p *partition) evictIfIdle() {
	if p.sessions.Load() > 0 {
		return
	}
	p.s.mu.Lock()
	p.mu.Lock()
	idle := p.sessions.Load() == 0 && (p.state == nil || p.state.Idle())
	if idle {
		p.failLocked(broker.ErrNotLeader)
		p.forgetLocked()
	}
	p.mu.Unlock()
	p.s.mu.Unlock()
}

// forgetLocked removes the share-partition from the Service, whose lock the caller holds.
func (p *partition) forgetLocked() {
	if p.s.partitions[p.key] == p {
		delete(p.s.partitions, p.key)
	}
}

// fail discards the share-partition. Its waiting requests get err.
func (p *partition) fail(err error) {
	p.mu.Lock()
	p.failLocked(err)
	p.mu.Unlock()
	p.s.mu.Lock()
	p.forgetLocked()
	p.s.mu.Unlock()
}

func (p *partition) failLocked(err error) {
	p.failed.CompareAndSwap(nil, &err)
	if p.timer != nil {
		p.timer.Stop()
	}
	for w := range p.waiters {
		w.Raise()
	}
}

// err returns why the share-partition was discarded, or nil.
func (p *partition) err() error {
	if err := p.failed.Load(); err != nil {
		return *err
	}
	return nil
}

func (p *partition) alive() bool { return p.err() == nil }

// leads returns an error unless this broker still leads the partition in the same epoch.
func (p *partition) leads() error {
	role, err := p.local.Lead(model.NoEpoch)
	if err == nil && role.Epoch != p.epoch {
		return broker.ErrNotLeader
	}
	return err
}

// failBy discards the share-partition after a final error of the share coordinator.
func (p *partition) failBy(r *share.Response) {
	switch r.Err {
	case kerr.InvalidRequest: // the group has no state here
		p.fail(&Error{Code: kerr.UnknownServerError, Message: failure(r).Error()})
	case kerr.UnknownTopicOrPartition:
		p.fail(r.Err)
	default:
		p.fail(broker.ErrNotLeader)
	}
}

func (p *partition) read() *share.Response {
	req := &share.Request{Op: share.Read, Of: p.key, State: share.State{LeaderEpoch: p.epoch}, Log: p.history()}
	if p.leads() != nil {
		return &share.Response{Err: kerr.FencedLeaderEpoch}
	}
	return p.s.call(p.s.ctx, req, p.alive)
}

// load reads the state from the share coordinator, which fences earlier leaders and discards the state
// of records that the log has lost.
func (p *partition) load() {
	r := p.read()
	if r.Err != nil {
		p.failBy(r)
		return
	}
	settings := p.s.settings(p.s.cfg.Broker.Image(), p.key.Group)
	initial := r.Start
	for failures := 0; initial < 0; failures++ {
		var err error
		initial, err = p.initial(settings.Share.Reset)
		if isTemporary(err) && p.alive() && retry.Sleep(p.s.ctx, backoff(failures)) == nil {
			continue
		}
		if errors.Is(err, broker.ErrRemoteLost) {
			_ = retry.Sleep(p.s.ctx, maxBackoff) // the clients fetch again at once, which repeats the search
		}
		if err != nil {
			p.fail(err)
			return
		}
	}
	p.mu.Lock()
	p.state = delivery.New(r.State, initial, settings.rules)
	p.state.Gaps = p.local.Gaps()
	p.stateEpoch = r.StateEpoch
	p.rules = settings.rules
	p.progressLocked()
}

// errUnsettled means that a new leader's high watermark may still be below that of its predecessor.
var errUnsettled = kerr.OffsetNotAvailable

// isTemporary reports whether an error of initial is likely to end without anyone's help.
func isTemporary(err error) bool {
	return errors.Is(err, errUnsettled) || errors.Is(err, broker.ErrChainUnknown) || errors.Is(err, broker.ErrRemote)
}

// initial returns the start offset that share.auto.offset.reset selects.
func (p *partition) initial(reset config.OffsetReset) (model.Offset, error) {
	if err := p.leads(); err != nil {
		return model.NoOffset, err
	}
	if reset.Earliest {
		return p.local.ExactStart()
	}
	if !p.local.Settled() {
		return model.NoOffset, errUnsettled
	}
	high := p.local.High()
	if !reset.ByTime {
		return high, nil
	}
	at, ok, err := p.local.OffsetForTime(p.s.ctx, max(0, time.Now().Add(-reset.Back).UnixMilli()), high)
	if err != nil {
		return model.NoOffset, err
	}
	if !ok {
		return high, nil
	}
	return at.Offset, nil
}

// recheck has the state compared with the coordinator's, for dead letters that wait, or for a session
// that starts or resumes to fetch the partition. The session must acquire nothing until verified has
// reached the result.
//
// The state is reset or deleted only in an empty group, but a client that has left the group may have
// kept its session open, and with it the share-partition.
func (p *partition) recheck() (check uint64) {
	p.mu.Lock()
	if p.state == nil { // it is being read anyway
		p.mu.Unlock()
		return 0
	}
	running := p.verified < p.checks
	p.checks++
	check = p.checks
	p.mu.Unlock()
	if !running {
		p.s.spawn(p.verify)
	}
	return check
}

// verify runs until all requested checks are done. It discards the share-partition if its state has
// been reset or deleted.
func (p *partition) verify() {
	for more := true; more; {
		p.mu.Lock()
		check := p.checks
		durable := p.state.Durable()
		p.mu.Unlock()
		r := p.read()
		p.mu.Lock()
		// A group that was deleted and created again can have the same state epoch.
		if r.Err != nil || r.StateEpoch != p.stateEpoch || r.Start < durable || r.Start > p.state.Start() {
			p.mu.Unlock()
			p.fail(broker.ErrNotLeader)
			return
		}
		p.verified = check
		more = check < p.checks
		p.progressLocked()
	}
}

// progressLocked wakes the requests that can proceed after a load or a write, starts to write dead
// letters, and calls commitLocked.
func (p *partition) progressLocked() {
	p.changes++
	from, _, acquirable := p.state.Next(1, p.rules)
	acquirable = acquirable && from < p.local.High() // otherwise the waiting fetches hear from the partition
	for w, write := range p.waiters {
		if write == 0 && acquirable || write > 0 && write <= p.written {
			w.Raise()
		}
	}
	letters := !p.writingLetters && p.state.Count(share.Archiving) > 0
	p.writingLetters = p.writingLetters || letters
	p.commitLocked()
	if letters {
		p.s.spawn(p.writeDeadLetters)
	}
	p.evictIfIdle()
}

// commitLocked ends a change of the state: it releases mu, and starts a write if one is due.
func (p *partition) commitLocked() {
	p.s.counts.add(&p.state.Stats)
	w, due := p.state.TakeWrite()
	p.mu.Unlock()
	if due {
		w.StateEpoch = p.stateEpoch
		w.LeaderEpoch = p.epoch
		p.write(w, 0)
	}
}

// write sends a change to the share coordinator until it is durable or this leader is fenced.
func (p *partition) write(w delivery.Write, failures int) {
	if !p.alive() {
		return
	}
	req := &share.Request{Op: share.Write, Of: p.key, State: w.State}
	p.s.send(req, func(r *share.Response) {
		if r.Err == nil {
			p.s.counts.writes.Add(1)
			p.mu.Lock()
			p.state.Written(w)
			p.written = w.Number
			p.progressLocked()
			return
		}
		p.s.counts.failedWrites.Add(1)
		if !p.s.retriable(req, r) {
			p.failBy(r)
			return
		}
		p.s.noteRetry(req, r, failures)
		time.AfterFunc(backoff(failures), func() { p.write(w, failures+1) })
	})
}

// armLocked makes the timer fire no later than at.
func (p *partition) armLocked(at time.Time) {
	if at.IsZero() || !p.timerAt.IsZero() && !at.Before(p.timerAt) || !p.alive() {
		return
	}
	p.timerAt = at
	if p.timer == nil {
		p.timer = time.AfterFunc(time.Until(at), p.expire)
	} else {
		p.timer.Reset(time.Until(at))
	}
}

// expire releases the records whose locks have timed out.
func (p *partition) expire() {
	rules := p.s.settings(p.s.cfg.Broker.Image(), p.key.Group).rules
	p.mu.Lock()
	p.timerAt = time.Time{}
	p.armLocked(p.state.Expire(rules, time.Now()))
	p.commitLocked()
}

// acknowledge applies a member's acknowledgements, and returns the write to wait for, or 0.
func (p *partition) acknowledge(member string, acks []delivery.Acks, rules delivery.Rules) (wait uint64, _ error) {
	p.mu.Lock()
	if p.state == nil {
		p.mu.Unlock()
		return 0, &Error{Code: kerr.InvalidRecordState, Message: "The record is not acquired."}
	}
	wait, err := p.state.Acknowledge(member, acks, rules, time.Now())
	p.commitLocked()
	return wait, err
}

// release releases the records of a member whose session has ended.
func (p *partition) release(member string, rules delivery.Rules) {
	p.mu.Lock()
	if p.state == nil {
		p.mu.Unlock()
		return
	}
	p.state.ReleaseAll(member, rules)
	p.commitLocked()
}

// awaitWrite reports whether a write is durable. If not, it returns why it never will be, or
// registers c to be signaled.
func (p *partition) awaitWrite(c wakeup.Signal, write uint64) (durable bool, _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.waiters, c)
	if p.written >= write {
		return true, nil
	}
	if p.alive() {
		p.waiters[c] = write
	}
	return false, p.err()
}

// awaitRecords registers c to be signaled after the next change since the given count.
func (p *partition) awaitRecords(c wakeup.Signal, changes uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiters[c] = 0
	if p.changes != changes || !p.alive() {
		c.Raise()
	}
}

func (p *partition) stopWaiting(c wakeup.Signal) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.waiters, c)
}
