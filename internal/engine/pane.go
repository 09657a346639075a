package engine

import "ottla.dev/ottla/internal/engine/store"

// With windows of an hour that start every minute, each record belongs to 60 windows, and would update 60 groups. This
// file cuts time into panes instead: intervals that do not overlap, here of one minute. A record updates only the
// partial result of its pane. When a window closes, the partial results of its 60 panes are emitted, and the
// aggregation that follows merges them.

// Panes describes records that are partial results for intervals of Width, which divides the size and
// the slide of the windows.
type Panes[In any] struct {
	Width int64
	Key   func(dst []byte, v In) []byte
	Codec Codec[In]
	Merge Merger
}

// HopPanes assigns partial results to hopping windows. It stores one record for each key and pane, and emits the
// records of a window only when the window closes.
func HopPanes[In, Out any](env *Env, spec Hopping[In, Out], panes Panes[In], out Sink[Out]) Sink[In] {
	h := &paneHop[In, Out]{
		Hopping: spec, Panes: panes, out: newEmitter(env, out), panes: newSchedule(env),
		watermark: Start, done: Start, latest: Start,
	}
	h.cache = store.NewCache(env.Budget.NewShare(), h.panes.Store,
		func(dst []byte, data *string) ([]byte, error) { return append(dst, *data...), nil },
		func(data string, into *string) (int, error) {
			*into = data
			return len(data), nil
		})
	env.persist(&h.done, &h.latest)
	h.uncached = h.latest
	h.late = env.takeLateHandler()
	env.OnFlush(h.cache.Flush)
	return h
}

type paneHop[In, Out any] struct {
	Hopping[In, Out]
	Panes[In]
	out       emitter[Out]
	cache     *store.Cache[string]
	late      lateHandler
	panes     Schedule // start of the pane, key → record
	watermark int64
	done      int64 // the windows that end up to here have closed
	latest    int64 // the start of the latest pane so far
	uncached  int64 // an entry of a later pane is either in the cache or does not exist
	buf       []byte
}

func (h *paneHop[In, Out]) Push(batch []Change[In]) error {
	h.done = max(h.done, h.watermark)
	for _, c := range batch {
		t, ok := h.Time(c.Value)
		if !ok {
			continue
		}
		// The record is late if its first window has closed, and is still needed if its last window is open.
		if FirstWindow(t, h.Size, h.Slide)+h.Size <= h.watermark {
			if err := h.pushLate(c.Value, t); err != nil {
				return err
			}
		}
		if Floor(t, h.Slide)+h.Size > h.watermark {
			if err := h.add(c.Value, Floor(t, h.Width)); err != nil {
				return err
			}
		}
	}
	return h.out.flush()
}

// pushLate handles a record whose first window has closed. With KeepLate, it emits the record at once for each closed
// window, so that the next operator can correct these windows.
func (h *paneHop[In, Out]) pushLate(v In, t int64) error {
	if !h.KeepLate {
		return h.late(v, h.watermark)
	}
	data := string(h.Codec.Append(nil, v))
	for start := FirstWindow(t, h.Size, h.Slide); start <= t && start+h.Size <= h.watermark; start += h.Slide {
		// Each window needs its own copy, because Assign may extend the record in place.
		own, err := h.Codec.Decode(data)
		if err != nil {
			return err
		}
		if err := h.out.add(h.Assign(own, start, start+h.Size), false, len(data)); err != nil {
			return err
		}
	}
	return nil
}

// add merges a record into the partial result of its key and pane.
func (h *paneHop[In, Out]) add(v In, pane int64) (err error) {
	var e *store.CacheEntry[string]
	h.buf = h.Key(store.AppendTime(h.buf[:0], pane), v)
	// Time mostly moves forward, so most new entries cost no lookup in the store.
	if pane > h.uncached {
		e = h.cache.GetNew(h.buf)
	} else if e, err = h.cache.Get(h.buf); err != nil {
		return err
	}
	h.buf = h.Codec.Append(h.buf[:0], v)
	if !e.Present {
		e.Value = string(h.buf)
	} else if e.Value, err = h.Merge(e.Value, string(h.buf)); err != nil {
		return err
	}
	h.panes.Expect(pane)
	h.cache.Grow(e, len(e.Value)-e.Size)
	h.cache.Touch(e, true)
	h.latest = max(h.latest, pane)
	if h.cache.Share.Full() {
		h.uncached = h.latest
		err = h.cache.Trim()
	}
	return err
}

func (h *paneHop[In, Out]) Advance(watermark int64) (err error) {
	h.watermark = watermark
	// A durable store may have panes from before a restart. The loop below needs the exact time of the first pane.
	if h.panes.Next == Start {
		err = h.findFirst(Start)
	}
	for err == nil && h.panes.Next != End {
		// Go to the earliest open window that has a pane, which skips any number of empty windows.
		start := FirstWindow(max(h.panes.Next, h.done), h.Size, h.Slide)
		if start+h.Size > watermark {
			break
		}
		err = h.close(start)
	}
	if err != nil {
		return err
	}
	return h.out.advance(watermark)
}

// findFirst sets h.panes.Next to the first stored pane at or after from, or to End.
func (h *paneHop[In, Out]) findFirst(from int64) error {
	if err := h.cache.Flush(); err != nil {
		return err
	}
	h.panes.Next = End
	return h.panes.Scan(store.TimeKey("", from), "", func(key, _ string) (bool, error) {
		h.panes.Next = store.ReadTime(key)
		return false, nil
	})
}

// close emits the panes of a window.
func (h *paneHop[In, Out]) close(start int64) error {
	// The scan sees only the store.
	if err := h.cache.Flush(); err != nil {
		return err
	}
	end := start + h.Size
	err := h.panes.Scan(store.TimeKey("", start), store.TimeKey("", end), func(key, data string) (bool, error) {
		v, err := h.Codec.Decode(data)
		// A pane before the start of the next window is not needed again.
		if err == nil && store.ReadTime(key) < start+h.Slide {
			h.cache.Evict(key)
			err = h.panes.Delete(key)
		}
		if err != nil {
			return false, err
		}
		return true, h.out.add(h.Assign(v, start, end), false, len(data))
	})
	h.done = end
	if err == nil {
		err = h.findFirst(start + h.Slide)
	}
	if err != nil {
		return err
	}
	// Pass on the window's end as a watermark. The next operator then finishes this window before it gets the next, and
	// never holds the groups of several overlapping windows.
	return h.out.advance(end)
}
