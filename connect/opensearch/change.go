package opensearch

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/data/change"
)

// This file decides what a record does to an index that is the copy of a table. It has no effects.

const (
	changeProperty      = "ottla.change.event.handling.mode"
	placeholderProperty = "unavailable.value.placeholder"
	nullProperty        = "behavior.on.null.values"
	conflictProperty    = "behavior.on.version.conflict"
	truncateProperty    = "ottla.truncate.handling.mode"
	// ignoreProperty has the effect of Aiven's default of nullProperty. To state that default would also stop the
	// deletes of change events.
	ignoreProperty = "ottla.ignore.tombstones.by.default"
)

// The values of changeProperty.
const (
	changeAuto  = "auto"
	changeApply = "apply"
	changeStore = "store"
)

// edit is the meaning of a record.
type edit struct {
	op change.Op
	// key is the record's key, or the ID that the columns of a table's key give.
	key    any
	schema *connect.Schema
	value  any // the document of an upsert, or the updateDescription of a patch
	// unchanged are the fields that have the placeholder of an unchanged large value.
	unchanged []string
}

// verbatim returns the edit of a record that is not read as a change of a table.
func (s *settings) verbatim(r *connect.SinkRecord) (edit, error) {
	e := edit{op: change.Upsert, key: r.Key, schema: r.ValueSchema, value: r.Value}
	switch behavior := s.cfg.String(nullProperty); {
	case r.Value != nil:
	case behavior == "fail":
		return e, errors.New("the record is a tombstone (set behavior.on.null.values to delete or ignore)")
	case behavior == "ignore" || r.Key == nil:
		e.op = change.None
	default:
		e.op = change.Delete
	}
	return e, nil
}

// mayApply reports whether the documents of a topic can stand for rows.
func (s *settings) mayApply(t *topicSettings) bool {
	return t.id == idKey && !s.stream && s.cfg.String(changeProperty) != changeStore
}

// deletes reports whether delete and truncate events remove documents.
func (s *settings) deletes() bool {
	return !s.cfg.IsSet(nullProperty) || s.cfg.String(nullProperty) != "ignore"
}

func scan(value any) change.Fields[any] {
	return change.Scan(cdc.Values{}, cdc.Values{}.Items(value))
}

func isObject(value any) bool { return cdc.Values{}.Scalar(value).Kind == change.Object }

// interpret returns the edit of a record that may be a change of a table.
func (s *settings) interpret(r *connect.SinkRecord) (edit, error) {
	fields := scan(r.Value)
	switch {
	case r.Value == nil:
		return s.tombstone(r)
	case fields.IsEnvelope():
		return s.envelope(r, &fields)
	}
	e, _ := s.verbatim(r) // only a tombstone is an error
	isRow := r.KeySchema != nil && r.ValueSchema != nil && change.IsRowSchema(r.KeySchema.Name, r.ValueSchema.Name)
	if isRow || fields.IsUnwrapped() {
		e.key = rowID(r.Key)
	}
	// A row that is marked as deleted is often meant to stay, so its removal must be requested.
	removes := s.cfg.String(nullProperty) == "delete" || (s.cfg.String(changeProperty) == changeApply && s.deletes())
	op, _ := fields.RowOp() // with an unknown operation, the field belongs to the user
	if op == change.Truncate && r.Key == nil && s.deletes() || op == change.Delete && removes {
		e.op = op
		return e, nil
	}
	code := change.Code(fields.Operation.Text)
	if code.Op() != change.Upsert || code.MayOmitValues(hasHeader(r, change.OldKeyHeader)) {
		e.unchanged = s.unchangedFields(r.Value)
	}
	return e, nil
}

func (s *settings) tombstone(r *connect.SinkRecord) (edit, error) {
	if isObject(r.Key) && !s.cfg.IsSet(nullProperty) { // such a key has the columns of a table
		return edit{op: change.Delete, key: rowID(r.Key)}, nil
	}
	e, err := s.verbatim(r)
	e.key = rowID(r.Key)
	return e, err
}

