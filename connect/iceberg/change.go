package iceberg

import (
	"errors"
	"math"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/iceberg/internal/rows"
	"ottla.dev/ottla/connect/internal/cdc"
	rowchange "ottla.dev/ottla/internal/data/change"
)

// Upserts accept records in several formats. The deletion of a row, for example, can arrive as a tombstone, as a
// Debezium envelope with op=d, or as a plain row with a field such as __deleted. parseChange reduces all formats to a
// change, so that the rest of the sink deals with one operation, key and row.

// Debezium writes a change of a row's primary key as a delete event and a create event, which have these headers.
const (
	newKeyHeader = rowchange.NewKeyHeader // of the delete
	oldKeyHeader = rowchange.OldKeyHeader // of the create
)

// The columns of a MongoDB document that no transform has unwrapped.
const (
	documentIDColumn = "_id"
	documentColumn   = "document"
)

// The operations that a record can apply to an upsert table. opPartial is a MongoDB update without the whole document.
const (
	opUpsert   = rowchange.Upsert
	opDelete   = rowchange.Delete
	opTruncate = rowchange.Truncate
	opPartial  = rowchange.Patch
	opNone     = rowchange.None
)

// A datum is a value with its schema, which may be nil.
type datum struct {
	schema *connect.Schema
	value  any
}

// A change is the meaning of a record for an upsert table.
type change struct {
	op     rowchange.Op
	key    datum
	row    datum // after the change; nil for a tombstone
	before datum
	// time orders the changes of different partitions, in nanoseconds.
	time int64

	tombstone bool
	// leaves is set while the change is applied to the tables that had the row before its route changed. These tables
	// delete the row, whatever op is.
	leaves bool
	// envelope is set for a Debezium change event. Only such an event sets the fields below.
	envelope bool
	document bool // the event is from MongoDB
	code     rowchange.Code
	source   rowchange.Source
}

// parseChange interprets a record. cdcField is the path of the field with the operation, or nil.
func parseChange(r *connect.SinkRecord, cdcField []string) (change, error) {
	fields := scanChange(r.Value)
	c := change{key: recordKey(r), time: timeOf(r, &fields)}
	switch {
	case r.Value == nil:
		c.op = opDelete
		c.tombstone = true
		return c, nil
	case fields.IsEnvelope():
		err := c.readEnvelope(r.Value, &fields)
		return c, err
	case isNotice(r.Value):
		c.op = opNone
		return c, nil
	case !isObject(r.Value):
		return c, rows.NotARow(r.Value)
	}
	c.row = datum{r.ValueSchema, r.Value}
	// The configured field takes precedence over any field of a transform, such as __op, that scanChange has found.
	if cdcField != nil {
		fields.Operation = cdc.Values{}.Scalar(fieldAt(r.Value, cdcField))
	}
	var err error
	c.op, err = fields.RowOp()
	// In an unwrapped delete, the value is the old row.
	if c.op == opDelete {
		c.before = c.row
	}
	return c, err
}

// parseKey returns a record key. If the key is a JSON object that a string or bytes converter has left as text,
// parseKey parses the object, so that its fields can serve as ID columns.
func parseKey(schema *connect.Schema, key any) datum {
	var text []byte
	switch k := key.(type) {
	case string:
		if strings.HasPrefix(k, "{") {
			text = []byte(k)
		}
	case []byte:
		if len(k) > 0 && k[0] == '{' {
			text = k
		}
	}
	if text == nil {
		return datum{schema, key}
	}
	parsed, err := convert.ParseJSON(text)
	if err != nil {
		// The key only starts like JSON, and is an ordinary string or byte array.
		return datum{schema, key}
	}
	// JsonConverter wraps the key in this way if schemas are enabled.
	if payload := member(parsed, "payload"); payload != nil && member(parsed, "schema") != nil {
		parsed = payload
	}
	return datum{value: parsed}
}

func isObject(value any) bool {
	switch value.(type) {
	case *connect.Struct, connect.Map:
		return true
	}
	return false
}

// field returns a field of a struct or a schemaless object, and reports whether the field exists.
func field(object any, name string) (_ datum, found bool) {
	switch v := object.(type) {
	case *connect.Struct:
		if i := v.Schema.Index(name); i >= 0 {
			return datum{v.Schema.Fields[i].Schema, v.Values[i]}, true
		}
	case connect.Map:
		value, found := v.Get(name)
		return datum{value: value}, found
	}
	return datum{}, false
}

