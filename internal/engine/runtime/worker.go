package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/engine/task"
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

// A worker is the counterpart of a stream thread in Kafka Streams: one goroutine with its own connections, group member
// and transactional producer. In a loop it fetches, lets each of its tasks work for a while, and commits them all in
// one transaction. It keeps each assigned task in a slot.
//
// A transaction can fail in many ways, such as a timeout, a lost response or a lost membership, and the tasks' caches
// then hold updates that may not have been committed. The worker does not try to undo them. It closes all tasks, and
// opens them again from the last commit; see recover.
type worker struct {
	*session
	index    int
	conn     *conn
	loop     *loop
	fetcher  *fetcher
	producer *producer
	member   *member

	slots          []*slot
	lastSlot       int // the index of the slot that worked last
	assigned       workerTasks
	fresh          map[taskID]bool // newly assigned tasks whose stores have not been opened
	peers          []workerTasks   // all workers of the last assignment
	stopHeartbeats context.CancelFunc
	rejoinCause    error // why the group must be joined again, or nil
	failure        error // the first panic of a task's Close

	probers  map[int]*prober         // by sub-topology
	searches map[taskID]*task.Search // they outlive the slots, which each abort closes

	nextTick, nextCommit, nextPurge time.Time
	lastWork                        time.Time // the time of the last record, commit or rebalance
	aborts                          int       // since the last commit
	// promptCommits is the number of commits that happen as soon as the tasks run out of records, without waiting for
	// the commit interval. While the worker rests (see Config.RestAfter), it is set to the number of sub-topologies,
	// since a record needs a commit to pass each of them. That makes up for the time that it takes to connect again.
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
	// The name is the group instance ID and the transactional ID. It stays the same after a restart, so the worker
	// fences its predecessor.
	name := fmt.Sprintf("%s-%s-%d", s.cfg.ID, s.storage.instance, index)
	w := &worker{
		session:        s,
		index:          index,
		conn:           c,
		loop:           newLoop(c),
		stopHeartbeats: func() {},
		rejoinCause:    kerr.RebalanceInProgress, // makes the first iteration join the group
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

			expired: s.warnExpired,
		},
		nextPurge: time.Now().Add(purgeInterval),
		fresh:     map[taskID]bool{},
		probers:   newProbers(s.plan.Layout),
		searches:  map[taskID]*task.Search{},
	}
	w.fetcher = newFetcher(w.loop, s.storage, s.cfg.Shared)
	// The shared watcher responds only when there is news. But an input becomes idle only through regular empty
	// responses, so an application with an idle time must fetch for itself.
	w.fetcher.watches = s.cfg.Shared != nil && s.cfg.Idle == 0
	if !s.cfg.AtLeastOnce {
		w.producer.txn = newTransaction(c, name, s.cfg.TransactionTimeout)
	}
	s.cfg.Shared.noteResting(false)
	defer w.setResting(true)
	s.storage.workers.Add(1)
	defer s.storage.workers.Add(-1)
	defer func() {
		w.shutDown()
		// Report a panic in a task's Close, unless there is a more serious error.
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

	// The application is stopping. The connections stay usable for a grace period.
	if err := w.commit(); err != nil {
		return fmt.Errorf("the last commit failed, so its input will be processed again: %w", err)
	}
	w.purge()()
	return nil
}

// shutDown aborts the open transaction, and leaves the group.
func (w *worker) shutDown() {
	// A timer ends the requests if the cluster cannot be reached.
	timer := time.AfterFunc(w.timing.grace, w.conn.cancel)
	defer timer.Stop()
	w.stopHeartbeats()
	w.closeAll()
	w.fetcher.releaseAll()
	w.producer.awaitInFlight()
	if w.producer.txn != nil {
		_ = w.producer.txn.end(false) // if the abort fails, the transaction times out
	}
	w.member.leave()
	w.loop.close()
}

func (w *worker) closeAll() {
	for len(w.slots) > 0 {
		w.close(w.slots[0])
	}
}

// iterate is one pass of the worker's loop: it lets the slots work, does the periodic work and the commit if they are
// due, and waits for responses.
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
	// A commit or a tick can cut the pass short, so that slow tasks do not delay a rebalance or the end of the run. The
	// next pass continues with the following slot, so that no task starves.
	for range w.slots {
		w.lastSlot = (w.lastSlot + 1) % len(w.slots)
		worked, err := w.work(w.slots[w.lastSlot])
		if err = cmp.Or(err, w.narrowChangelog(w.producer.failed)); err != nil {
			return err
		}
		progress = progress || worked
		due = worked && w.commitIsDue()
		if due || worked && time.Now().After(w.nextTick) {
			break
		}
	}
	w.probeUpstream()
	if progress {
		w.noteWork()
	} else {
		// A task may hold fetched records of one input while it waits for another, whose fetch needs a reservation too.
		w.fetcher.releaseAll()
	}
	w.setResting(w.cfg.RestAfter > 0 && time.Since(w.lastWork) > w.cfg.RestAfter)
	// Refill the buffers that have just been read, so that the fetches overlap with the commit.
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

