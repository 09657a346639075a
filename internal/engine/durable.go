package engine

import (
	"encoding/binary"
	"errors"
	"slices"
)

// Flush makes the operators emit what they hold back only for speed, and write their caches to their
// stores. Operators that are built again on those stores then continue where these stopped, once
// they have been given the same watermarks.
func (e *Env) Flush() error {
	for _, flush := range slices.Backward(e.flushes) { // an operator is built after the one it writes to
		if e.failure == nil {
			e.failure = flush()
		}
	}
	return e.failure
}

// Err returns the error from building the operators, or that of an earlier Flush.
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
	if err != nil {
		e.failure = err
	}

	saved := encode()
	e.OnFlush(func() error {
		if current := encode(); current != saved {
			saved = current
			return store.Put("", current)
		}
		return nil
	})
}
