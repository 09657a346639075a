package engine

import (
	"encoding/binary"

	"ottla.dev/ottla/internal/engine/store"
)

// addByLookup is add for a join of bounded inputs without time bounds. It never scans a store, which therefore stays
// a hash table; see memtable. The first record of a join key is stored under that key, and the others under the key
// and their number. counts has the highest number of each key that has several.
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

	switch {
	case j.other.watermark != End:
		return j.storeNumbered(v, key, state)
	case state == unmatched:
		return j.emitUnmatched(v, 0)
	}
	return nil
}

func (j *joinInput[T, Other, Out]) numbered(key string, n uint64) string {
	if n == 0 {
		return key
	}
	j.buf = binary.BigEndian.AppendUint64(append(j.buf[:0], key...), n)
	return string(j.buf)
}

func (j *joinInput[T, Other, Out]) storeNumbered(v *T, key, state string) error {
	_, taken, err := j.records.Get(key)
	if err != nil {
		return err
	}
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
