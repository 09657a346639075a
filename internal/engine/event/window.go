package event

import (
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/engine/topology"
)

// This file aggregates events by key and window. A count in windows of one minute with ten seconds of grace emits an
// update of [10:00, 10:01) for each event in that window. When the operator's clock reaches 10:01:10, the window
// closes: its final result is emitted, and further events for it are dropped as late.
//
// AggregateByWindow does the common work, and leaves the assignment to windows to a hopper, a sessioner, or a slider
// (see sliding.go).

// WindowKind is a way to assign events to windows.
type WindowKind int

// The kinds of windows.
const (
	HoppingWindows WindowKind = iota + 1 // [start, end), at the multiples of Slide
	SlidingWindows                       // [start, end], wherever the set of events changes
	SessionWindows                       // [first, last]; Size is the gap
)

// Windows describes the windows of an aggregation.
type Windows struct {
	Kind               WindowKind
	Size, Slide, Grace int64
	// Retain is how long a window stays in its store after it has closed.
	Retain int64
}

// Delay returns how far the time of a window's final result can be behind the time that closes it.
func (w Windows) Delay() int64 { return w.Size + w.Grace + 1 }

// retention returns how long an entry is needed after the time in its key.
func (w Windows) retention() int64 {
	if w.Kind == SlidingWindows { // a new window starts with the aggregate of an earlier one
		return 2*w.Size + w.Grace + 1 + w.Retain
	}
	return w.Size + w.Grace + w.Retain
}

// Stores returns the stores of an aggregation. final is set if it emits final results.
func (w Windows) Stores(name string, p Policy, final bool) []topology.StoreSpec {
	timers := topology.StoreSpec{Name: TimersOf(name)}
	switch {
	case w.Kind == HoppingWindows:
		// These keys start with the window's start, so a range scan finds the closing windows without timers.
		return []topology.StoreSpec{hoppingStore(name, p, w.retention())}
	case w.Kind == SessionWindows:
		return []topology.StoreSpec{sessionStore(name, p, w.retention()), timers}
	case final:
		return []topology.StoreSpec{segmentedStore(name, p, 2*w.Size, w.retention()), timers}
	default:
		return []topology.StoreSpec{segmentedStore(name, p, 2*w.Size, w.retention())}
	}
}

// Windowing describes an aggregation by key and window. W is the type of a key with its window.
type Windowing[K, W, V, A any] struct {
	Windows
	Name string
	Keys Format[K]
	Fold Fold[V, A]
	Wrap func(key K, start, end int64) W
	// Updates gets each change of a window, and Finals each window when it closes. Either may be nil.
	Updates, Finals Flow[W, A]
}

// AggregateByWindow returns the operator's input, and the function that passes it a watermark. An
// event is late if one of the windows that contain it has closed.
func AggregateByWindow[K, W, V, A any](s *Scope, spec Windowing[K, W, V, A]) (Flow[K, V], func(int64) error, error) {
	w := &windower[K, W, V, A]{
		Windowing: spec, scope: s, clock: s.Clock(spec.Name), keys: keyEncoder[K]{scope: s, format: spec.Keys},
		updates: NewOutlet(s, spec.Updates), finals: NewOutlet(s, spec.Finals),
	}
	// add folds an event into its windows, and close finishes the windows that the clock has passed.
	var op interface {
		add(key []byte, e *Event[K, V]) error
		close() error
	}
	switch spec.Kind {
	case HoppingWindows:
		op = newHopper(w)
	case SlidingWindows:
		op = newSlider(w)
	default:
		op = newSessioner(w)
	}
	tombstones := spec.Fold.Tombstones && spec.Kind != SlidingWindows
	each := Each(w.updates, func(e *Event[K, V]) error {
		key, err := w.keys.of(e.Key, &e.Meta)
		if key == nil {
			return err
		}
		if e.Null && !tombstones {
			s.Context.Ignored()
			return nil
		}
		w.clock.Observe(e.Time)
		if err := op.add(key, e); err != nil {
			return err
		}
		// Close windows after each event and not after each batch, so that results do not depend on batch sizes.
		return op.close()
	})
	push := func(batch []Event[K, V]) error {
		if err := each(batch); err != nil {
			return err
		}
		return w.finals.Flush()
	}
	advance := func(watermark int64) error {
		w.clock.Advance(watermark)
		if err := op.close(); err != nil {
			return err
		}
		return w.finals.Flush()
	}
	return push, advance, s.Pin(spec.Name, int64(spec.Kind), spec.Size, spec.Slide)
}

// windower holds the settings, the clock and the outputs that all kinds of windows need.
type windower[K, W, V, A any] struct {
	Windowing[K, W, V, A]
	scope           *Scope
	clock           StreamClock
	keys            keyEncoder[K]
	updates, finals *Outlet[W, A]
}

