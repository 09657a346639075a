package iceberg

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
)

// The headers of Debezium's two events for a row whose key changes.
const (
	newKeyHeader = "__debezium.newkey" // of the delete
	oldKeyHeader = "__debezium.oldkey" // of the create
)

// The columns of a MongoDB document that no transform has unwrapped.
const (
	documentIDColumn = "_id"
	documentColumn   = "document"
)

// An operation is what a record does to an upsert table.
type operation uint8

const (
	opUpsert operation = iota
	opDelete
	opTruncate
	// opPartial is an update of MongoDB without the document.
	opPartial
	opNone
)

// A datum is a value with its schema, which may be nil.
type datum struct {
	schema *connect.Schema
	value  any
}

// A change is the meaning of a record for an upsert table.
type change struct {
	op     operation
	key    datum
	row    datum // after the change; nil for a tombstone
	before datum
	// time orders the changes of different partitions, in nanoseconds.
	time int64

	tombstone bool
	// leaves is set while the change is added to the tables that its row has moved out of.
	leaves bool
	// envelope marks a change event of Debezium, which has the fields that follow.
	envelope bool
	document bool // of MongoDB
	update   bool
	source   any
}

// parseChange interprets a record. cdcField is the path of the field with the operation, or nil.
func parseChange(r *connect.SinkRecord, cdcField []string) (change, error) {
	c := change{key: recordKey(r), time: changeTime(r)}
	switch {
	case r.Value == nil:
		c.op = opDelete
		c.tombstone = true
		return c, nil
	case isEnvelope(r.Value):
		err := c.readEnvelope(r.Value)
		return c, err
	case isNotice(r.Value):
		c.op = opNone
		return c, nil
	case !isObject(r.Value):
		return c, notARow(r.Value)
	}
	c.row = datum{r.ValueSchema, r.Value}
	var err error
	c.op, err = flatOperation(r.Value, cdcField)
	if c.op == opDelete {
		c.before = c.row
	}
	return c, err
}

// parseKey also reads the JSON object of a key that has passed a converter of strings or bytes.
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
		return datum{schema, key}
	}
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

// field returns a field of a struct or an object, and reports whether it has one of that name.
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
			f(keyName(e.Key), datum{value: e.Value})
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

// isEnvelope recognizes a change event by its fields, because converters and routers lose its name.
func isEnvelope(value any) bool {
	op, _ := member(value, "op").(string)
	if len(op) != 1 {
		return false
	}
	_, hasAfter := field(value, "after")
	_, hasBefore := field(value, "before")
	return hasAfter && hasBefore || isObject(member(value, "source")) && (hasAfter || hasBefore || op == "t")
}

// isNotice reports whether a value is another record of Debezium that a pattern of topics may match.
func isNotice(value any) bool {
	s, isStruct := value.(*connect.Struct)
	if !isStruct || !strings.HasPrefix(s.Schema.Name, "io.debezium.connector.") {
		return false
	}
	name := s.Schema.Name[strings.LastIndexByte(s.Schema.Name, '.')+1:]
	return slices.Contains([]string{"Heartbeat", "SchemaChangeValue", "TransactionMetadataValue", "MessageValue"}, name)
}

// changeTime returns when a change was written: the precise time of a change event, or else the
// record's timestamp.
func changeTime(r *connect.SinkRecord) int64 {
	if isEnvelope(r.Value) {
		if written := timeOf(r.Value); written != 0 {
			return written
		}
	}
	const maxMillis = math.MaxInt64/int64(time.Millisecond) - 1
	return min(max(r.Timestamp.UnixMilli(), 0), maxMillis) * int64(time.Millisecond)
}

// timeOf returns the time of an envelope or of its source block in nanoseconds, or 0.
func timeOf(object any) int64 {
	if n, ok := integerOf(member(object, "ts_ns")); ok {
		return n
	}
	if n, ok := integerOf(member(object, "ts_us")); ok {
		return n * int64(time.Microsecond)
	}
	n, _ := integerOf(member(object, "ts_ms"))
	return n * int64(time.Millisecond)
}

