package sql

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/pgcatalog"
	"ottla.dev/ottla/internal/sql/syntax"
)

// A client of the PostgreSQL protocol needs the names and types of a result's columns before the first row, but a plain
// topic declares none. This file derives them from a sample of the last records: {"id":1,"total":9} and
// {"id":2,"total":9.5} give id bigint and total double precision. The system catalogs and SELECT * use the same sample,
// so a tool gets the columns that it has listed.

// Session is the connection that a query belongs to.
type Session = pgcatalog.Session

// Catalog supplies the topics and tables that the system catalogs show.
type Catalog interface {
	// Relations returns the topics, tables and views that the user may describe, sorted by name.
	Relations(ctx context.Context) ([]pgcatalog.Table, error)
	// Sample returns Sample.Columns of a topic, which may be cached.
	Sample(ctx context.Context, topic string) ([]pgcatalog.Column, error)
}

// valueColumn is the pseudo-column with a record's whole value.
const valueColumn = "_value"

// A Sample has the fields of the last records of a topic. It is never modified. The zero value has read no record.
type Sample struct {
	columns        []pgcatalog.Column
	hasOtherValues bool            // a value was no object
	ends           map[int32]int64 // see Sampling.Seen
	lacksSchemas   bool            // a record with a schema ID could not be decoded
}

// IsShareable reports whether other users would get the same sample. They may be allowed to read more schemas.
func (s Sample) IsShareable() bool { return !s.lacksSchemas }

// Extended returns s with the fields of the records that the topic has gained since.
func (s Sample) Extended(ctx context.Context, topic string, o Options) (Sample, error) {
	d := decode.New(o.Registry, topic)
	columns := slices.Clone(s.columns)
	index := map[string]int{}
	for i, c := range columns {
		index[c.Name] = i
		columns[i].Schemas = slices.Clip(c.Schemas) // so that appending copies it
	}
	hasOtherValues := s.hasOtherValues
	lacksSchemas := s.lacksSchemas
	ends, err := readSample(ctx, o.Source, topic, s.ends, func(r *kgo.Record) error {
		p, err := d.Value(r)
		if decode.IsTemporary(err) {
			return err
		}
		var object value.Value
		if err == nil {
			object = p.Value()
		}
		if object.Kind != value.Object {
			hasOtherValues = hasOtherValues || r.Value != nil
			_, hasSchema := decode.FrameOf(r, decode.ValuePart)
			lacksSchemas = lacksSchemas || hasSchema && err != nil
			return nil
		}
		i := -1
		for it := withKinds(object, r).Items(); it.Next(); {
			// Most records have their fields in the same order.
			i++
			known := i < len(columns) && columns[i].Name == it.Name()
			if !known {
				i, known = index[it.Name()]
			}
			// A field named like a pseudo-column, such as _key, would hide that pseudo-column.
			if !known && (len(columns) == maxSampledColumns || slices.Contains(PseudoColumns(), it.Name())) {
				continue
			}
			if !known {
				i = len(columns)
				// The name points into a fetched record, which a cached sample must not keep alive.
				name := value.String(it.Name()).Clone().S
				index[name] = i
				columns = append(columns, pgcatalog.Column{Name: name})
			}
			c := &columns[i]
			field := p.Schema.Field(c.Name)
			c.Type = widerType(c.Type, sampledType(it.Value(), field))
			c.Schemas = versions(c.Schemas).with(field)
		}
		return nil
	})
	return Sample{columns, hasOtherValues, ends, lacksSchemas}, err
}

// Columns returns the fields. A field has the type that a schema gives it, or else a type that holds all its values.
// Objects, arrays and values of mixed kinds are jsonb. If no value is an object, as in a topic of plain text, the only
// column is _value.
func (s Sample) Columns() []pgcatalog.Column {
	if len(s.columns) == 0 && s.hasOtherValues {
		return []pgcatalog.Column{{Name: valueColumn, Type: value.TypeText()}}
	}
	columns := slices.Clone(s.columns)
	for i, c := range columns {
		if !c.Type.Known() { // all values were NULL
			columns[i].Type = value.TypeJSONB()
		}
	}
	return columns
}

