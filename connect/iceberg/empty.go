package iceberg

import (
	"context"
	"fmt"

	"ottla.dev/ottla/connect/iceberg/internal/rows"
)

// Without a schema, [] and {} show no type, so they cannot give their field a column, and their row has null there.
// If another value adds the column before the commit, an appended row is encoded again. Otherwise the table is marked.

const (
	// maxUntypedBytes bounds the memory for the values of the rows that wait for a column, in each table.
	maxUntypedBytes = 4 << 20
	// valueBytesPerRowByte and valueBaseBytes estimate that memory from the size of a row.
	valueBytesPerRowByte = 4
	valueBaseBytes       = 256

	// retypedTag distinguishes a spooled row from the one that it replaces.
	retypedTag = "r"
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
	return string(tag) == retypedTag || !u.replaced[at]
}

// omittedField returns a field whose empty value the last row of encode lacks, or "".
func (t *table) omittedField() string { return t.layout.root.Omitted() }

// awaitColumn keeps the value of a spooled row for retype.
func (t *table) awaitColumn(row untypedRow, rowBytes int) {
	t.untyped.bytes += valueBaseBytes + valueBytesPerRowByte*rowBytes
	if t.untyped.bytes > maxUntypedBytes {
		t.markOmitted(row.field)
		return
	}
	t.untyped.waiting = append(t.untyped.waiting, row)
}

// retype replaces the waiting rows whose fields have columns by now, and marks the table if others remain.
func (t *table) retype(ctx context.Context) error {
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
		if !t.live(w.at) || u.replaced[w.at] {
			continue
		}
		row, err := t.encodeWith(t.layout.root, nil, w.value)
		if err != nil || t.layout.checkPartition(row) != nil { // the new column may be for numbers
			t.markOmitted(w.field)
			continue
		}
		if field := t.omittedField(); field != "" {
			t.markOmitted(field)
		}
		if err := t.rows.add(t.layout, row, w.at, []byte(retypedTag)); err != nil {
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
