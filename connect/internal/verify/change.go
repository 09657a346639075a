package verify

import (
	"slices"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/data/change"
)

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

// rowIn is RowOf, and may overwrite a row that is no longer needed.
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

// A Change is what a record does to a copy of a table.
type Change struct {
	Record *connect.SinkRecord
	Op     change.Op
	// Key identifies the row, and ID is the same for people.
	Key []byte
	ID  Row
	Row Row // of an upsert
	// Recent is set if the table may have been read before it had the change.
	Recent bool
	// Relational is set if the row has all columns that its table had at the time.
	Relational bool

	envelope bool
	source   change.Source
	time     int64 // orders the changes of different partitions, in nanoseconds
	mayOmit  bool  // a placeholder stands for an unchanged value
}

// Parse interprets a record. The caller sets Key, ID and Recent, and corrects what its sink reads differently.
func Parse(r *connect.SinkRecord) (Change, error) { return new(parser).parse(r) }

// Parse is faster than the function Parse for many records. The change's Row is valid until the next call.
func (r *Run) Parse(record *connect.SinkRecord) (Change, error) { return r.parser.parse(record) }

// A parser keeps the event of the latest row of a snapshot, because the next row usually has the same source block.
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
	if r.Value == nil {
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
