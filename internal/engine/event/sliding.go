package event

import (
	"slices"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
)

// slider aggregates in sliding windows (KIP-450). A window of 10 ms could start at any millisecond, but its contents
// change only when an event enters or leaves it. So only these windows are stored: an event at t has a left window
// [t-Size, t], which it has just entered, and a right window [t+1, t+1+Size], which it has just left. A right window
// exists only once it contains an event. Events at 100 and 104 thus make the windows [90, 100], [94, 104] and [101,
// 111].
//
// The events themselves are not stored. A new window starts from the aggregate of a neighboring window that has the
// same earlier events: [94, 104] is [90, 100] plus the event at 104. No window starts before time 0, so all events
// before Size share the left window [0, Size].
type slider[K, W, V, A any] struct {
	*windower[K, W, V, A]
	store   *timestampedStore
	windows engine.Timeline
	timers  Timers // a timer for each window whose final result is still to come; unused without Finals

	key   string         // the key of the current event, with its length in front
	found []storedWindow // the windows near the current event, ordered by start, as they were before the event
}

// storedWindow is a window as read from the store. data starts with the time of the window's latest event, and is empty
// if the window has no events yet.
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

// addRegular adds an event at or after Size.
func (s *slider[K, W, V, A]) addRegular(e *Event[K, V]) error {
	// The new right window starts from the aggregate of right, the last window that contains the event. The new left
	// window starts from left, the last window that ends before the event.
	var right, left storedWindow
	previous := engine.Start // the time of the latest event before e
	hasLeft := false
	// Add the event to all existing windows that contain it, from the latest to the earliest.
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
		case end == e.Time && w.latest() == e.Time: // an earlier event with this time has created all windows
			return nil
		case end == e.Time:
			hasLeft = true
			previous = w.latest()
		}
	}

	// Create the missing windows: the right window of the previous event, and this event's left and right windows.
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

// addPreviousRight creates the right window of the previous event, if e is the first event in that window.
func (s *slider[K, W, V, A]) addPreviousRight(e *Event[K, V], previous int64) error {
	if previous == engine.Start || previous+1+s.Size < e.Time || s.exists(previous+1) {
		return nil
	}
	return s.extend(e, storedWindow{start: previous + 1})
}

// addRight creates the right window of e if e is out of order, so that later events already fall into that window.
// source is the last window that contains e, as it was before e was added, and supplies their aggregate.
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

// extend adds e to a window, which may be new. It does nothing if the window has closed.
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

// put stores a window and emits its update. A new window also gets the timer for its final result.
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

// close emits the final results of the windows that have closed. They stay stored until they expire, because new
// windows may start from their aggregates.
func (s *slider[K, W, V, A]) close() error {
	if s.Finals == nil {
		return nil
	}
	// A timer has the start of its window, so subtract the time from a window's start to its closing.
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
