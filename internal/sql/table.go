package sql

import (
	"slices"
	"strings"

	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sql/value"
)

// Table describes a materialized view or a declared table. It is stored in the catalog as JSON.
type Table struct {
	Name    string        `json:"-"`
	Topic   string        `json:"topic"`
	Columns []TableColumn `json:"columns"`
	// Keyed means that the topic belongs to a view whose rows change: a row is the last record of a key.
	Keyed bool `json:"keyed,omitempty"`
	// PrimaryKey names the columns that identify a row of a declared table.
	PrimaryKey []string `json:"primary_key,omitempty"`
}

// TableColumn is a column of a Table.
type TableColumn struct {
	Name   string `json:"name,omitempty"`
	Star   bool   `json:"star,omitempty"`
	Type   string `json:"type,omitempty"`   // of a declared table
	Result string `json:"result,omitempty"` // the type of a view's column, if it is known
	Quoted bool   `json:"quoted,omitempty"` // the name of a declared column matches only as written
}

// DeclareTable checks a CREATE TABLE, and returns the table.
func DeclareTable(s syntax.Statement, topics []string) (Table, error) {
	b := &binder{source: s.Source}
	t := Table{Name: s.Name.Text}
	topic := s.Name
	b.options(s.Options, map[string]func(syntax.Name){
		"topic": func(v syntax.Name) {
			topic = v
			topic.Quoted = true
		},
		"format": func(v syntax.Name) {
			if !slices.Contains([]string{"json", "avro", "protobuf"}, strings.ToLower(v.Text)) {
				b.fail(v.Span, "unknown format %q: expected json, avro or protobuf", v.Text)
			}
		},
	})
	t.Topic = b.topicNamed(topic, topics)
	b.limitColumns(s.Name.Span, len(s.Columns))
	for i, name := range s.Columns {
		if slices.ContainsFunc(t.Columns, func(c TableColumn) bool { return c.Name == name.Text }) {
			b.fail(name.Span, "duplicate column %q", name.Text)
		}
		declared := b.declaredType(s.Types[i])
		t.Columns = append(t.Columns, TableColumn{Name: name.Text, Type: declared.String(), Quoted: name.Quoted})
	}
	for _, name := range s.Key {
		if found := named(t.Columns, name, func(c TableColumn) string { return c.Name }); len(found) > 0 {
			t.PrimaryKey = append(t.PrimaryKey, found[0].Name)
		} else {
			b.fail(name.Span, "unknown column %q in PRIMARY KEY", name.Text)
		}
	}
	return t, b.err
}

// deletedColumn is true for a tombstone. A query cannot name it.
const deletedColumn = "_deleted"

// table binds a view or a declared table: a scan, a projection that casts the declared columns and, if rows
// have a key, a step that keeps the latest row of each. The columns of a view have no Type.
func (b *binder) table(t Table, name syntax.Name) (node, relation) {
	s := newScan(b.base(name.Span), t.Topic)
	p := &project{base: b.base(name.Span), input: s}
	r := relation{name: name.Text, scan: s}
	var keys []*expr
	for _, c := range t.Columns {
		declared, err := value.ParseType(c.Type)
		if c.Type != "" && err != nil {
			b.fail(name.Span,
				"unknown type %q in the stored definition of %q; if a newer release wrote it, upgrade this client",
				c.Type, t.Name)
			return &single{}, relation{}
		}
		col := s.field([]syntax.Name{{Text: c.Name, Quoted: c.Quoted || c.Type == ""}})
		switch pseudo := slices.Contains(PseudoColumns(), c.Name); {
		case c.Star:
			col = s.field(nil)
		case pseudo && c.Type != "", !t.Keyed && isRecordColumn(c.Name):
			col = s.pseudoColumn(c.Name)
		}
		if c.Result != "" && col.isField() {
			col.typ, _ = value.ParseType(c.Result)
		}
		if c.Type != "" {
			e := ref(col, name.Span)
			isKey := slices.Contains(t.PrimaryKey, c.Name)
			if isKey { // a tombstone has only the record's key
				alone := constant(value.Bool(len(t.PrimaryKey) == 1), name.Span)
				recordKey := ref(s.pseudoColumn("_key"), name.Span)
				part := apply("key part", name.Span, recordKey, constant(value.String(c.Name), name.Span), alone)
				e = apply("coalesce", name.Span, e, part)
				col.optional = true
			}
			col = p.compute(b.castTo(e, declared))
			if isKey {
				keys = append(keys, ref(col, name.Span))
			}
		}
		r.outputs = append(r.outputs, output{c.Name, col, c.Star})
	}
	if i := slices.IndexFunc(r.outputs, func(o output) bool { return o.star }); i >= 0 {
		r.outputs = r.outputs[i : i+1] // the named columns are among its fields
	}
	if t.Keyed {
		keys = []*expr{ref(s.pseudoColumn("_key"), name.Span)}
	}
	s.upserts = len(keys) > 0
	if !s.upserts {
		return p, r
	}
	return &latest{
		base:    b.base(name.Span),
		input:   p,
		keys:    keys,
		deleted: ref(s.pseudoColumn(deletedColumn), name.Span),
		local:   t.Keyed,
	}, r
}

// keyPart returns a member of a record's key if that is a JSON object, or else the whole key if the
// primary key has one column.
// Its arguments are the record's key, the name of the column, and whether that is the only one.
func keyPart(a []value.Value) (v value.Value, _ error) {
	if object, ok := value.ParseJSON(a[0].S); ok && object.Kind == value.Object {
		v, _ = object.Member(a[1].S, false)
	} else if a[2].IsTrue() {
		v = a[0]
	}
	return v, nil
}