// withKinds restores the kinds that JSON has lost, if SQL has written the record.
func withKinds(object value.Value, r *kgo.Record) value.Value {
	for _, h := range r.Headers {
		if h.Key == KindsHeader {
			return value.RestoreKind(object, string(h.Value))
		}
	}
	return object
}

// sampledType returns the type that one value suggests, which is unknown for NULL without a schema.
func sampledType(v value.Value, schema *decode.Schema) value.Type {
	if schema != nil {
		if t, err := value.ParseType(schema.SQLType()); err == nil {
			return t
		}
	}
	switch v = v.AsWritten(); v.Kind {
	case value.Bigint:
		// TypeOf would give integer for a small number, but later records may have larger numbers.
		return value.TypeBigint()
	case value.Double:
		if !isApproximate(v) { // an integer beyond bigint
			return value.TypeNumeric()
		}
	case value.Array:
		return value.TypeJSONB()
	case value.Timestamp:
		return value.TypeTimestamptz()
	}
	return value.TypeOf(v)
}

func widerType(a, b value.Type) value.Type {
	if !a.Known() {
		return b
	}
	if !b.Known() {
		return a
	}
	if common, ok := value.CommonType(a, b); ok {
		return common
	}
	return value.TypeJSONB()
}

// isSampledByCast reports whether a field needs a cast to its sampled type. JSON writes the double 9.0 as 9, and 9 / 2
// would then be an integer division. Other types are not cast, because that could silently change a value that differs
// from the sample.
func isSampledByCast(t value.Type) bool { return t.Kind == value.Double || t.Kind == value.Numeric }

// withSampledColumns gives the relation of a topic or view the columns and types that the catalog shows, if the
// client needs types. A query can still name the fields that the sample lacks.
func (b *binder) withSampledColumns(n node, r relation) (node, relation) {
	isUntyped := func(o output) bool { return !o.col.typ.Known() && o.col.isField() }
	if b.sample == nil || r.scan == nil || b.err != nil || !slices.ContainsFunc(r.outputs, isUntyped) {
		return n, r
	}
	t := Table{Shown: r.scan.shown, Columns: []TableColumn{{Star: r.outputs[0].star}}}
	sampled, err := t.ShownColumns(func() ([]pgcatalog.Column, error) { return b.sample(r.scan.topic) })
	if err != nil {
		b.err = err
	}
	if len(sampled) == 0 {
		return n, r
	}
	converted := &project{base: b.base(r.scan.span), input: n}
	// Replace * with the sampled fields. The whole record stays available for other names.
	if r.outputs[0].star {
		r.unlisted = r.outputs[0].col
		if sampled[0].Name == valueColumn {
			text := b.castTo(ref(r.scan.pseudoColumn(valueColumn), r.scan.span), value.TypeText())
			r.outputs = []output{{name: valueColumn, col: converted.compute(text)}}
			return converted, r
		}
		r.outputs = each(sampled, func(c pgcatalog.Column) output {
			field := r.scan.field([]syntax.Name{{Text: c.Name, Quoted: true}})
			// The sample had the field, so the query does not warn if the records that it reads lack it.
			field.optional = true
			return output{name: c.Name, col: field}
		})
		r.scan.sampled = len(sampled)
	}

	b.hasSampled = true
	if !b.guessesTypes {
		return n, r
	}
	index := make(map[string]int, len(sampled))
	for i, c := range slices.Backward(sampled) {
		index[c.Name] = i
	}
	for i, o := range r.outputs {
		at, isSampled := index[o.name]
		if !isSampled || !isUntyped(o) {
			continue
		}
		o.col.schemas = sampled[at].Schemas
		if t := sampled[at].Type; isSampledByCast(t) {
			r.outputs[i].col = converted.compute(b.castTo(ref(o.col, r.scan.span), t.Unsized()))
		} else {
			// Sampled keeps a guessed jsonb behaving like an untyped field, as it does in a view of the same query.
			o.col.typ = t.Sampled()
		}
	}
	if len(converted.exprs) == 0 {
		return n, r
	}
	return converted, r
}
