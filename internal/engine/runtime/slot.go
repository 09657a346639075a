package runtime

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
)

const (
	// progressInterval is how often a long restore is logged.
	progressInterval = 5 * time.Second
	// fillBytes is how many bytes of keys and values an empty input gets at once. The last batch may exceed it.
	fillBytes = 256 << 10
)

// A slot holds everything that a worker has for one assigned task: its stores, its fetched records and, once it runs,
// the task itself. A newly assigned task cannot run at once, and a long restore must not stop the worker's other tasks.
// So each slot goes through these states, a bounded step at a time:
//
//  1. Starting: the task's offsets are looked up in the background (open).
//  2. Restoring: its stores catch up with their changelogs (openStores and work).
//  3. Running: the task processes its inputs (start and process).
//
// A standby goes from Starting to Standby, where it keeps following the changelogs. Only the worker's goroutine changes
// a slot.
type slot struct {
	id      taskID
	sub     int
	standby bool
	state   State
	ctx     context.Context // ends when the slot is closed
	cancel  context.CancelFunc

	location  location
	stores    []*localStore
	restorers []*restorer
	restored  int64
	logged    time.Time

	task    *task.Task
	feeds   []*feed // for each input; nil if the topic lacks the task's partition, and closed at its end
	globals []*entries
	ending  bool    // the end offsets of a bounded run have been requested
	purge   []int64 // for each input, the committed offset if records before it can be deleted
	expiry  expiry
	drops   drops
	lost    error // a truncation after which the task must not commit
}

// open adds a slot, and starts to look up its offsets.
func (w *worker) open(id taskID, standby bool) {
	s := &slot{id: id, sub: w.plan.sub(id), standby: standby, state: Starting, logged: time.Now()}
	s.ctx, s.cancel = context.WithCancel(w.conn.ctx)
	w.slots = append(w.slots, s)
	w.loop.background(func() func() error {
		err := w.claim(s)
		var l location
		if err == nil {
			l, err = w.locate(s.ctx, id, standby)
		}
		return func() error {
			// A rebalance or an abort has closed the slot meanwhile.
			if s.ctx.Err() != nil {
				return nil
			}
			s.location = l
			if err != nil {
				return w.unlessReplaced(err)
			}
			return w.openStores(s)
		}
	})
}

// close removes a slot. Its committed state stays on disk.
func (w *worker) close(s *slot) {
	s.cancel()
	w.slots = slices.DeleteFunc(w.slots, func(other *slot) bool { return other == s })
	if s.task != nil {
		w.logDrops(s, time.Now())
		// Close runs the application's code. The rest of the slot must be released even if that code panics.
		w.failure = cmp.Or(w.failure, w.catchPanic(func() error {
			s.task.Close()
			return nil
		}))
		w.storage.tasks.Add(-1)
	}
	w.closeRestorers(s)
	for _, fd := range s.feeds {
		w.fetcher.close(fd)
	}
	s.release()
	for _, store := range s.stores {
		store.dropFilter()
	}
	// This comes last, because another worker may then open the stores.
	w.unclaim(s)
}

// release closes the cached iterators of the slot's stores, which pin old data in Pebble and do not see updates of
// global stores. It also shrinks Bloom filters that exceed their share of the budget.
func (s *slot) release() {
	for _, store := range s.stores {
		store.release()
		if store.filter != nil {
			store.filter.fitBudget()
		}
	}
	for _, g := range s.globals {
		g.release()
	}
}

func (w *worker) closeRestorers(s *slot) {
	for _, rs := range s.restorers {
		w.fetcher.close(rs.feeds[0])
	}
	s.restorers = nil
}

// openStores opens the local stores of a task whose offsets are known, and starts to restore them.
func (w *worker) openStores(s *slot) error {
	for i, topic := range w.plan.Subs[s.sub].Changelogs {
		spec := &w.plan.Topology.Subtopologies[s.sub].Stores[i]
		id := storeID{w.cfg.ID, spec.Name, s.id.Partition}
		// A store without a changelog survives an aborted transaction. It is emptied if the task is newly assigned,
		// since the task may have run elsewhere in between.
		if topic < 0 {
			store, err := w.storage.load(id)
			if err == nil && (w.fresh[s.id] || store.number == 0) {
				err = store.recreate([16]byte{})
			}
			if err != nil {
				return err
			}
			s.stores = append(s.stores, store)
			continue
		}
		store, err := w.openStore(id, topic, s.location.changelogs[i:i+1])
		if err != nil {
			return err
		}
		rs := w.newRestorer(w.fetcher, store, topic, s.location.changelogs[i:i+1])
		var buf []byte
		rs.apply = func(r *topology.Record) error {
			s.location.ends[i].note(r, !w.cfg.AtLeastOnce)
			return task.Restore(spec, store, r, &buf)
		}
		rs.expired = spec.Expired
		s.stores = append(s.stores, store)
		s.restorers = append(s.restorers, rs)
	}
	delete(w.fresh, s.id)
	s.state = Restoring
	if s.standby {
		s.state = Standby
	}
	return nil
}

