package engine

import (
	"errors"

	"ottla.dev/ottla/internal/engine/store"
)

// This file has the handling of late records that all operators share. Say the count for 10:00 to 10:01 has been
// emitted as 7, and a phone that was offline then delivers a record from 10:00:30. If results are final, the record is
// counted as late and dropped. With a Correction, the operator keeps the state of the closed window for a while,
// retracts the 7 and emits 8. The late_*.go files do that for each kind of operator.

// Correction describes how an operator treats the records of windows that have closed. With the zero value its
// results are final, and it drops such records. Otherwise Env.Now must be set.
type Correction struct {
	// Keep is how many milliseconds of wall time the state of a window stays after the window has closed. During that
	// time a late record corrects the window's result.
	Keep int64
	// Counted makes the operator count its corrections in Env.Corrected. It is false if an earlier operator has already
	// counted the same records.
	Counted bool
}

// lateHandler counts and reports a record that came too late for at least one of its windows. It also gets the current
// watermark.
type lateHandler func(v any, watermark int64) error

// takeLateHandler returns the handler for the operator that is being built. It resets OnLate, so that the next
// operator, whose records may have another form, does not use the same function.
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

// retention decides when the state of closed windows is deleted. Keep is wall time, but state is ordered by event time,
// and the two differ widely while old input is read. So retention records the watermark as wall time passes. The
// horizon is the watermark as it was Keep ago: windows that closed up to the horizon can no longer be corrected.
type retention struct {
	Correction
	env     *Env
	marks   Schedule // wall time → the watermark that becomes the horizon then
	horizon int64
	noted   int64 // the last watermark in marks
}

// marksPerKeep bounds the number of watermarks that are stored during one period of Keep.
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
	// Round the due time up, so that the watermarks of one step overwrite a single entry, and no state is deleted
	// early.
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

// maxExpired limits the entries that one watermark deletes from a store. When a query starts on old input, many windows
// close at once and so expire at once, but their tombstones must fit into a transaction.
const maxExpired = 8192

var errPause = errors.New("enough entries have expired for now")

// expire deletes up to maxExpired entries that are due at the horizon. If f is not nil, it is called for each.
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
			// Drain stops without noting the remaining entries. Make the next call continue here.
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
