package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/sys/retry"
)

const (
	tickInterval = 100 * time.Millisecond
	// heartbeatsPerSession is the least number of heartbeats within a session timeout.
	heartbeatsPerSession = 10
	// After consecutive aborts a worker pauses for abortBackoff times their number.
	abortBackoff    = 100 * time.Millisecond
	maxAbortBackoff = 5 * time.Second
)

// A worker runs its share of the tasks in one goroutine, with its own connections.
type worker struct {
	*session
	index    int
	conn     *conn
	loop     *loop
	fetcher  *fetcher
	producer *producer
	member   *member

	slots          []*slot
	lastSlot       int // the slot that works next
	assigned       workerTasks
	fresh          map[taskID]bool // newly assigned tasks whose stores have not been opened
	peers          []workerTasks
	stopHeartbeats context.CancelFunc
	rejoinCause    error // why the group must be joined again
	failure        error // the first panic of a task's Close

	nextTick, nextCommit, nextPurge time.Time
	lastWork                        time.Time // of the last record, commit or rebalance
	aborts                          int       // since the last commit
	// promptCommits is the number of commits that do not wait for the interval once the tasks have run out of records.
	// After a rest there is one for each sub-topology, which makes up for the time that it takes to connect again.
	promptCommits int
	// busySince is when the worker last stopped waiting, in Unix nanoseconds, or 0 while it waits. Status reads it.
	busySince atomic.Int64
}

// runWorker runs a worker until ctx ends. Requests may continue until grace ends.
func (s *session) runWorker(ctx, grace context.Context, index int) (err error) {
	c, err := s.dial(grace)
	if err != nil {
		return err
	}
	name := fmt.Sprintf("%s-%s-%d", s.cfg.ID, s.storage.instance, index)
	w := &worker{
		session:        s,
		index:          index,
		conn:           c,
		loop:           newLoop(c),
		stopHeartbeats: func() {},
		rejoinCause:    kerr.RebalanceInProgress,
		member: &member{
			coordinator:    coordinator{conn: c, key: s.cfg.ID, kind: groupCoordinator},
			name:           name,
			sessionTimeout: s.cfg.SessionTimeout,
			shared:         s.cfg.Shared,
		},
		producer: &producer{
			conn:   c,
			plan:   s.plan,
			codecs: s.codecs,
			codec:  codecOf(c.cl),
			budget: s.storage.sendBytes,
		},
		nextPurge: time.Now().Add(purgeInterval),
		fresh:     map[taskID]bool{},
	}
	w.fetcher = newFetcher(w.loop, s.storage, s.cfg.Shared)
	w.fetcher.watches = s.cfg.Shared != nil && s.cfg.Idle == 0 // an input becomes idle only through regular responses
	if !s.cfg.AtLeastOnce {
		w.producer.txn = newTransaction(c, name, s.cfg.TransactionTimeout)
	}
	s.cfg.Shared.noteResting(false)
	defer w.setResting(true)
	s.storage.workers.Add(1)
	defer s.storage.workers.Add(-1)
	defer func() {
		w.shutDown()
		if w.failure != nil && (err == nil || errors.Is(err, context.Canceled) || errors.As(err, new(abortError))) {
			err = w.failure
		}
	}()
	if err := c.retry(ctx, c.refresh); err != nil {
		return err
	}
	if err := w.producer.init(); err != nil {
		return err
	}
	return w.run(ctx)
}

func (w *worker) run(ctx context.Context) error {
	for ctx.Err() == nil {
		err := w.iterate(ctx)
		if errors.As(err, new(abortError)) && ctx.Err() == nil {
			err = w.recover(ctx, err)
		}
		if err = cmp.Or(w.failure, err); err != nil {
			return err
		}
	}
	if err := w.commit(); err != nil {
		return fmt.Errorf("the last commit failed, so its input will be processed again: %w", err)
	}
	w.purge()()
	return nil
}

// shutDown aborts what has not been committed, and leaves the group.
func (w *worker) shutDown() {
	// A timer ends the requests if the cluster cannot be reached.
	timer := time.AfterFunc(w.timing.grace, w.conn.cancel)
	defer timer.Stop()
	w.stopHeartbeats()
	w.closeAll()
	w.fetcher.releaseAll()
	w.producer.awaitInFlight()
	if w.producer.txn != nil {
		_ = w.producer.txn.end(false) // otherwise it times out
	}
	w.member.leave()
	w.loop.close()
}

func (w *worker) closeAll() {
	for len(w.slots) > 0 {
		w.close(w.slots[0])
	}
}

