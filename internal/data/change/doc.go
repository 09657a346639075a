// Package change is the one model of a table's change events. SQL, the sinks, the commands and the console all read
// events through it, so that they agree on what a record does to a copy of the table. The package is pure.
//
// A record's value has one of these forms:
//
//   - An envelope of Debezium has the operation in op, the row before and after it, and its position in source.
//     An envelope of MongoDB has documents as JSON text instead of rows.
//   - An unwrapped row is what ExtractNewRecordState or a similar transform has left of an envelope. It may have its
//     operation in an added field, and otherwise only the names of its schemas distinguish it from any other record.
//   - A tombstone has no value, and deletes the row of its key. Without a key it deletes nothing: Debezium also
//     writes one after the delete event of a table that has no primary key.
//
// Each reader has its own type of values, which it describes with [Values]. [Scan] passes once over the members of
// a value, and [Fields] then reports the form:
//
//	f := change.Scan(values, values.Items(v))
//	if f.IsEnvelope() {
//		event, err := change.ReadEnvelope(values, &f)
//	}
//
// [Writers] decides what an event may do to a target that several source tables share.
//
// [Exacts] are the values that a record's format cannot hold. A reader must prefer them to the record's stand-ins.
//
// A [Placeholder] recognizes the large values that an update has left unchanged. Reading a valid event allocates
// nothing. The cases on which all readers must agree are in internal/test/changetest.
//
// To run the main tests of this package:
//
//	go test ./internal/data/change ./internal/data/decode ./internal/sql
package change

// The headers of change events.
const (
	// NewKeyHeader and OldKeyHeader mark the delete and the create event of a row whose key changes. Each has the
	// key of the other event.
	NewKeyHeader = "__debezium.newkey"
	OldKeyHeader = "__debezium.oldkey"
	// PartitionsHeader marks a truncate event of which each partition has a copy. A copy only concerns the rows
	// that its own partition has written before it.
	PartitionsHeader = "__ottla.partitions"
	// OldValuesHeader has the values that the older rows have in added columns.
	OldValuesHeader = "__ottla.old.values"
	// RepairHeader marks a row of a table that its source is reading again, or is about to. A copy need not know
	// what the older rows have in an added column, because they all follow.
	RepairHeader = "__ottla.repair"
	// AutoRepairHeader accompanies the OldValuesHeader of a source that repairs by itself. Unless the row has the
	// RepairHeader too, a column that it lacks was dropped, and not renamed to one that it has gained.
	AutoRepairHeader = "__ottla.repair.auto"
	// ReadingHeader marks a change that is streamed while its table is read for a new sink, or whose large values its
	// source could not read. If a sink lacks the row, a later record has all of its values or deletes it.
	ReadingHeader = "__ottla.reading"
)

// Kind is the type of a value, as far as the model needs to know it.
type Kind uint8

// The kinds.
const (
	Null Kind = iota
	Text
	Bytes
	Integer
	Boolean
	Object
	Array
	Other
)

// Scalar is the kind of a value, and its content unless that has items.
type Scalar struct {
	Kind  Kind
	Text  string
	Bytes []byte
	Int   int64 // 1 for true
}

// IsTrue accepts text too, because ExtractNewRecordState writes its mark as a string.
func (s Scalar) IsTrue() bool { return (s.Kind == Boolean && s.Int == 1) || s.Text == "true" }

// Values gives access to values of the type V. C is a cursor over the items of an object or an array. There are no
// callbacks, because one that passes through an interface is allocated on the heap.
type Values[V, C any] interface {
	Scalar(v V) Scalar
	// Items returns a cursor before the first item of an object or an array. This package uses no cursor that it
	// has obtained here after it calls Items again, so C may point to memory that is reused.
	Items(v V) C
	// Next advances a cursor. The items of an array have no names.
	Next(c C) (next C, name string, ok bool)
	// Item returns the item at a cursor.
	Item(c C) V
}