func (s *settings) envelope(r *connect.SinkRecord, fields *change.Fields[any]) (edit, error) {
	event, err := change.ReadEnvelope(cdc.Values{}, fields)
	e := edit{op: event.Op, key: rowID(r.Key), value: fields.After.Value}
	switch {
	case err != nil:
	case e.op == change.Patch:
		e.value = bsondoc.Member(r.Value, "updateDescription")
	case e.op != change.Upsert:
		if !s.deletes() {
			e.op = change.None
		}
	case fields.After.Kind == change.Text:
		e.value, err = plainDocument(fields.After.Value.(string))
	default:
		if row, ok := e.value.(*connect.Struct); ok {
			e.schema = row.Schema
		}
		if fields.Code.MayOmitValues(hasHeader(r, change.OldKeyHeader)) {
			e.unchanged = s.unchangedFields(e.value)
		}
	}
	return e, err
}

func hasHeader(r *connect.SinkRecord, name string) bool {
	return slices.ContainsFunc(r.Headers, func(h connect.Header) bool { return h.Name == name })
}

func (s *settings) unchangedFields(row any) (names []string) {
	var values cdc.Values
	for c, name, ok := values.Next(values.Items(row)); ok; c, name, ok = values.Next(c) {
		if change.IsUnchanged(values, &s.placeholder, values.Item(c)) {
			names = append(names, name)
		}
	}
	return names
}

// rowID returns the ID for a key with columns. That of one string or integer is what ExtractField$Key would give,
// and any other is the key's JSON. A key without columns is returned as it is.
func rowID(key any) any {
	var values cdc.Values
	first, _, ok := values.Next(values.Items(key))
	if !ok || !isObject(key) {
		return key
	}
	column := values.Scalar(values.Item(first))
	if _, _, more := values.Next(first); !more && (column.Kind == change.Integer || column.Text != "") {
		return values.Item(first)
	}
	text, err := convert.AppendJSON(nil, nil, key)
	if err != nil {
		return key // keyText rejects it
	}
	return string(text)
}

// idField is MongoDB's name for the ID of a document, which the cluster reserves.
const idField = "_id"

// withoutOwnID removes the field _id from a document if its key has the same value.
func withoutOwnID(doc connect.Map, key any) connect.Map {
	i := slices.IndexFunc(doc, func(e connect.Entry) bool { return e.Key == idField })
	if i < 0 || convert.ToString(doc[i].Value) != convert.ToString(rowID(key)) {
		return doc
	}
	return slices.Delete(slices.Clone(doc), i, i+1)
}

// isDocumentKey reports whether a key is one of the MongoDB source.
func isDocumentKey(key any) bool {
	text, _ := key.(string)
	members, _ := key.(connect.Map)
	_, hasID := members.Get(idField)
	return hasID || strings.HasPrefix(text, `{"_id"`)
}

// sourceDocument returns the document for a record of the MongoDB source, whose key has the _id and whose value is
// Extended JSON, parsed or not. It returns any other value as it is.
func sourceDocument(key, value any) (any, error) {
	if !isDocumentKey(key) {
		return value, nil
	}
	switch v := value.(type) {
	case string:
		return plainDocument(v)
	case connect.Map:
		if _, hasID := v.Get(idField); hasID {
			text, err := convert.AppendJSON(nil, nil, v)
			if err != nil {
				return nil, err
			}
			return plainDocument(string(text))
		}
	}
	return value, nil
}

// plainDocument converts the Extended JSON of MongoDB, whose wrappers would be mapped as objects. The cluster
// reserves the name _id.
func plainDocument(text string) (any, error) {
	doc, err := bsondoc.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("document of MongoDB: %w", err)
	}
	plain, err := plainJSON(doc)
	if err != nil {
		return nil, fmt.Errorf("document of MongoDB: %w", err)
	}
	return convert.ParseJSON(plain)
}

func plainJSON(doc bson.D) ([]byte, error) {
	raw, err := bson.Marshal(withFiniteNumbers(bsondoc.Remove(doc, idField)))
	if err != nil {
		return nil, err
	}
	return []byte(bsondoc.Format{Mode: bsondoc.Simplified, Compact: true}.Document(raw)), nil
}

// withFiniteNumbers replaces NaN and the infinities in place with their names, because their wrappers would be objects
// in a numeric field.
func withFiniteNumbers(value any) any {
	switch v := value.(type) {
	case float64:
		if math.IsNaN(v) || math.IsInf(v, 0) {
			return convert.ToString(v)
		}
	case bson.D:
		for i := range v {
			v[i].Value = withFiniteNumbers(v[i].Value)
		}
	case bson.A:
		for i := range v {
			v[i] = withFiniteNumbers(v[i])
		}
	}
	return value
}
