package verify

import (
	"slices"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/data/change"
)

// A topic can express a delete as a Debezium envelope with op "d", as an unwrapped row with __deleted, or as a
// tombstone, with or without schemas. This file reduces all forms of change records to one type, Change, so that the
// rest of the package need not know them.

// A Field is a column of a row.
type Field struct {
	Name   string
	Schema *connect.Schema // nil in a row without schemas
	Value  any
	// Unknown is set if the topic does not have the value.
	Unknown bool
}

// A Row is the fields of a row or a key.
type Row []Field

// wholeValue names the only field of a value that is not an object.
const wholeValue = "value"

// RowOf returns the fields of a struct or an object. Any other value is one field.
func RowOf(schema *connect.Schema, value any) Row { return rowIn(nil, schema, value) }

// rowIn is like RowOf, but may reuse the memory of space.
func rowIn(space Row, schema *connect.Schema, value any) Row {
	switch v := value.(type) {
	case nil:
		return nil
	case *connect.Struct:
		row := slices.Grow(space[:0], len(v.Values))[:len(v.Values)]
		for i, f := range v.Schema.Fields {
			row[i] = Field{Name: f.Name, Schema: f.Schema, Value: v.Values[i]}
		}
		return row
	case connect.Map:
		row := make(Row, len(v))
		for i, e := range v {
			row[i] = Field{Name: convert.ToString(e.Key), Value: e.Value}
			if schema != nil {
				row[i].Schema = schema.Value
			}
		}
		return row
	}
	return Row{{Name: wholeValue, Schema: schema, Value: value}}
}

// find returns the field with a name, or nil. hint is its likely index.
func (r Row) find(name string, hint int) *Field {
	if hint < len(r) && r[hint].Name == name {
		return &r[hint]
	}
	if i := slices.IndexFunc(r, func(f Field) bool { return f.Name == name }); i >= 0 {
		return &r[i]
	}
	return nil
}

// A Change is the effect of one record on a copy of the table.
type Change struct {
	Record *connect.SinkRecord
	Op     change.Op
	// Key is the encoded key that identifies the row. ID has the key's fields, for reports.
	Key []byte
	ID  Row
	Row Row // of an upsert
	// Recent is set if the change was concurrent with the read of the table, so the read may or may not reflect it.
	Recent bool
	// Relational is set if the row has all columns that its table had at the time.
	Relational bool

	envelope bool
	source   change.Source
	time     int64 // orders the changes of different partitions, in nanoseconds
	mayOmit  bool  // a placeholder stands for an unchanged value
}

// Parse interprets a record. The caller sets Key, ID and Recent, and adjusts the result if its sink interprets records
// differently.
func Parse(r *connect.SinkRecord) (Change, error) { return new(parser).parse(r) }

// Parse is like the function Parse, but reuses memory. The change's Row is valid only until the next call.
func (r *Run) Parse(record *connect.SinkRecord) (Change, error) { return r.parser.parse(record) }

// A parser caches the parsed source block of the latest snapshot row, because consecutive rows usually share it.
type parser struct {
	source *connect.Struct
	event  change.Event
	row    Row
}

func (p *parser) readEnvelope(value any, fields *change.Fields[any]) (change.Event, error) {
	envelope, _ := value.(*connect.Struct)
	source, _ := envelope.Get("source").(*connect.Struct)
	isRead := source != nil && fields.Code == change.Snapshotted && fields.After.Kind == change.Object
	if isRead && source == p.source {
		return p.event, nil
	}
	event, err := change.ReadEnvelope(cdc.Values{}, fields)
	if isRead && err == nil {
		p.source = source
		p.event = event
	}
	return event, err
}

func (p *parser) parse(r *connect.SinkRecord) (c Change, err error) {
	c = Change{Record: r, Op: change.Delete, time: r.Timestamp.UnixMilli() * int64(time.Millisecond), mayOmit: true}
	if r.Value == nil { // a tombstone
		return c, nil
	}
	if r.ValueSchema != nil && change.IsNoticeSchema(r.ValueSchema.Name) {
		return Change{Record: r, Op: change.None}, nil
	}
	fields := change.Scan(cdc.Values{}, cdc.Values{}.Items(r.Value))
	if !fields.IsEnvelope() {
		hasSchemas := r.KeySchema != nil && r.ValueSchema != nil
		c.Relational = hasSchemas && change.IsRowSchema(r.KeySchema.Name, r.ValueSchema.Name)
		c.Row = RowOf(r.ValueSchema, r.Value)
		c.Op, err = fields.RowOp()
		return c, err
	}
	event, err := p.readEnvelope(r.Value, &fields)
	c.Op = event.Op
	p.row = rowIn(p.row, nil, fields.After.Value)
	c.Row = p.row
	c.Relational = !event.Source.HasDocuments()
	c.envelope = true
	c.source = event.Source
	// The create event of a key change comes from an update, so it can lack unchanged values too.
	c.mayOmit = fields.Code.MayOmitValues(c.header(change.OldKeyHeader) != nil)
	if fields.Time != 0 {
		c.time = fields.Time
	}
	return c, err
}

func (c *Change) header(name string) *connect.Header { return headerOf(c.Record, name) }

func headerOf(r *connect.SinkRecord, name string) *connect.Header {
	for i := range r.Headers {
		if r.Headers[i].Name == name {
			return &r.Headers[i]
		}
	}
	return nil
}
