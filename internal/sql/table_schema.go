package sql

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
)

// The records of a table of change events have different schemas, because the source table changes over time. This file
// compares a record's schema with the table's columns. If an old record lacks the column x, that usually means NULL.
// But if x was renamed from y, or was added with a default, the database has a value that the record does not show. The
// cell then becomes a gap, which fails the queries that read it; see table_gap.go.

// written describes a column as the schema of a record has it.
type written struct {
	name string // of the field's schema; "" if it has none
	// elementName is the name of the schema of an array's elements.
	elementName string
	// lack is the reason why the column is unknown, and not NULL, in a record of this schema.
	lack error
	// dropped takes the place of lack in a record that is newer than the table's columns.
	dropped error
}

// useSchema sets t.written for the rows of a schema, which may be nil.
func (t *tableDecoder) useSchema(row *decode.Schema) {
	// Consecutive records usually share their schema.
	if row == t.schema {
		return
	}
	t.schema = row
	clear(t.written)
	if row == nil {
		return
	}
	fields := make([]int, len(row.Fields)) // the column of each field, or -1
	for i, f := range row.Fields {
		if fields[i], _ = t.columnNamed(f.Name); fields[i] < 0 {
			continue
		}
		t.written[fields[i]].name = f.Schema.Name
		if f.Schema.Elem != nil {
			t.written[fields[i]].elementName = f.Schema.Elem.Name
		}
	}

	// For each column that the schema lacks, decide whether NULL could be wrong.
	for i, c := range t.columns {
		// Without Exact, the table has no gaps, and a missing column is simply NULL.
		if !t.Exact || slices.Contains(fields, i) {
			continue
		}
		if other := t.renamedFrom(i, fields); other != "" {
			t.written[i].lack = faultf(lostValue, "the row's last record has the column %s in place of %s, which "+
				"may have been renamed; %s, and create older views again", other, c.Name, snapshotAdvice)
			continue
		}
		t.written[i].dropped = lackOfDropped(c.Name)
		if slices.Contains(t.Filled, c.Name) {
			t.written[i].lack = lackOfFilled(c.Name)
		}
	}
}

func lackOfFilled(column string) error {
	return faultf(lostValue, "the row's last record lacks the column %s, which has a default or is NOT NULL, and the "+
		"database writes no events for that; if the column was added, %s", column, snapshotAdvice)
}

// restoreDocuments repairs the JSON columns of the current row. Debezium writes a document as a string, and the decoder
// has parsed it, which turns JSON's null into NULL, and loses the exact text of a json value. member names the row
// within the record's value, or is "" if the value is the row.
func (t *tableDecoder) restoreDocuments(r *kgo.Record, member string) {
	mayBeJSONNull := func(column int) bool {
		return t.written[column].name == decode.DebeziumJSON && t.columns[column].typ.IsJSON() &&
			t.cells[column].IsNull()
	}
	isSpelled := func(column int) bool {
		name := t.written[column].name
		if t.columns[column].typ.Kind == value.Array {
			name = t.written[column].elementName
		}
		return t.columns[column].spelled && name == decode.DebeziumJSON
	}
	hasAmbiguousNull := false
	hasSpelled := false
	for i := 0; (t.Documents || t.Spelled) && i < len(t.cells); i++ {
		hasAmbiguousNull = hasAmbiguousNull || t.Documents && mayBeJSONNull(i)
		hasSpelled = hasSpelled || isSpelled(i)
	}
	// The repair decodes the record a second time, so skip it unless it can change a cell.
	if !hasSpelled && (!hasAmbiguousNull || !t.payload.MayEmbedNull(r)) {
		return
	}
	row := t.payloads.Unconverted(r, &t.payload)
	if member != "" {
		row, _ = row.Member(member, true)
	}
	if row.Kind != value.Object {
		return
	}
	for it := row.Items(); it.Next(); {
		i, _ := t.columnNamed(it.Name())
		switch {
		case i < 0:
		case isSpelled(i):
			if document, ok := t.columns[i].parseSpelled(it.Value()); ok {
				t.cells[i] = document
			}
		case mayBeJSONNull(i) && strings.TrimSpace(it.Value().S) == "null":
			t.cells[i] = value.JSONNull()
		}
	}
}

// renamedFrom guesses the former name of a column that t.schema lacks. It returns a field that is no column of the
// table, but has this column's position and type, or "".
func (t *tableDecoder) renamedFrom(column int, fields []int) string {
	previous := -1 // the last column that the fields so far have
	for i, f := range t.schema.Fields {
		if fields[i] >= 0 {
			previous = fields[i]
			continue
		}
		between := func(other int) bool { return previous < other && other < column }
		samePlace := previous < column && !slices.ContainsFunc(fields, between)
		// Declared columns may omit a field on purpose, so only inferred columns suggest a rename. A field such as
		// __deleted comes from a transform.
		if t.Inferred && samePlace && f.Schema.Type == t.columns[column].typ && !strings.HasPrefix(f.Name, "__") {
			return f.Name
		}
	}
	return ""
}

// filled returns the columns that have a default or are NOT NULL. A row that is older than such a column cannot be
// assumed to have NULL in it.
func (s shape) filled(columns []TableColumn) (names []string) {
	if s.row == nil {
		return nil
	}
	for _, c := range columns {
		if field := s.fieldOf(c); field != nil && fills(field) {
			names = append(names, c.Name)
		}
	}
	return names
}

// zonedTimes returns the columns of the type timetz, which connectors convert to UTC.
func (s shape) zonedTimes() (names []string) {
	for _, f := range s.row.Fields {
		if f.Schema.Name == "io.debezium.time.ZonedTime" {
			names = append(names, f.Name)
		}
	}
	return names
}