// iterate gives each slot one turn, and does what is due.
func (w *worker) iterate(ctx context.Context) error {
	if w.rejoinCause != nil {
		w.noteWork()
		defer w.noteWork()
		return w.rebalance(ctx)
	}
	w.busySince.Store(time.Now().UnixNano())
	defer w.busySince.Store(0)
	w.fetcher.poll()
	progress := false
	due := false
	for range w.slots {
		w.lastSlot = (w.lastSlot + 1) % len(w.slots)
		worked, err := w.work(w.slots[w.lastSlot])
		if err = cmp.Or(err, w.producer.failed); err != nil {
			return err
		}
		progress = progress || worked
		if worked && w.commitIsDue() {
			due = true
			break
		}
	}
	if progress {
		w.noteWork()
	} else {
		w.fetcher.releaseAll() // a task may be waiting for another input, which needs a loan too
	}
	w.setResting(w.cfg.RestAfter > 0 && time.Since(w.lastWork) > w.cfg.RestAfter)
	w.fetcher.poll()
	if now := time.Now(); !now.Before(w.nextTick) {
		if err := w.tick(now); err != nil {
			return err
		}
	}
	if due || w.commitIsDue() || !progress && w.promptCommits > 0 {
		if err := w.commit(); err != nil {
			return err
		}
	}
	wait := min(time.Until(w.nextTick), time.Until(w.nextCommit))
	switch {
	case progress:
		wait = 0
	case w.fetcher.resting:
		wait = w.cfg.Shared.UntilNext(w.cfg.RestInterval)
	}
	w.busySince.Store(0)
	return w.loop.collect(wait, ctx.Done())
}

// noteWork ends the worker's rest, and postpones the next one.
func (w *worker) noteWork() {
	w.lastWork = time.Now()
	w.worked.Store(true)
	w.setResting(false)
}

func (w *worker) setResting(resting bool) {
	w.fetcher.setResting(resting)
	if w.member.resting.Swap(resting) != resting {
		w.cfg.Shared.noteResting(resting)
	}
	if resting {
		w.promptCommits = len(w.plan.Subs)
	}
}

func (w *worker) tick(now time.Time) error {
	w.nextTick = now.Add(tickInterval)
	for _, s := range w.slots {
		s.release()
		for _, store := range s.stores {
			if err := store.touch(now); err != nil {
				return err
			}
		}
		if s.task == nil {
			continue
		}
		if !s.ending && w.endsAt(now) {
			w.requestEnds(s)
		}
		if err := s.task.Tick(now.UnixMilli()); err != nil {
			return err
		}
		w.expire(s, now)
	}
	if now.After(w.nextPurge) {
		w.nextPurge = now.Add(purgeInterval)
		purge := w.purge()
		w.loop.background(func() func() error {
			purge()
			return nil
		})
	}
	w.publish()
	return nil
}

// recover continues after a failed transaction, whose outcome may be unknown. The new producer epoch
// settles it, and the tasks then start again from whatever has been committed.
func (w *worker) recover(ctx context.Context, cause error) error {
	w.report(fmt.Errorf("transaction aborted: %w", cause))
	w.count(func(s *Status) { s.Aborts++ })
	w.closeAll()
	defer w.noteWork()
	if err := w.producer.init(); err != nil {
		return err
	}
	if w.aborts++; w.aborts > 1 {
		_ = retry.Sleep(ctx, min(time.Duration(w.aborts)*abortBackoff, maxAbortBackoff))
	}
	if lostMembership(cause) {
		w.rejoinCause = kerr.RebalanceInProgress
	}
	if w.rejoinCause == nil {
		w.applyAssignment(w.assigned, w.assigned)
	}
	return nil
}

// unlessReplaced turns an error about a task's offsets into an abort if the worker has lost its tasks,
// because their new owner may have committed between two of its requests.
func (w *worker) unlessReplaced(err error) error {
	lost := w.member.heartbeat(w.conn.ctx, w.member.id, w.member.generation)
	if lostMembership(lost) && !errors.Is(lost, kerr.RebalanceInProgress) {
		return abortError{w.member.explain(lost)}
	}
	return err
}