// work does a bounded amount of the slot's work, and reports whether there was any.
func (w *worker) work(s *slot) (progress bool, err error) {
	if s.task != nil {
		return w.process(s)
	}
	for _, rs := range s.restorers {
		stepped, err := rs.step(w.codecs)
		if err != nil {
			return false, err
		}
		progress = progress || stepped
	}
	if s.state != Restoring {
		return progress, nil
	}
	done, left := s.restoreProgress()
	if left == 0 {
		s.restored = done
		return true, w.start(s)
	}
	if time.Since(s.logged) > progressInterval {
		w.log.Info("restoring a task", "task", s.id.Sub, "partition", s.id.Partition, "offsets_read", done,
			"offsets_left", left)
		s.logged = time.Now()
	}
	return progress, nil
}

func (s *slot) restoreProgress() (done, left int64) {
	for _, rs := range s.restorers {
		d, n := rs.progress()
		// A standby has no fixed end, so report its current lag.
		if s.standby {
			n = max(n, rs.behind())
		}
		done = done + d
		left = left + n
	}
	return done + s.restored, left
}

// checkStateHasOffsets fails if a task has state but no committed offsets. The task would read its input from the
// start, and add it to the state a second time.
func (w *worker) checkStateHasOffsets(s *slot) error {
	if s.location.committed || w.cfg.AtLeastOnce { // without transactions, changelogs may precede the first offsets
		return nil
	}
	for _, rs := range s.restorers {
		if empty, err := rs.store.isEmpty(); err != nil {
			return err
		} else if !empty {
			return fmt.Errorf(
				"store %[1]q has state in partition %[2]d, but group %[3]q has no offsets for its inputs: they have expired or "+
					"been deleted, or the step now reads another topic, as after a new change of key or Repartition; %[4]s, "+
					"or, if the keys and their partitions are unchanged, set the offsets (ottla group reset-offsets %[3]s)",
				rs.store.id.name, s.id.Partition, w.cfg.ID, w.layout.ResetAdvice())
		}
	}
	return nil
}

// warnOfMovedOffsets warns if a task has state, and a tool such as `ottla group reset-offsets` has set its offsets. The
// operator may want exactly that, to skip a bad record, so it is no error.
func (w *worker) warnOfMovedOffsets(s *slot) {
	moved := slices.ContainsFunc(s.location.inputs, func(in inputLocation) bool { return in.moved })
	hasState := func(rs *restorer) bool {
		empty, err := rs.store.isEmpty()
		return err == nil && !empty
	}
	if moved && slices.ContainsFunc(s.restorers, hasState) {
		w.warnMoved()
	}
}

// start opens the task on its restored stores.
func (w *worker) start(s *slot) (err error) {
	if err := w.checkStateHasOffsets(s); err != nil {
		return w.unlessReplaced(err)
	}
	w.warnOfMovedOffsets(s)
	w.closeRestorers(s)
	cfg := task.Config{
		Options:   w.options,
		Layout:    w.plan.Layout,
		Sub:       s.sub,
		Partition: s.id.Partition,
		Sink:      w.producer,
		Interrupt: &w.interrupt,
		Wake:      w.loop.wake,
		Report:    w.report,
		KeyGroups: w.keyGroups,
		Search:    cmp.Or(w.searches[s.id], &task.Search{}),
	}
	w.searches[s.id] = cfg.Search
	cfg.Clock = func() int64 { return time.Now().UnixMilli() }
	for _, in := range s.location.inputs {
		cfg.Positions = append(cfg.Positions, in.position)
	}
	for _, store := range s.stores {
		// From here on only this task writes to the store, so it can remember empty ranges and absent keys.
		store.findGaps = true
		cfg.Bases = append(cfg.Bases, store.filtered())
	}
	for _, number := range w.globals {
		g := newEntries(w.storage.db, number)
		s.globals = append(s.globals, g)
		cfg.Globals = append(cfg.Globals, g)
	}
	// Count the task before it opens, because its operators size their caches by the number of tasks.
	w.storage.tasks.Add(1)
	err = w.catchPanic(func() (err error) {
		s.task, err = task.Open(cfg, time.Now().UnixMilli())
		return err
	})
	if err != nil {
		w.storage.tasks.Add(-1)
		return err
	}
	if s.task.Ended() {
		w.openedEnded.Store(true)
	}
	s.state = Running
	w.openInputs(s)
	w.reportLostUpdates(s)
	if s.lost != nil {
		return s.lost
	}
	w.log.Info("task is running", "task", s.id.Sub, "partition", s.id.Partition, "offsets_restored", s.restored)
	w.publish()
	return nil
}

