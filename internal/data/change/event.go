package change

import (
	"fmt"
	"slices"
	"strings"
)

// Op is what a record does to a copy of its table.
type Op uint8

// The operations.
const (
	None Op = iota
	Upsert
	Delete
	Truncate
	// Patch is an update of MongoDB that lacks the whole document.
	Patch
)

// Code is the member op of an envelope.
type Code string

// The codes of Debezium.
const (
	Snapshotted Code = "r"
	Created     Code = "c"
	Updated     Code = "u"
	Deleted     Code = "d"
	Truncated   Code = "t"
)

// Op returns None for an unknown code.
func (c Code) Op() Op {
	switch c {
	case Snapshotted, Created, Updated:
		return Upsert
	case Deleted:
		return Delete
	case Truncated:
		return Truncate
	}
	return None
}

// MayOmitValues reports whether a placeholder in an envelope's new row stands for an unchanged value. An insert has
// all values, so there it is the user's own text, unless the event has the OldKeyHeader.
func (c Code) MayOmitValues(hasOldKey bool) bool { return c == Updated || hasOldKey }

// DeletedField is how ExtractNewRecordState marks a delete in the mode rewrite.
const DeletedField = "__deleted"

// Member is a member of an envelope.
type Member[V any] struct {
	Value   V
	Kind    Kind
	Present bool // it may still be null
}

// Fields is what the members of a record's value show about a change.
type Fields[V any] struct {
	Code          Code
	Before, After Member[V]
	// Time is when the connector wrote an envelope, in nanoseconds, or 0.
	Time int64
	// Operation is the field that a transform has added to an unwrapped row, such as __op.
	Operation Scalar

	source  Member[V]
	deleted Scalar // DeletedField
	foreign bool   // there is a member that envelopes do not have
}

// Scan reads the members of an object.
func Scan[V, C any](values Values[V, C], members C) (f Fields[V]) {
	for {
		var name string
		var ok bool
		if members, name, ok = values.Next(members); !ok {
			return f
		}
		switch name {
		case "op":
			f.Code = Code(values.Scalar(values.Item(members)).Text)
		case "before":
			f.Before = memberAt(values, members)
		case "after":
			f.After = memberAt(values, members)
		case "source":
			f.source = memberAt(values, members)
		case "ts_ms", "ts_us", "ts_ns":
			f.Time = latest(f.Time, name, values.Scalar(values.Item(members)))
		case "transaction", "updateDescription":
		case DeletedField:
			f.deleted = values.Scalar(values.Item(members))
			f.foreign = true
		case "__op":
			if operation := values.Scalar(values.Item(members)); operation.Kind != Null {
				f.Operation = operation
			}
			f.foreign = true
		case "_cdc": // of Apache Iceberg's transforms
			if f.Operation.Kind == Null {
				f.Operation = lookup(values, values.Item(members), "op")
			}
			f.foreign = true
		default:
			f.foreign = true
		}
	}
}

func memberAt[V, C any](values Values[V, C], c C) Member[V] {
	v := values.Item(c)
	return Member[V]{Value: v, Kind: values.Scalar(v).Kind, Present: true}
}

// lookup returns a member of an object, or null.
func lookup[V, C any](values Values[V, C], object V, wanted string) Scalar {
	if values.Scalar(object).Kind != Object {
		return Scalar{}
	}
	for c, name, ok := values.Next(values.Items(object)); ok; c, name, ok = values.Next(c) {
		if name == wanted {
			return values.Scalar(values.Item(c))
		}
	}
	return Scalar{}
}

// IsEnvelope recognizes an envelope by its members, because converters and routers lose its schema's name. Some
// formats leave out null members, transforms add and remove others, and a plain row may have columns with these names.
func (f *Fields[V]) IsEnvelope() bool {
	hasBoth := f.Before.Present && f.After.Present
	switch {
	case len(f.Code) != 1:
		return false
	case f.source.Kind == Object && (f.Before.Present || f.After.Present || f.Code == Truncated):
		return true
	case f.hasObject():
		return hasBoth || !f.foreign
	}
	hasNoRows := f.Before.Kind == Null && f.After.Kind == Null
	return !f.foreign && hasNoRows && (hasBoth || f.Code == Truncated)
}

// MayBeEnvelope is IsEnvelope for a reader that expects envelopes, and so needs less evidence.
func (f *Fields[V]) MayBeEnvelope() bool {
	return f.IsEnvelope() || (len(f.Code) == 1 && f.hasObject())
}

func (f *Fields[V]) hasObject() bool {
	return f.Before.Kind == Object || f.After.Kind == Object || f.source.Kind == Object
}

// IsUnwrapped reports whether a row has a mark of its operation. See IsRowSchema for those that have none.
func (f *Fields[V]) IsUnwrapped() bool { return f.deleted.Kind != Null || f.Operation.Kind != Null }

// RowOp returns the operation of a value that is not an envelope.
func (f *Fields[V]) RowOp() (Op, error) {
	is := func(words ...string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return strings.EqualFold(word, f.Operation.Text) })
	}
	switch {
	case f.deleted.IsTrue():
		return Delete, nil
	case f.Operation.Kind == Null, is("i", "c", "r", "u", "insert", "create", "read", "update", "upsert", "replace"):
		return Upsert, nil
	case is("d", "delete"):
		return Delete, nil
	case is("t", "truncate"):
		return Truncate, nil
	}
	return None, fmt.Errorf("unknown operation %.40q: the field with the operation must be I, U or D", f.Operation.Text)
}

// Event is the meaning of an envelope.
type Event struct {
	Op     Op
	Source Source
}

// ReadEnvelope interprets an envelope. It returns the source even with an error.
func ReadEnvelope[V, C any](values Values[V, C], f *Fields[V]) (Event, error) {
	e := Event{Op: f.Code.Op(), Source: readSource(values, f)}
	switch {
	case e.Op == None:
		return e, fmt.Errorf("the change event has the unknown op %q", string(f.Code))
	case e.Op != Upsert || f.After.Kind == Object:
	case !e.Source.HasDocuments():
		return e, fmt.Errorf("the change event with op=%s has no row in the field after", string(f.Code))
	case f.After.Kind == Null:
		e.Op = Patch
	}
	return e, nil
}

// IsEnvelopeSchema recognizes an envelope by its schema, as Debezium's own sink does. has reports whether the
// schema has a field. In Protobuf, the name lacks its package.
func IsEnvelopeSchema(name string, has func(field string) bool) bool {
	return strings.HasSuffix(name, ".Envelope") || ((name == "" || name == "Envelope") && has("op") && has("after"))
}

// IsRowSchema reports whether the schemas of a record's key and value have the names of a captured table's row.
func IsRowSchema(key, value string) bool {
	return strings.HasSuffix(key, ".Key") && strings.HasSuffix(value, ".Value")
}

// IsNoticeSchema reports whether a value's schema is that of a record of Debezium that changes no row. A pattern of
// topics may match those too.
func IsNoticeSchema(name string) bool {
	switch name[strings.LastIndexByte(name, '.')+1:] {
	case "Heartbeat", "SchemaChangeValue", "TransactionMetadataValue", "MessageValue":
		return strings.HasPrefix(name, "io.debezium.connector.")
	}
	return false
}