// rebalance commits and joins the group. Since no member has uncommitted work or processes records until it
// has its assignment, a task can move in one rebalance, and those that stay keep their caches and buffers.
func (w *worker) rebalance(ctx context.Context) error {
	switch cause := w.rejoinCause; {
	case !lostMembership(cause):
		return w.member.explain(cause)
	case !errors.Is(cause, kerr.RebalanceInProgress):
		return abortError{w.member.explain(cause)}
	}
	if err := w.commit(); err != nil {
		return err
	}
	subscription, err := w.subscribe()
	if err != nil {
		return err
	}
	w.stopHeartbeats()
	w.setJoined(w.index, nil)
	a, mine, continuous, err := w.member.join(ctx, subscription)
	if err != nil {
		return err
	}
	var heartbeatCtx context.Context
	heartbeatCtx, w.stopHeartbeats = context.WithCancel(w.conn.ctx)
	w.rejoinCause = nil
	isRemote := func(peer workerTasks) bool { return peer.Instance != w.storage.instance }
	w.member.alone.Store(!slices.ContainsFunc(a.Workers, isRemote))
	interval := min(w.cfg.SessionTimeout/heartbeatsPerSession, w.timing.heartbeat)
	w.member.heartbeats(heartbeatCtx, w.loop, interval, func(err error) { w.rejoinCause = err })
	previous := w.assigned
	if !continuous {
		w.closeAll()
		previous = workerTasks{}
	}
	w.applyAssignment(previous, mine)
	w.fenceDeparted(a.Workers)
	w.setJoined(w.index, a.Workers)
	w.log.Info(
		"joined the group", "worker", w.index, "generation", w.member.generation, "active", mine.Active,
		"standby", mine.Standby,
	)
	return nil
}

// applyAssignment closes and opens slots to match a share.
func (w *worker) applyAssignment(previous, next workerTasks) {
	tasks := func(standby bool) []taskID {
		if standby {
			return next.Standby
		}
		return next.Active
	}
	for _, s := range slices.Clone(w.slots) {
		if !slices.Contains(tasks(s.standby), s.id) {
			w.close(s)
		}
	}
	for _, standby := range []bool{false, true} {
		for _, id := range tasks(standby) {
			if !slices.ContainsFunc(w.slots, func(s *slot) bool { return s.id == id }) {
				w.fresh[id] = w.fresh[id] || !slices.Contains(previous.Active, id)
				w.open(id, standby)
			}
		}
	}
	w.assigned = next
}

// fenceDeparted makes the leader abort the transactions of the workers that have left the group. They
// would otherwise block restores and all read-committed consumers until they time out.
func (w *worker) fenceDeparted(peers []workerTasks) {
	for _, old := range w.peers {
		if !w.member.leads || w.cfg.AtLeastOnce ||
			slices.ContainsFunc(peers, func(p workerTasks) bool { return p.Name == old.Name }) {
			continue
		}
		w.loop.background(func() func() error {
			ctx, cancel := context.WithTimeout(w.conn.ctx, w.cfg.TransactionTimeout)
			defer cancel()
			_, _ = newTransaction(w.conn, old.Name, w.cfg.TransactionTimeout).initUntil(ctx)
			return nil
		})
	}
	w.peers = peers
}

func (w *worker) subscribe() (subscription, error) {
	s := subscription{
		Version:    protocolVersion,
		Name:       w.member.name,
		Instance:   w.storage.instance,
		Address:    w.cfg.Address,
		Standbys:   w.cfg.Standbys,
		Generation: w.member.generation,
		Active:     w.assigned.Active,
		Standby:    w.assigned.Standby,
	}
	for _, sub := range w.plan.Subs {
		info := subInfo{
			Name:   sub.Name,
			Inputs: map[string]int32{},
			Logged: slices.ContainsFunc(sub.Changelogs, func(t int) bool { return t >= 0 }),
		}
		for _, topic := range sub.Inputs {
			info.Inputs[w.plan.Topics[topic].Name] = w.plan.Topics[topic].Partitions
		}
		s.Subs = append(s.Subs, info)
	}
	stores, err := w.storage.list(w.cfg.ID)
	index := map[taskID]int{}
	for _, store := range stores {
		sub, i, ok := w.plan.FindStore(store.id.name)
		if !ok || len(store.offsets) != 1 || store.offsets[0] <= 0 {
			continue
		}
		if topic := w.plan.Subs[sub].Changelogs[i]; topic < 0 || w.plan.info[topic].id != store.topicID {
			continue
		}
		id := taskID{w.plan.Subs[sub].Name, store.id.partition}
		if _, ok := index[id]; !ok {
			index[id] = len(s.Local)
			s.Local = append(s.Local, localTask{taskID: id})
		}
		s.Local[index[id]].Offsets += store.offsets[0]
	}
	return s, err
}
