package engine

import (
	"encoding/binary"

	"ottla.dev/ottla/internal/engine/store"
)

// This file is the fast path of Join for a plain equi-join of bounded inputs, such as all existing orders with their
// customers. The general path finds a record's partners with a range scan, and scans between writes force a temporary
// store to turn its hash table into a much slower B-tree. This path uses only Get and Put: the records of join key k
// are stored under k, (k, 1), (k, 2) and so on, and a probe reads these keys until one is missing.

// addByLookup joins v with the other side's records of a join key, and stores v if it is still needed.
func (j *joinInput[T, Other, Out]) addByLookup(v *T, key string) error {
	state := unmatched
	for n := uint64(0); ; n++ {
		stored := j.numbered(key, n)
		data, found, err := j.other.records.Get(stored)
		if err != nil {
			return err
		}
		if !found {
			break
		}
		paired, err := j.pair(v, stored, data, false)
		if err != nil {
			return err
		}
		if paired {
			state = matched
		}
	}

	// Once the other input has ended, v has met all its partners and need not be stored.
	switch {
	case j.other.watermark != End:
		return j.storeNumbered(v, key, state)
	case state == unmatched:
		return j.emitUnmatched(v, 0)
	}
	return nil
}

// numbered returns the store's key for record n of a join key, counting from 0.
func (j *joinInput[T, Other, Out]) numbered(key string, n uint64) string {
	if n == 0 {
		return key
	}
	j.buf = binary.BigEndian.AppendUint64(append(j.buf[:0], key...), n)
	return string(j.buf)
}

// storeNumbered stores v under the next free number of its join key. state is matched or unmatched.
func (j *joinInput[T, Other, Out]) storeNumbered(v *T, key, state string) error {
	_, taken, err := j.records.Get(key)
	if err != nil {
		return err
	}
	// counts has the highest number only for keys with several records, so a unique key costs a single entry.
	if taken {
		data, _, err := j.counts.Get(key)
		if err != nil {
			return err
		}
		n, _ := store.Uvarint(data)
		if err := j.counts.Put(key, string(binary.AppendUvarint(j.buf[:0], n+1))); err != nil {
			return err
		}
		key = j.numbered(key, n+1)
	}
	j.buf = j.Codec.Append(append(j.buf[:0], state...), *v)
	return j.records.Put(key, string(j.buf))
}
