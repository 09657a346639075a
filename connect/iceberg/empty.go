package iceberg

import (
	"context"
	"fmt"

	"ottla.dev/ottla/connect/iceberg/internal/rows"
)

// The schemaless record {"tags":[]} does not show the type of the list's elements, so the sink cannot add a column for
// tags, and the row would read as null there. The same goes for {}.
//
// In append mode, the sink keeps the values of such records until the commit. If {"tags":["a"]} has added the column by
// then, the first row is encoded again, and keeps its empty list. Otherwise the table is marked as incomplete, so that
// the difference is not silent.

const (
	// maxUntypedBytes bounds the memory for the values of the rows that wait for a column, in each table.
	maxUntypedBytes = 4 << 20
	// valueBytesPerRowByte and valueBaseBytes estimate that memory from the size of a row.
	valueBytesPerRowByte = 4
	valueBaseBytes       = 256

	// reencodedTag marks a row that was encoded again. The spool, which buffers the rows until the commit, is
	// append-only, so it also still has the row's first encoding.
	reencodedTag = "r"
)

// untypedRows are the buffered rows that lack an empty array or object. The zero value has none.
type untypedRows struct {
	waiting  []untypedRow
	bytes    int
	replaced map[position]bool
}

type untypedRow struct {
	at    position
	value any
	field string
}

// isCurrent reports whether a spooled row has not been replaced.
func (u *untypedRows) isCurrent(at position, tag []byte) bool {
	return string(tag) == reencodedTag || !u.replaced[at]
}

// omittedField returns a field whose [] or {} the last call of encode has left out, or "".
func (t *table) omittedField() string { return t.layout.root.Omitted() }

// awaitColumn keeps the value of a spooled row for reencodeUntyped.
func (t *table) awaitColumn(row untypedRow, rowBytes int) {
	t.untyped.bytes += valueBaseBytes + valueBytesPerRowByte*rowBytes
	if t.untyped.bytes > maxUntypedBytes {
		t.markOmitted(row.field)
		return
	}
	t.untyped.waiting = append(t.untyped.waiting, row)
}

// reencodeUntyped runs before a commit. It encodes the waiting rows again with the current schema, and marks the table as
// incomplete if a field still has no suitable column.
func (t *table) reencodeUntyped(ctx context.Context) error {
	u := &t.untyped
	if len(u.waiting) == 0 {
		return nil
	}
	if err := t.refresh(ctx); err != nil { // another task may have added the columns
		return err
	}
	if u.replaced == nil {
		u.replaced = map[position]bool{}
	}
	for _, w := range u.waiting {
		// Skip a record that the commit leaves out anyway, because another task has taken it over, and a row that an
		// earlier call has replaced before it failed.
		if !t.live(w.at) || u.replaced[w.at] {
			continue
		}
		row, err := t.encodeWith(t.layout.root, nil, w.value)
		// The new column may have another type, as when {"a":7} follows {"a":[]}. The first encoding then stays.
		if err != nil || t.layout.checkPartition(row) != nil {
			t.markOmitted(w.field)
			continue
		}
		if field := t.omittedField(); field != "" {
			t.markOmitted(field)
		}
		if err := t.rows.add(t.layout, row, w.at, []byte(reencodedTag)); err != nil {
			return err
		}
		u.replaced[w.at] = true
	}
	u.waiting = nil
	return nil
}

func (t *table) markOmitted(field string) {
	t.markIncomplete(lossEmpty, fmt.Sprintf("rows have null instead of [] or {} in field %.200q, which had no column "+
		"for them (add one, or set %s=ignore)", field, rows.UnknownFieldsProperty))
}
