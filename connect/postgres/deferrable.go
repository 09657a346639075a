package postgres

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"ottla.dev/ottla/connect/internal/cdc"
)

// With a deferrable key, a row can take a key that another row still has. Say a table has the ids 1 and 2, and a
// transaction runs UPDATE t SET id = id + 1. The records are: delete 1, create 2, delete 2, create 3. The delete of 2
// removes the wrong row from the topic.
//
// The stream does not reorder records. It remembers the keys that rows have received in the transaction. If such a key
// is given up later in the same transaction, it adds a warning, so that the table is read again.

// maxTakenKeys bounds the memory for one transaction. Beyond it, any key counts as taken.
const maxTakenKeys = 1 << 16

// takenKeys holds the hashes of the keys that rows have received in the current transaction. The zero value is empty.
type takenKeys struct{ hashes map[uint64]bool }

// note records a change, and reports whether the change gives up a key that a row received earlier in the transaction.
// before or after may be nil.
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

// watchDeferrableKey adds the warning if a change may delete another row's record. It must also see the changes that an
// earlier run has already written, because a restart can fall between the create and the delete.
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