// update emits a change of a window that e caused. If value is nil, the change is a tombstone.
func (w *windower[K, W, V, A]) update(e *Event[K, V], start, end, t int64, value *A) error {
	if w.Updates == nil {
		return nil
	}
	change := Event[W, A]{
		Key:  w.Wrap(e.Key, start, end),
		Meta: Meta{Time: t, Headers: e.Headers, Source: e.Source, Null: value == nil},
	}
	if value != nil {
		change.Value = *value
	}
	return w.updates.Add(change)
}

// final emits the result of a window.
func (w *windower[K, W, V, A]) final(rawKey string, start, end int64, r row[A]) error {
	key, err := w.Keys.Parse([]byte(rawKey))
	if err != nil {
		return err
	}
	return w.finals.Add(Event[W, A]{Key: w.Wrap(key, start, end), Value: r.value, Meta: Meta{Time: r.time}})
}

// hopper aggregates in hopping and tumbling windows.
type hopper[K, W, V, A any] struct {
	*windower[K, W, V, A]
	rows  *Rows[A]
	open  *int64 // all windows that start before this time have closed
	swept int    // the size of the cache after closed windows were last evicted
	key   []byte
}

func newHopper[K, W, V, A any](w *windower[K, W, V, A]) *hopper[K, W, V, A] {
	h := &hopper[K, W, V, A]{
		windower: w,
		rows:     NewRows(w.scope, w.Name, w.Fold.Format),
		open:     w.scope.Counter(w.Name+"/open", 0),
	}
	w.scope.flushers = append(w.scope.flushers, h.sweep)
	return h
}

func (h *hopper[K, W, V, A]) add(key []byte, e *Event[K, V]) error {
	// As in Kafka Streams, no window starts before time 0.
	first := max(engine.FirstWindow(e.Time, h.Size, h.Slide), 0)
	// The event counts as late if its first window has closed, but it is still added to its open windows.
	if first < *h.open {
		h.scope.Context.Late(1)
	}
	for start := max(first, *h.open); start <= e.Time; start += h.Slide {
		h.key = append(store.AppendTime(h.key[:0], start), key...)
		entry, err := h.rows.entry(h.key)
		if err != nil {
			return err
		}
		acc := entry.Value.value
		t := max(e.Time, entry.Value.time)
		// Add may modify the aggregate. Copy it if it has been emitted, or may share memory with an event.
		if entry.Present && (h.Updates != nil || h.Fold.Aliases) {
			if acc, err = h.Fold.Format.Private(acc); err != nil {
				return topology.Fault{Err: err}
			}
		}
		acc = h.Fold.Add(acc, !entry.Present, e.Value)
		h.rows.set(entry, acc, t, 0)
		if err := h.update(e, start, start+h.Size, t, &acc); err != nil {
			return err
		}
	}
	return nil
}

// close moves h.open past the windows that have closed, and emits their final results. They stay in the store
// until sweep expires them.
func (h *hopper[K, W, V, A]) close() error {
	now := h.clock.Now()
	from := *h.open
	if from == engine.End || now < engine.Saturate(from, h.Size+h.Grace) {
		return nil
	}
	*h.open = engine.End
	if now != engine.End {
		*h.open = engine.FirstWindow(now-h.Grace, h.Size, h.Slide)
	}
	if h.Finals == nil {
		return nil
	}
	return h.rows.Scan(
		store.TimeKey("", from),
		store.TimeKey("", *h.open),
		func(stored string, acc A, t int64) (bool, error) {
			start := store.ReadTime(stored)
			return true, h.final(stored[store.TimeSize:], start, start+h.Size, row[A]{acc, t})
		},
	)
}

// sweep runs before each commit, after the cache has been flushed. It removes closed windows from the cache, and
// expired windows from the store.
func (h *hopper[K, W, V, A]) sweep() error {
	// Eviction visits the whole cache, so wait until the cache has doubled.
	if c := h.rows.cache; len(c.Entries) > 2*h.swept {
		for key := range c.Entries {
			if store.ReadTime(key) < *h.open {
				c.Evict(key)
			}
		}
		h.swept = len(c.Entries)
	}
	return h.rows.store.expire(engine.Add(*h.open, -h.Retain))
}

// sessioner aggregates in session windows. Each session has one timer, whose key is the session's changelog key
// followed by the action that is due: closeSession or deleteSession.
type sessioner[K, W, V, A any] struct {
	*windower[K, W, V, A]
	store    *timestampedStore
	sessions engine.Timeline
	timers   Timers
}

// The last byte of a session's timer.
const (
	closeSession  = "\x00"
	deleteSession = "\x01"
)

func newSessioner[K, W, V, A any](w *windower[K, W, V, A]) *sessioner[K, W, V, A] {
	store := w.scope.open(w.Name)
	return &sessioner[K, W, V, A]{
		windower: w,
		store:    store,
		sessions: engine.Timeline{Store: store},
		timers:   NewTimers(w.scope, TimersOf(w.Name)),
	}
}

