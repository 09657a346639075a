package engine

import (
	"encoding/binary"
	"errors"
	"slices"
)

// A persistent query can be stopped after any commit, and must continue from its stores alone. But operators keep part
// of their state in memory, such as cached groups and sequence numbers. A join that restarted its sequence at 0, for
// example, could overwrite stored records. So each operator registers a step with OnFlush or persist, and the task
// calls Flush before each commit.

// Flush makes the operators emit the results that they have delayed only for speed, and write their caches to their
// stores. New operators that are built on the same stores and get the same watermarks then continue where the old
// operators stopped.
func (e *Env) Flush() error {
	// A pipeline is built from its output to its input, so the reverse order follows the flow of records. Records that
	// one step emits thus reach the next operator before that operator is flushed.
	for _, flush := range slices.Backward(e.flushes) {
		if e.failure == nil {
			e.failure = flush()
		}
	}
	return e.failure
}

// Err returns the error from building the operators or from an earlier Flush.
func (e *Env) Err() error { return e.failure }

// OnFlush adds a step to Flush. It runs before the steps that were added earlier.
func (e *Env) OnFlush(f func() error) { e.flushes = append(e.flushes, f) }

// persist restores variables from a store of their own, and saves them there at each Flush. It does nothing
// unless the stores are durable. The variables are varints under the empty key, so their order is part of the
// stored format.
func (e *Env) persist(variables ...*int64) {
	if !e.Durable {
		return
	}
	encode := func() string {
		var data []byte
		for _, v := range variables {
			data = binary.AppendVarint(data, *v)
		}
		return string(data)
	}

	store := e.Open()
	data, found, err := store.Get("")
	for i := 0; found && err == nil && i < len(variables); i++ {
		n, size := binary.Varint([]byte(data))
		if size <= 0 {
			err = errors.New("corrupt variables in the state of an operator")
			break
		}
		*variables[i] = n
		data = data[size:]
	}
	// The constructors of operators return no errors. Their caller checks Err.
	if err != nil {
		e.failure = err
	}

	saved := encode()
	e.OnFlush(func() error {
		// Write only after a change, so that an idle task adds nothing to its changelog.
		if current := encode(); current != saved {
			saved = current
			return store.Put("", current)
		}
		return nil
	})
}