// tick does the periodic work: it passes the wall time to the tasks, deletes old records of internal topics, and
// publishes the status.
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
		w.logDrops(s, now.Add(-dropLogInterval))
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

// recover continues after a failed transaction, whose outcome may be unknown. Getting a new producer epoch makes the
// coordinator complete or abort that transaction. The tasks then start again from the committed offsets.
func (w *worker) recover(ctx context.Context, cause error) error {
	w.report(fmt.Errorf("transaction aborted: %w", cause))
	w.count(func(s *Status) { s.Aborts++ })
	w.closeAll()
	defer w.noteWork()
	if err := w.producer.init(); err != nil {
		return err
	}
	if w.aborts++; w.aborts > 1 && !errors.Is(cause, errSearch) {
		_ = retry.Sleep(ctx, min(time.Duration(w.aborts)*abortBackoff, maxAbortBackoff))
	}
	if lostMembership(cause) {
		w.rejoinCause = kerr.RebalanceInProgress
	}
	// If a rebalance is pending, it opens the tasks of the new assignment instead.
	if w.rejoinCause == nil {
		w.applyAssignment(w.assigned, w.assigned)
	}
	return nil
}

// unlessReplaced returns err, an error about a task's offsets, unless a heartbeat shows that the worker has lost its
// tasks. In that case it returns an abortError: the new owner may have committed between two of this worker's requests,
// so that the offsets only seem inconsistent.
func (w *worker) unlessReplaced(err error) error {
	lost := w.member.heartbeat(w.conn.ctx, w.member.id, w.member.generation)
	if lostMembership(lost) && !errors.Is(lost, kerr.RebalanceInProgress) {
		return abortError{w.member.explain(lost)}
	}
	return err
}

// rebalance commits and joins the group. No member has uncommitted work or processes records until it has its
// assignment. So a task can move in a single rebalance, and the tasks that stay keep their caches and buffers.
func (w *worker) rebalance(ctx context.Context) error {
	// Only an ordinary rebalance still allows a commit. A member that has been dropped from the group must abort first,
	// and any other error of a heartbeat is fatal.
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
	// The worker has missed a generation, in which another worker may have run its tasks. Their state in memory may be
	// stale.
	if !continuous {
		w.closeAll()
		previous = workerTasks{}
	}
	w.applyAssignment(previous, mine)
	w.fenceDeparted(a.Workers)
	w.setJoined(w.index, a.Workers)
	w.log.Info("joined the group", "worker", w.index, "generation", w.member.generation, "active", mine.Active,
		"standby", mine.Standby)
	return nil
}

// applyAssignment closes and opens slots to match next. A task that changes between standby and active is closed and
// opened again, and keeps its logged state on disk.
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
	maps.DeleteFunc(w.searches, func(id taskID, _ *task.Search) bool { return !slices.Contains(next.Active, id) })
	w.assigned = next
}

// fenceDeparted aborts the open transactions of the workers that have left the group, if this worker is the group's
// leader. These transactions would otherwise block restores and all read-committed consumers until they time out.
func (w *worker) fenceDeparted(peers []workerTasks) {
	for _, old := range w.peers {
		if !w.member.leads || w.cfg.AtLeastOnce ||
			slices.ContainsFunc(peers, func(p workerTasks) bool { return p.Name == old.Name }) {
			continue
		}
		w.loop.background(func() func() error {
			ctx, cancel := context.WithTimeout(w.conn.ctx, w.cfg.TransactionTimeout)
			defer cancel()
			// InitProducerId with the other worker's ID aborts its transaction. If that fails, the timeout still does.
			_, _ = newTransaction(w.conn, old.Name, w.cfg.TransactionTimeout).initUntil(ctx)
			return nil
		})
	}
	w.peers = peers
}

// subscribe returns the subscription with which the worker joins the group.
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

	// Report how far the local state of each task has got, so that the leader can assign tasks where they restore
	// least.
	stores, err := w.storage.list(w.cfg.ID)
	index := map[taskID]int{}
	for _, store := range stores {
		sub, i, ok := w.plan.FindStore(store.id.name)
		if !ok || len(store.offsets) != 1 || store.offsets[0] <= 0 {
			continue
		}
		// State from a changelog that has been recreated is of no use.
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
