package sql

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/change"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
)

// This file reads Avro and Protobuf without the detour through JSON: a decode.Selection puts the fields that a scan needs
// straight into a row. Where it declines a record, the decoder converts the whole value, which gives the same row.

// useSelection prepares the selection of a decoder whose other fields are set.
func (d *decoder) useSelection() {
	readsText := slices.ContainsFunc(d.layout, func(c *column) bool { return c.pseudo == "_value" })
	switch {
	case readsText:
	case d.table != nil:
		d.table.selection = newTableSelection(d.table)
	case d.parses && !d.legacy:
		d.selection = d.payloads.Select(len(d.layout), d.paths)
	}
}

// paths returns the paths of the fields and of *, which are the same in every schema.
func (d *decoder) paths(*decode.Schema) (paths []decode.Path, ok bool) {
	for i, c := range d.layout {
		if len(c.path) == 0 && c.pseudo != "" {
			continue
		}
		path := decode.Path{Column: i, Members: c.members}
		for _, name := range c.path {
			path.Steps = append(path.Steps, decode.Step{Name: name.Text, Exact: name.Quoted})
		}
		paths = append(paths, path)
	}
	return paths, true
}

// selectRow fills the row of a scan without a table, or reports false and leaves it empty.
func (d *decoder) selectRow(r *kgo.Record, row value.Row) bool {
	for i := range r.Headers {
		if key := r.Headers[i].Key; key == KindsHeader || key == viewHeader {
			return false
		}
	}
	if d.selection == nil || !d.selection.Read(r, row) {
		return false
	}
	for i := range d.fields {
		f := &d.fields[i]
		f.seen = f.seen || d.selection.Found[f.index]
	}
	for _, i := range d.others {
		if name := d.layout[i].pseudo; name != "" {
			row[i] = d.pseudoValue(name, r, &decode.Payload{})
		}
	}
	return true
}

// changeMembers are the members from which change.Scan learns what a record does to its row.
var changeMembers = []string{"op", "source", "ts_ms", "ts_us", "ts_ns", change.DeletedField, "__op", "_cdc"}

// tableSelection selects the columns of a declared table: from a plain row, or from the member after of a change event.
// The event's before is not converted, so a delete, which needs it, is declined.
type tableSelection struct {
	*decode.Selection
	row  value.Row // the columns, and then changeMembers
	text []byte
}

func newTableSelection(t *tableDecoder) *tableSelection {
	width := len(t.columns) + len(changeMembers)
	return &tableSelection{Selection: t.payloads.Select(width, t.paths), row: make(value.Row, width)}
}

// paths returns the paths of the columns and of changeMembers in a schema.
func (t *tableDecoder) paths(root *decode.Schema) (paths []decode.Path, ok bool) {
	row := root
	var prefix []decode.Step
	if t.Debezium && root.Field("op") != nil {
		row = root.Field("after")
		prefix = []decode.Step{{Name: "after", Exact: true}}
		if row == nil || !row.IsStruct() || t.keepsDocuments() {
			return nil, false
		}
	}
	names := make([]string, len(t.columns)) // of the field for each column
	for _, f := range row.Fields {
		// A field with exactly the column's name wins over a field that differs in case.
		if i, exact := t.columnNamed(f.Name); i >= 0 && (exact || names[i] != t.columns[i].Name) {
			names[i] = f.Name
		}
	}
	for i, name := range names {
		if name != "" {
			steps := append(slices.Clone(prefix), decode.Step{Name: name, Exact: true})
			paths = append(paths, decode.Path{Column: i, Steps: steps})
		}
	}
	for i, name := range changeMembers {
		if t.Debezium || name == change.DeletedField {
			steps := []decode.Step{{Name: name, Exact: true}}
			paths = append(paths, decode.Path{Column: len(t.columns) + i, Steps: steps})
		}
	}
	return paths, true
}

// value decodes the value of a record. If it can, it sets the cells itself, and returns a payload with only the members
// that describe the change, and with an empty row in after.
func (t *tableDecoder) value(r *kgo.Record) (decode.Payload, error) {
	s := t.selection
	if s == nil || t.Debezium && r.Key == nil || decode.IsPlainJSON(r) { // without a key, an update needs before
		return t.payloads.Value(r)
	}
	clear(s.row)
	clear(s.Found)
	if !s.Read(r, s.row) {
		return t.payloads.Value(r)
	}
	columns := len(t.columns)
	s.text = append(s.text[:0], '{')
	members := 0
	if isEvent := s.Found[columns]; isEvent {
		op := s.row[columns]
		hasAfter := slices.Contains(s.Found[:columns], true)
		if op.Kind != value.Text || change.Code(op.S).Op() != change.Upsert || !hasAfter {
			return t.payloads.Value(r)
		}
		s.text = append(s.text, `"after":{}`...)
		members++
	}
	for i, name := range changeMembers {
		if s.Found[columns+i] {
			s.text = value.AppendTyped(decode.AppendMemberName(s.text, members, name), s.row[columns+i])
			members++
		}
	}
	copy(t.cells, s.row)
	for i, found := range s.Found[:columns] {
		if found {
			t.exact[i] = true // so that no member of the payload replaces it
			t.seen[i] = true
			t.members++
		}
	}
	text := "{}"
	if members > 0 {
		s.text = append(s.text, '}')
		text = string(s.text)
	}
	return decode.Payload{Format: s.Format, Schema: s.Schema, Text: text}, nil
}