// openInputs opens the feeds of a task, and sets their ends if the run is bounded.
func (w *worker) openInputs(s *slot) {
	s.feeds = make([]*feed, len(s.location.inputs))
	s.purge = make([]int64, len(s.location.inputs))
	lastStable := make([]int64, len(s.location.inputs))
	for i, in := range s.location.inputs {
		if in.topic == "" {
			continue
		}
		lastStable[i] = in.lastStable
		s.feeds[i] = w.fetcher.open(in.cursor, func(truncation *fetch.TruncationError) { w.rewind(s, i, truncation) })
		if in.truncation != nil {
			w.rewind(s, i, in.truncation)
		}
	}
	s.ending = w.endsAt(s.location.at)
	if s.ending {
		w.setEnds(s, lastStable)
	}
}

// endsAt reports whether the run is bounded and its end time has passed at t. Last stable offsets that are listed from
// then on are the ends of the inputs.
func (w *worker) endsAt(t time.Time) bool { return w.options.Bounded && !t.Before(w.cfg.Until) }

func (w *worker) setEnds(s *slot, stable []int64) {
	for i, in := range w.plan.Topology.Subtopologies[s.sub].Inputs {
		// An end that an earlier owner has committed stays. A repartition topic ends by watermark, and not at an
		// offset.
		if !in.Internal && s.feeds[i] != nil && s.task.End(i) < 0 {
			s.task.SetEnd(i, stable[i])
		}
	}
}

// requestEnds sets the end offsets of a task that was running when the wall clock passed Until.
func (w *worker) requestEnds(s *slot) {
	s.ending = true
	inputs := w.plan.inputs(s.id)
	w.loop.background(func() func() error {
		stable := make([]int64, len(inputs))
		var err error
		for i, p := range inputs {
			if p.topic != "" && err == nil {
				stable[i], err = w.conn.listOffset(s.ctx, p, fetch.Latest, fetch.ReadCommitted)
			}
		}
		return func() error {
			if s.ctx.Err() != nil {
				return nil
			}
			if err == nil {
				w.setEnds(s, stable)
			}
			return err
		}
	})
}

// process moves fetched records into the task, and runs it until it needs more or a commit is due.
func (w *worker) process(s *slot) (progress bool, err error) {
	for i, fd := range s.feeds {
		if fd == nil || fd.closed {
			continue
		}
		if fd.err != nil {
			return false, fd.err
		}
		// Only an empty input is filled, so that decoded records do not pile up while the task waits for another input.
		empty := s.task.Buffered(i) == 0
		limit := fd.decoded + fillBytes
		for empty && len(fd.batches) > 0 && s.task.Buffered(i) < topology.MaxBatch && fd.decoded < limit {
			if err := fd.read(w.codecs, func(r *topology.Record) error {
				s.task.Push(i, r)
				return nil
			}); err != nil {
				return false, err
			}
			progress = true
		}
		// The task needs the partition's state to decide whether to wait for this input, and whether the input is idle.
		s.task.Fetched(i, fd.position, fd.drained())
		s.task.SetLogEnd(i, fd.lastStable)
		s.task.SetQuiet(i, fd.quiet)
		if end := s.task.End(i); end >= 0 && fd.position >= end {
			w.fetcher.close(fd)
		}
	}
	for now := time.Now(); ; {
		more, err := s.task.Step(now.UnixMilli())
		if !more || err != nil {
			return progress, s.narrow(err)
		}
		progress = true
		now = time.Now()
		if now.After(w.nextCommit) || now.After(w.nextTick) || s.task.WantsCommit() ||
			s.task.DirtyBytes() > w.storage.dirtyBytes() {
			return true, nil
		}
	}
}

// lag returns the number of offsets of an input that have not been processed.
func (s *slot) lag(input int) int64 {
	in := &s.location.inputs[input]
	position := in.cursor.Position().Offset
	end := in.lastStable
	if s.task != nil && s.feeds[input] != nil {
		position = s.task.Finished(input)
		if s.task.End(input) >= 0 {
			end = s.task.End(input)
		} else if s.feeds[input].lastStable != unknownOffset {
			end = s.feeds[input].lastStable
		}
	}
	return in.gaps.Count(position, end)
}

func (w *worker) statusOf(s *slot) TaskStatus {
	status := startingStatus(s)
	status.State = s.state
	status.Restored, status.ToRestore = s.restoreProgress()
	for i := range s.location.inputs {
		status.Lag += s.lag(i)
	}
	if s.task != nil {
		t := s.task.Status()
		status.StreamTime = t.StreamTime
		status.Watermark = t.Watermark
		status.Holder = Holder(t.Holder)
		status.Late = t.Late
		status.Bad = t.Bad
		status.Corrected = t.Corrected
		if s.task.Ended() {
			status.State = Finished
		}
	}
	return status
}