func member(object any, name string) any {
	f, _ := field(object, name)
	return f.value
}

// eachField calls f for the fields of a struct or an object.
func eachField(object any, f func(name string, d datum)) {
	switch v := object.(type) {
	case *connect.Struct:
		for i, value := range v.Values {
			f(v.Schema.Fields[i].Name, datum{v.Schema.Fields[i].Schema, value})
		}
	case connect.Map:
		for _, e := range v {
			f(rows.KeyName(e.Key), datum{value: e.Value})
		}
	}
}

func header(r *connect.SinkRecord, name string) (_ datum, found bool) {
	i := slices.IndexFunc(r.Headers, func(h connect.Header) bool { return h.Name == name })
	if i < 0 {
		return datum{}, false
	}
	return datum{r.Headers[i].Schema, r.Headers[i].Value}, true
}

// scanChange collects the members of a value that can describe a change, such as op, source and __deleted.
func scanChange(value any) rowchange.Fields[any] {
	return rowchange.Scan(cdc.Values{}, cdc.Values{}.Items(value))
}

// isNotice reports whether a value is a message of change capture that changes no row, such as a heartbeat.
func isNotice(value any) bool {
	s, isStruct := value.(*connect.Struct)
	return isStruct && rowchange.IsNoticeSchema(s.Schema.Name)
}

// timeOf returns when a change was written: the precise time of a change event, or else the record's timestamp.
func timeOf(r *connect.SinkRecord, fields *rowchange.Fields[any]) int64 {
	if fields.IsEnvelope() && fields.Time != 0 {
		return fields.Time
	}
	// Clamp the timestamp, so that it does not overflow in nanoseconds.
	const maxMillis = math.MaxInt64/int64(time.Millisecond) - 1
	return min(max(r.Timestamp.UnixMilli(), 0), maxMillis) * int64(time.Millisecond)
}

func (c *change) readEnvelope(value any, fields *rowchange.Fields[any]) error {
	event, err := rowchange.ReadEnvelope(cdc.Values{}, fields)
	c.envelope = true
	c.op = event.Op
	c.source = event.Source
	c.document = event.Source.HasDocuments()
	c.code = fields.Code
	c.row, _ = field(value, "after")
	c.before, _ = field(value, "before")
	if err != nil || !c.document {
		return err
	}
	return c.readDocument()
}

// readDocument turns a MongoDB document into a row with two columns, the ID and the JSON text. It makes no column per
// field, because the documents of a collection need not share their fields or types.
func (c *change) readDocument() error {
	text, isText := c.row.value.(string)
	if !isText {
		return nil // a transform may have made a struct of it
	}
	id, isText := member(c.key.value, "id").(string)
	if !isText {
		return errors.New("the key of the MongoDB change event has no string in the field id")
	}
	c.row = datum{value: connect.Map{{Key: documentIDColumn, Value: id}, {Key: documentColumn, Value: text}}}
	c.before = datum{}
	return nil
}

// A sourcePosition is the place of a change event in its database: the time of its transaction, and its position in the
// log. A source connector sends events again after a restart. The sink recognizes them by a position that is not beyond
// the highest position so far.
type sourcePosition [2]int64

func (c *change) sourcePosition() sourcePosition {
	return sourcePosition{c.source.Time, c.source.Offset}
}

func (p sourcePosition) isAfter(other sourcePosition) bool { return slices.Compare(p[:], other[:]) > 0 }

// hasOnlyKey reports whether the old row of a change may have real values only in its key columns. PostgreSQL sends no
// other columns without REPLICA IDENTITY FULL, and the event then has nulls, defaults or zero values in them. The sink
// must not find or route a row by such values.
func (c *change) hasOnlyKey() bool {
	// Other databases send the whole old row or nothing. A record key without fields does not show which columns are
	// the key, so the old row is trusted then too.
	if !isObject(c.key.value) || (c.envelope && !c.source.IsPostgres()) {
		return c.before.value == nil
	}
	onlyKey := true
	eachField(c.before.value, func(name string, d datum) {
		_, inKey := field(c.key.value, name)
		// Fields such as __op come from the transform that has unwrapped the event. They always have real values, and
		// so prove nothing about the columns.
		ofTransform := !c.envelope && (strings.HasPrefix(name, "__") || name == "_cdc")
		if !inKey && !ofTransform && !isFiller(d) {
			onlyKey = false
		}
	})
	return onlyKey
}