// sessionBounds returns the times in a session's local key, which has the end before the start.
func sessionBounds(stored string) (start, end int64) {
	return store.ReadTime(stored[len(stored)-store.TimeSize:]), store.ReadTime(stored[len(stored)-2*store.TimeSize:])
}

// closeTimer returns the key of the timer that closes a stored session.
func closeTimer(stored string) string {
	return string(sessionChangelogKey(nil, []byte(stored))) + closeSession
}

// closes returns the time that closes a session.
func (s *sessioner[K, W, V, A]) closes(end int64) int64 {
	return engine.SessionCloses(end, s.Size+s.Grace)
}

// add merges an event with the open sessions that are within the gap of it. With a gap of 5, an event at 14 joins the
// sessions [8, 10] and [18, 20] into [8, 20]. The bounds are part of a result's key, so the old sessions are deleted
// with tombstones before the merged session is emitted.
func (s *sessioner[K, W, V, A]) add(rawKey []byte, e *Event[K, V]) error {
	key := delimit(rawKey)
	start := e.Time
	end := e.Time
	type session struct{ key, value string }
	var merged []session
	// Find the sessions to merge. They are ordered by their ends.
	err := s.sessions.Between(key, e.Time-s.Size, engine.End, func(stored, data string) (bool, error) {
		first, last := sessionBounds(stored)
		// Skip a closed session, which is kept only for queries. It may lie within an open session.
		if s.closes(last) <= s.clock.Now() {
			return true, nil
		}
		if first >= engine.SessionCloses(e.Time, s.Size) {
			return false, nil
		}
		merged = append(merged, session{stored, data})
		start = min(start, first)
		end = max(end, last)
		return true, nil
	})
	if err != nil {
		return err
	}
	// The event is late only if even the merged session would already be closed.
	if s.closes(end) <= s.clock.Now() {
		s.scope.Context.Late(1)
		return nil
	}

	// Merge the aggregates in the order of time, and add the event last.
	var acc A
	for i, old := range merged {
		r, err := decodeRow(&s.Fold.Format, s.Name, old.value)
		if err != nil {
			return err
		}
		if i > 0 {
			r.value = s.Fold.Merge(acc, r.value)
		}
		acc = r.value
		// If start equals end, the event falls on a session of one instant, which keeps its key. Kafka Streams
		// emits no tombstone for it.
		if start != end {
			if err := s.retract(e, old.key); err != nil {
				return err
			}
		}
	}
	acc = s.Fold.Add(acc, len(merged) == 0, e.Value)

	stored := store.TimeKey(s.sessions.At(key, end), start)
	if err := write(s.store, &s.Fold.Format, stored, row[A]{acc, e.Time}); err != nil {
		return err
	}
	if err := s.timers.Set(s.closes(end), closeTimer(stored)); err != nil {
		return err
	}
	return s.update(e, start, end, end, &acc)
}

// retract removes a session that becomes part of another.
func (s *sessioner[K, W, V, A]) retract(e *Event[K, V], stored string) error {
	start, end := sessionBounds(stored)
	if err := s.store.Delete(stored); err != nil {
		return err
	}
	if err := s.timers.Cancel(s.closes(end), closeTimer(stored)); err != nil {
		return err
	}
	return s.update(e, start, end, end, nil)
}

// close handles the timers that are due. A session that closes is emitted, and deleted at once or, with
// Retain, by a second timer.
func (s *sessioner[K, W, V, A]) close() error {
	now := s.clock.Now()
	for {
		// Pop and not Fire, because closing a session may set another timer.
		due, timer, found, err := s.timers.Pop(now)
		if err != nil || !found {
			return err
		}
		id := timer[:len(timer)-1]
		action := timer[len(timer)-1:]
		local, err := sessionLocalKey(nil, []byte(id))
		if err != nil {
			return err
		}
		rawKey := id[:len(id)-2*store.TimeSize]
		stored := string(local)
		if action == closeSession && s.Finals != nil {
			err = s.emit(rawKey, stored)
		}
		switch {
		case err != nil || now == engine.End: // after the end of a bounded run, the sessions stay readable
		case action == closeSession && s.Retain > 0:
			err = s.timers.Set(engine.Saturate(due, s.Retain), id+deleteSession)
		default:
			err = s.store.Delete(stored)
		}
		if err != nil {
			return err
		}
	}
}

func (s *sessioner[K, W, V, A]) emit(rawKey, stored string) error {
	data, found, err := s.store.Get(stored)
	if err != nil || !found {
		return err
	}
	r, err := decodeRow(&s.Fold.Format, s.Name, data)
	if err != nil {
		return err
	}
	start, end := sessionBounds(stored)
	return s.final(rawKey, start, end, row[A]{r.value, end})
}
