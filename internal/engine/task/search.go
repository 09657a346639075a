package task

import (
	"cmp"
	"errors"

	"ottla.dev/ottla/internal/engine/topology"
)

// One record makes a sum NaN, which JSON cannot encode, or makes a list too large for the changelog. The failure shows
// only when the cache is written, after thousands of other records, and the record's effect on the cache cannot be
// undone. So the transaction is aborted, and the task starts again with half as many records in each transaction, until
// a transaction with a single record fails. On the next attempt that record goes to the front end's error policy
// instead of its operators.

// A Search finds the record that has caused a topology.Fault. It outlives the task, which is opened again for each
// attempt. The zero value searches for nothing.
type Search struct {
	limit    int // the most records in a transaction, or 0 for any number
	suspects int // the number of records after the last commit among which the cause is

	// The record that has been found, while cause is not nil.
	input  int
	offset int64
	cause  error
}

// Narrow reports whether err is a fault whose cause the task will find or skip if it is opened again with the same
// Config.Search. The caller must abort the transaction.
func (t *Task) Narrow(err error) bool {
	fault, ok := errors.AsType[topology.Fault](err)
	s := t.cfg.Search
	// If the record that was found has been skipped and the fault remains, that record was not the cause.
	if _, rejects := t.front.(topology.Rejecter); !ok || !rejects || t.taken == 0 || s.cause != nil {
		return false
	}
	// A record that closes a window is not to blame for the window's result. Every later record would be skipped too.
	if t.taken == 1 && t.unprovoked {
		return false
	}
	*s = Search{limit: max(t.taken/2, 1), suspects: t.taken}
	if t.taken == 1 {
		s.input = t.lastInput
		s.offset = t.lastOffset
		s.cause = fault.Err
	}
	return true
}

// allowance returns how many more records the transaction may have, at most limit.
func (t *Task) allowance(limit int) int {
	return min(limit, cmp.Or(t.cfg.Search.limit, t.taken+limit)-t.taken)
}

// noteTaken counts the records of a part, and reports whether it is the record that the search has found.
func (t *Task) noteTaken(input int, part []topology.Record) (found bool) {
	s := t.cfg.Search
	t.taken += len(part)
	t.lastInput = input
	t.lastOffset = part[len(part)-1].Offset
	t.wantCommit = t.wantCommit || t.taken == s.limit
	return s.cause != nil && s.input == input && s.offset == t.lastOffset
}

// committed ends the search once all suspects have been committed.
func (s *Search) committed(records int) {
	s.suspects -= records
	if s.suspects <= 0 {
		*s = Search{}
	}
}
