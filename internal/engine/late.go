package engine

import (
	"errors"

	"ottla.dev/ottla/internal/engine/store"
)

// Correction describes how an operator treats the records of windows that have closed. With the zero value its
// results are final, and it drops such records. Otherwise Env.Now must be set.
type Correction struct {
	// Keep is for how many milliseconds of wall time the state of a closed window stays. Until then a late record
	// retracts the window's result, and emits the new one.
	Keep int64
	// Counted means that late records count in Env.Corrected. They do not if an earlier step has counted them.
	Counted bool
}

// lateHandler takes a record that came too late to be used in full, and the watermark at that time.
type lateHandler func(v any, watermark int64) error

// lateHandler returns the outlet of the operator that is being built.
func (e *Env) takeLateHandler() lateHandler {
	report := e.OnLate
	e.OnLate = nil
	return func(v any, watermark int64) error {
		e.Late++
		if report == nil {
			return nil
		}
		return report(v, watermark)
	}
}

// retention turns a span of wall time into a point in event time, the horizon: it is the watermark as it was
// Keep ago. The windows that closed up to the horizon can no longer be corrected, and their state is deleted.
type retention struct {
	Correction
	env     *Env
	marks   Schedule // wall time → the watermark that becomes the horizon then
	horizon int64
	noted   int64 // the last watermark in marks
}

// marksPerKeep is the number of watermarks that are stored over the time to keep.
const marksPerKeep = 1024

func newRetention(env *Env, c Correction) *retention {
	r := &retention{Correction: c, env: env, marks: newSchedule(env), horizon: Start, noted: Start}
	env.persist(&r.horizon)
	return r
}

// advance notes a watermark, and moves the horizon.
func (r *retention) advance(watermark int64) error {
	now := r.env.Now()
	err := r.marks.Drain(now, func(_, stored string) error {
		r.horizon = max(r.horizon, store.ReadTime(stored))
		return nil
	})
	if err != nil || watermark <= r.noted || watermark == End {
		return err
	}
	r.noted = watermark
	step := max(r.Keep/marksPerKeep, 1)
	due := Floor(now+r.Keep, step) + step
	r.marks.Expect(due)
	return r.marks.Put(store.TimeKey("", due), store.TimeKey("", watermark))
}

// count notes that a late record has been applied.
func (r *retention) count() {
	if r.Counted {
		r.env.Corrected++
	}
}

// maxExpired limits the entries that one watermark deletes from a store. The windows of a history all close at
// once, and so expire at once, but their deletions must fit into a transaction.
const maxExpired = 8192

var errPause = errors.New("enough entries have expired for now")

// expire deletes entries up to the horizon, and calls f for each unless it is nil.
func (r *retention) expire(s *Schedule, f func(key, value string) error) error {
	deleted := 0
	err := s.Drain(r.horizon, func(key, value string) error {
		if f != nil {
			if err := f(key, value); err != nil {
				return err
			}
		}
		deleted++
		if deleted == maxExpired {
			s.Expect(store.ReadTime(key))
			return errPause
		}
		return nil
	})
	if errors.Is(err, errPause) {
		return nil
	}
	return err
}
