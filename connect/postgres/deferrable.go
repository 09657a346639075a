package postgres

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"ottla.dev/ottla/connect/internal/cdc"
)

// With a deferrable key, a row can take a key before another has given it up, as in SET id = id + 1. The delete of
// that key then follows the record of its new row, and takes that row out of the topic. This file finds the
// transactions that may have done so, and has their tables read again.

// maxTakenKeys bounds the memory for one transaction. Beyond it, any key counts as taken.
const maxTakenKeys = 1 << 16

// takenKeys are the hashes of the deferrable keys that rows have got in a transaction. The zero value has none.
type takenKeys struct{ hashes map[uint64]bool }

// note takes a change, and reports whether it gives up a key that was taken before. before or after may be nil.
func (k *takenKeys) note(t *table, op cdc.Op, before, after *tuple) (givesUpTaken bool) {
	keepsKey := op == cdc.Update && (before == nil || t.hashKey(before) == t.hashKey(after))
	if keepsKey {
		return false
	}
	full := len(k.hashes) >= maxTakenKeys
	givesUpTaken = before != nil && (full || k.hashes[t.hashKey(before)])
	if after != nil && !full {
		if k.hashes == nil {
			k.hashes = map[uint64]bool{}
		}
		k.hashes[t.hashKey(after)] = true
	}
	return givesUpTaken
}

// hashKey returns the same hash for the rows of a table whose records have the same key.
func (t *table) hashKey(row *tuple) uint64 {
	text := binary.BigEndian.AppendUint32(nil, t.relation.oid)
	for _, i := range t.KeyColumns {
		value := row.values[i]
		if t.relation.columns[i].typ == numericOID && bytes.ContainsRune(value, '.') { // 1.0 and 1 are one key
			value = bytes.TrimSuffix(bytes.TrimRight(value, "0"), []byte("."))
		}
		text = append(append(text, value...), 0) // no text has a zero byte
	}
	return xxhash.Sum64(text)
}

// watchDeferrableKey sees each change, also one that an earlier run has written: a restart can split a transaction.
func (s *stream) watchDeferrableKey(t *table, op cdc.Op, before, after *tuple) {
	if !t.deferrable || !t.keyInIdentity || !s.takenKeys.note(t, op, before, after) {
		return
	}
	s.addCatalogWarning(cdc.Warning{
		Fault: cdc.MissingRows,
		Table: t.ID,
		Message: fmt.Sprintf("the topic of %s may lack rows, because its key is deferrable, and a transaction "+
			"gave the delete of a key after the record of a new row with that key", t.ID),
		HasAllInserts: true,
	})
}
