package event

import (
	"slices"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
)

// slider aggregates in sliding windows (KIP-450). An event at t has a left window [t-Size, t], and a
// right window [t+1, t+1+Size] once that contains an event. A new window gets its other events from
// the aggregate of its neighbor. Events before Size share the left window [0, Size].
type slider[K, W, V, A any] struct {
	*windower[K, W, V, A]
	store   *timestampedStore
	windows engine.Timeline
	timers  Timers // of the windows that have not been emitted; unused without Finals

	key   string         // delimited, of the current event
	found []storedWindow // the key's windows that the event can affect, by start, as they were before it
}

// storedWindow is a window as read from the store. The time of its entry is that of its latest event. Empty
// data means that the window has no events yet.
type storedWindow struct {
	start int64
	data  string
}

func (w storedWindow) latest() int64 { return store.ReadTime(w.data) }

// noSequence is the sequence number in the key of an aggregated window, which has only one entry.
const noSequence = "\x00\x00\x00\x00"

func newSlider[K, W, V, A any](w *windower[K, W, V, A]) *slider[K, W, V, A] {
	s := &slider[K, W, V, A]{windower: w, store: w.scope.open(w.Name)}
	s.windows = segmented(s.store, 2*w.Size)
	if w.Finals != nil {
		s.timers = NewTimers(w.scope, TimersOf(w.Name))
	}
	w.scope.flushers = append(w.scope.flushers, func() error {
		return s.store.expire(engine.Add(w.clock.Now(), -w.retention()))
	})
	return s
}

// closes returns the time that closes a window.
func (s *slider[K, W, V, A]) closes(start int64) int64 {
	return engine.Saturate(start, s.Size+s.Grace+1)
}

func (s *slider[K, W, V, A]) add(key []byte, e *Event[K, V]) error {
	// The event is late once its left window has closed, but later windows that contain it may still be open.
	if s.closes(max(e.Time-s.Size, 0)) <= s.clock.Now() {
		s.scope.Context.Late(1)
		if s.closes(e.Time) <= s.clock.Now() {
			return nil
		}
	}

	// Read from the earliest window that can overlap the event's left window up to its right window.
	s.key = delimit(key)
	s.found = s.found[:0]
	err := s.windows.Between(s.key, max(e.Time-2*s.Size, 0), e.Time+1, func(stored, data string) (bool, error) {
		s.found = append(s.found, storedWindow{store.ReadTime(stored[len(stored)-windowSuffix:]), data})
		return true, nil
	})
	switch {
	case err != nil:
		return err
	case e.Time < s.Size:
		return s.addEarly(e)
	default:
		return s.addRegular(e)
	}
}

// addRegular adds an event at or after Size. It extends the windows that contain the event, and then creates
// those that are missing: the right window of the previous event, and the event's own left and right windows.
func (s *slider[K, W, V, A]) addRegular(e *Event[K, V]) error {
	var right, left storedWindow // the last window that contains the event, and the last one that ends before it
	previous := engine.Start     // the time of the latest event before e
	hasLeft := false
	for _, w := range slices.Backward(s.found) {
		end := w.start + s.Size
		if w.start > e.Time {
			continue
		}
		if end < e.Time {
			left = w
			previous = w.latest()
			break
		}
		if err := s.extend(e, w); err != nil {
			return err
		}
		switch {
		case end > e.Time && right.data == "":
			right = w
		case end == e.Time && w.latest() == e.Time: // an event at the same time made all windows
			return nil
		case end == e.Time:
			hasLeft = true
			previous = w.latest()
		}
	}

	if err := s.addPreviousRight(e, previous); err != nil {
		return err
	}
	if !hasLeft {
		// The new window starts with the aggregate of its neighbor, unless the previous event is too old for it.
		left.start = e.Time - s.Size
		if previous < left.start {
			left.data = ""
		}
		if err := s.extend(e, left); err != nil {
			return err
		}
	}
	return s.addRight(e, right)
}

// addEarly adds an event before Size, whose own left window would start before time 0.
func (s *slider[K, W, V, A]) addEarly(e *Event[K, V]) error {
	var shared, right storedWindow
	previous := engine.Start
	for _, w := range s.found {
		switch {
		case w.start == 0:
			shared = w
			right = w
			if w.latest() < e.Time {
				previous = w.latest()
			}
		case w.start <= e.Time:
			if err := s.extend(e, w); err != nil {
				return err
			}
			right = w
		}
	}
	if err := s.addRight(e, right); err != nil {
		return err
	}
	if err := s.addPreviousRight(e, previous); err != nil {
		return err
	}
	return s.extend(e, shared)
}

func (s *slider[K, W, V, A]) exists(start int64) bool {
	return slices.ContainsFunc(s.found, func(w storedWindow) bool { return w.start == start })
}

// addPreviousRight creates the right window of the previous event, if e is its first event.
func (s *slider[K, W, V, A]) addPreviousRight(e *Event[K, V], previous int64) error {
	if previous == engine.Start || previous+1+s.Size < e.Time || s.exists(previous+1) {
		return nil
	}
	return s.extend(e, storedWindow{start: previous + 1})
}

// addRight creates the right window of e, if a window that contains e has later events.
func (s *slider[K, W, V, A]) addRight(e *Event[K, V], source storedWindow) error {
	if source.data == "" || source.latest() <= e.Time || s.exists(e.Time+1) {
		return nil
	}
	r, err := decodeRow(&s.Fold.Format, s.Name, source.data)
	if err != nil {
		return err
	}
	return s.put(e, e.Time+1, r)
}

// extend adds e to a window, which may be empty, unless that has closed.
func (s *slider[K, W, V, A]) extend(e *Event[K, V], w storedWindow) (err error) {
	if s.closes(w.start) <= s.clock.Now() {
		return nil
	}
	var r row[A]
	if w.data != "" {
		if r, err = decodeRow(&s.Fold.Format, s.Name, w.data); err != nil {
			return err
		}
	}
	return s.put(e, w.start, row[A]{s.Fold.Add(r.value, w.data == "", e.Value), max(r.time, e.Time)})
}

func (s *slider[K, W, V, A]) put(e *Event[K, V], start int64, r row[A]) error {
	err := write(s.store, &s.Fold.Format, s.windows.At(s.key, start)+noSequence, r)
	if err == nil && s.Finals != nil && !s.exists(start) {
		err = s.timers.Set(start, s.key[lengthSize:])
	}
	if err != nil {
		return err
	}
	return s.update(e, start, start+s.Size, r.time, &r.value)
}

func (s *slider[K, W, V, A]) close() error {
	if s.Finals == nil {
		return nil
	}
	return s.timers.Fire(engine.Add(s.clock.Now(), -s.closes(0)), func(start int64, rawKey string) error {
		data, found, err := s.store.Get(s.windows.At(delimit([]byte(rawKey)), start) + noSequence)
		if err != nil || !found {
			return err
		}
		r, err := decodeRow(&s.Fold.Format, s.Name, data)
		if err != nil {
			return err
		}
		return s.final(rawKey, start, start+s.Size, r)
	})
}