func (c *change) readEnvelope(value any) error {
	c.envelope = true
	c.source = member(value, "source")
	c.row, _ = field(value, "after")
	c.before, _ = field(value, "before")
	op, _ := member(value, "op").(string)
	switch op {
	case "r", "c", "u":
		c.op = opUpsert
		c.update = op == "u"
	case "d":
		c.op = opDelete
	case "t":
		c.op = opTruncate
		return nil
	default:
		return fmt.Errorf("the change event has the unknown op %q", op)
	}
	if member(c.source, "connector") == "mongodb" {
		c.document = true
		return c.readDocument()
	}
	if c.op == opUpsert && !isObject(c.row.value) {
		return fmt.Errorf("the change event with op=%s has no row in the field after", op)
	}
	return nil
}

// readDocument makes a row of a document's ID and text. Documents need not share their fields or types.
func (c *change) readDocument() error {
	if c.op == opUpsert && c.row.value == nil {
		c.op = opPartial
	}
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

// flatOperation returns the operation of a row. Without cdcField, it looks for the fields that Debezium's
// and Apache's transforms add.
func flatOperation(row any, cdcField []string) (operation, error) {
	if deleted := member(row, "__deleted"); deleted == true || deleted == "true" {
		return opDelete, nil
	}
	var name any
	if cdcField != nil {
		name = fieldAt(row, cdcField)
	} else if name = member(row, "__op"); name == nil {
		name = member(member(row, "_cdc"), "op")
	}
	if name == nil {
		return opUpsert, nil
	}
	switch text := convert.ToString(name); strings.ToLower(text) {
	case "i", "c", "r", "u", "insert", "create", "read", "update", "upsert", "replace":
		return opUpsert, nil
	case "d", "delete":
		return opDelete, nil
	case "t", "truncate":
		return opTruncate, nil
	default:
		return opNone, fmt.Errorf("unknown operation %.40q: the field with the operation must be I, U or D", text)
	}
}

// A sourceName identifies a captured table or collection. Shards differ only in the server.
type sourceName struct{ server, database, schema, table string }

func (n sourceName) String() string {
	return strings.Join([]string{n.server, n.database, n.schema, n.table}, ".")
}

// sourceTable returns the name of the table or collection of a change event.
func (c *change) sourceTable() (name sourceName) {
	name.server, _ = member(c.source, "name").(string)
	name.database, _ = member(c.source, "db").(string)
	name.schema, _ = member(c.source, "schema").(string)
	if c.document {
		name.table, _ = member(c.source, "collection").(string)
	} else {
		name.table, _ = member(c.source, "table").(string)
	}
	return name
}

// A sourcePosition is the place of a change event in its database: the time of its transaction, and its
// position in the log. An event that is not beyond all earlier ones is a repetition after a restart.
type sourcePosition [2]int64

func (c *change) sourcePosition() sourcePosition {
	offset, found := integerOf(member(c.source, "lsn"))
	if !found {
		offset, _ = integerOf(member(c.source, "pos"))
	}
	return sourcePosition{timeOf(c.source), offset}
}

func (p sourcePosition) isAfter(other sourcePosition) bool { return slices.Compare(p[:], other[:]) > 0 }

// hasOnlyKey reports whether the old row of a change may stand for the key alone. PostgreSQL sends no
// other columns without REPLICA IDENTITY FULL, and they become nulls, defaults or zero values.
func (c *change) hasOnlyKey() bool {
	if !isObject(c.key.value) || c.envelope && member(c.source, "connector") != "postgresql" {
		return c.before.value == nil
	}
	onlyKey := true
	eachField(c.before.value, func(name string, d datum) {
		_, inKey := field(c.key.value, name)
		ofTransform := !c.envelope && (strings.HasPrefix(name, "__") || name == "_cdc")
		if !inKey && !ofTransform && !isFiller(d) {
			onlyKey = false
		}
	})
	return onlyKey
}
