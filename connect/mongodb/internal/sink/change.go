package sink

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
	"ottla.dev/ottla/internal/data/change"
)

// errSourceRemoved is the error of an event that removes documents without naming them.
var errSourceRemoved = errors.New("the sink does not drop, rename or empty its collection")

// newHandler returns the strategy of a class that applies change events.
func newHandler(class string) (strategy, error) {
	switch simpleName(class, handlerPackage) {
	case "mongodb.ChangeStreamHandler":
		return applyChangeStream, nil
	case "debezium.mongodb.ChangeStreamHandler", "debezium.mongodb.MongoDbHandler":
		return debeziumHandler(applyDocumentEvent), nil
	case "debezium.rdbms.RdbmsHandler", "debezium.rdbms.mysql.MysqlHandler", "debezium.rdbms.postgres.PostgresHandler":
		return debeziumHandler(applyRowEvent), nil
	}
	return nil, unknownClass(class)
}

// nested returns a field that is a document or its JSON, or nil if it is missing or null.
func nested(doc bson.D, name string) (bson.D, error) {
	switch v := bsondoc.Get(doc, name).(type) {
	case nil:
		return nil, nil
	case bson.D:
		return v, nil
	case string:
		parsed, err := bsondoc.Parse(v)
		if err != nil {
			return nil, fmt.Errorf("field %s: %w", name, err)
		}
		return parsed, nil
	}
	return nil, fmt.Errorf("invalid change event: its field %s must be a document", name)
}

func applyChangeStream(r *record) ([]write, error) {
	event, err := r.value.document()
	if err != nil {
		return nil, err
	}
	key, keyErr := nested(event, "documentKey")
	doc, docErr := nested(event, "fullDocument")
	if err := errors.Join(keyErr, docErr); err != nil {
		return nil, err
	}
	r.source = namespaceAt(event, "ns")
	switch kind, _ := bsondoc.Get(event, "operationType").(string); kind {
	case "":
		return nil, errors.New("invalid change event: it has no operationType; " +
			"the source must not set publish.full.document.only")
	case "insert", "replace", "update":
		if doc != nil {
			return []write{{operation: replaceOne, match: key, document: doc, upsert: true}}, nil
		}
		return applyUpdate(key, event, "newSize")
	case "delete":
		return []write{{operation: deleteOne, match: key}}, nil
	case "drop":
		r.truncates = true
	case "rename":
		if !r.source.Temporary() {
			return nil, fmt.Errorf("got a rename event, and %w", errSourceRemoved)
		}
		// A command such as $out has replaced the collection, and the source copies the new documents next.
		r.source = namespaceAt(event, "to")
		r.truncates = true
		r.renames = true
	}
	return nil, nil // other events, such as createIndexes, change no document
}

func namespaceAt(event bson.D, field string) (n reader.Namespace) {
	names, _ := bsondoc.Get(event, field).(bson.D)
	n.Database, _ = bsondoc.Get(names, "db").(string)
	n.Collection, _ = bsondoc.Get(names, "coll").(string)
	return n
}

// applyUpdate returns the writes of an event's update description. sizeField names the new length of an array.
func applyUpdate(match, event bson.D, sizeField string) (writes []write, err error) {
	description, err := nested(event, "updateDescription")
	if err != nil || description == nil {
		return nil, errors.Join(err,
			errors.New("invalid change event: it has neither a document nor an updateDescription"))
	}
	updated, err := nested(description, "updatedFields")
	if err != nil {
		return nil, err
	}
	if ambiguous, _ := nested(description, "disambiguatedPaths"); slices.ContainsFunc(ambiguous, hasDottedName) {
		return nil, errors.New("an update changes a field whose name has a dot; make the source send whole documents")
	}
	var shortened, removed bson.D
	arrays, _ := bsondoc.Get(description, "truncatedArrays").(bson.A)
	for _, element := range arrays {
		array, _ := element.(bson.D)
		path, _ := bsondoc.Get(array, "field").(string)
		slice := bson.D{{Key: "$each", Value: bson.A{}}, {Key: "$slice", Value: bsondoc.Get(array, sizeField)}}
		shortened = append(shortened, bson.E{Key: path, Value: slice})
	}
	paths, _ := bsondoc.Get(description, "removedFields").(bson.A)
	for _, path := range paths {
		removed = append(removed, bson.E{Key: fmt.Sprint(path), Value: ""})
	}
	// An update cannot both shorten an array and set one of its elements.
	if shortened != nil {
		writes = append(writes, write{operation: updateOne, match: match, document: bsondoc.Of("$push", shortened)})
	}
	var operators bson.D
	if len(updated) > 0 {
		operators = bsondoc.Set(operators, "$set", updated)
	}
	if removed != nil {
		operators = bsondoc.Set(operators, "$unset", removed)
	}
	if operators != nil {
		writes = append(writes, write{operation: updateOne, match: match, document: operators})
	}
	return writes, nil
}

// hasDottedName reports whether an entry of disambiguatedPaths has a name that $set would read as a path.
func hasDottedName(entry bson.E) bool {
	parts, _ := entry.Value.(bson.A)
	return len(parts) != strings.Count(entry.Key, ".")+1
}

// applier returns the writes of an event of Debezium that concerns one row or document.
type applier func(r *record, code change.Code, key, event bson.D) ([]write, error)

// applyTombstone deletes a document again, because compaction may have removed the delete event before the tombstone.
// A tombstone without a valid key deletes nothing.
func applyTombstone(r *record, apply applier) []write {
	key, err := r.key.document()
	if err != nil || len(key) == 0 {
		return nil
	}
	writes, _ := apply(r, change.Deleted, key, nil)
	return writes
}

// debeziumHandler skips schema changes, and passes on the other events.
func debeziumHandler(apply applier) strategy {
	return func(r *record) ([]write, error) {
		if r.Value == nil {
			return applyTombstone(r, apply), nil
		}
		event, err := r.value.document()
		if err != nil || len(event) == 0 || bsondoc.Has(event, "ddl") && !bsondoc.Has(event, "op") {
			return nil, err
		}
		op, _ := bsondoc.Get(event, "op").(string)
		switch code := change.Code(op); code.Op() {
		case change.Upsert, change.Delete:
			key, err := r.key.document()
			if err != nil {
				return nil, err
			}
			return apply(r, code, key, event)
		case change.Truncate:
			r.truncates = true
			return nil, nil
		default:
			return nil, errors.New("invalid change event: its op must be c, r, u or d; " +
				"the converter must match the topic, and no transform may unwrap the event")
		}
	}
}

func applyDocumentEvent(_ *record, code change.Code, key, event bson.D) ([]write, error) {
	text, _ := bsondoc.Get(key, "id").(string)
	id, err := bsondoc.ParseValue(text)
	if err != nil {
		return nil, fmt.Errorf("invalid change event: the field id of its key must be a string of JSON: %w", err)
	}
	match := bsondoc.Of("_id", id)
	if code == change.Deleted {
		return []write{{operation: deleteOne, match: match}}, nil
	}
	after, afterErr := nested(event, "after")
	patch, patchErr := nested(event, "patch") // Debezium 1 has the oplog's entry
	if err := errors.Join(afterErr, patchErr); err != nil {
		return nil, err
	}
	if after == nil && bsondoc.Has(patch, "_id") {
		after = patch
	}
	patch = bsondoc.Remove(patch, "$v")
	switch {
	case after != nil:
		return []write{{operation: replaceOne, match: match, document: after, upsert: true}}, nil
	case len(patch) > 0 && isOperator(patch[0]):
		return []write{{operation: updateOne, match: match, document: patch}}, nil
	}
	return applyUpdate(match, event, "size")
}

// applyRowEvent makes the row's key the _id. A row without a key is found by its old values.
func applyRowEvent(r *record, code change.Code, key, event bson.D) ([]write, error) {
	w := write{operation: replaceOne, document: bson.D{}, upsert: true}
	switch {
	case len(key) > 0:
		w.match = bsondoc.Of("_id", key)
	case code == change.Created || code == change.Snapshotted:
		w.match = bsondoc.Of("_id", r.objectID())
		r.hasOwnID = true
	default:
		w.match, _ = bsondoc.Get(event, "before").(bson.D)
	}
	if code == change.Deleted {
		return []write{{operation: deleteOne, match: w.match}}, nil
	}
	after, _ := bsondoc.Get(event, "after").(bson.D)
	if len(after) == 0 {
		return nil, errors.New("invalid change event: its field after must be a row")
	}
	for _, column := range after {
		if !bsondoc.Has(key, column.Key) {
			w.document = append(w.document, column)
		}
	}
	err := keepUnchanged(&w, r, code)
	return []write{w}, err
}

// removeNulls applies change.data.capture.handler.remove.null.values.
func removeNulls(writes []write) (kept []write) {
	for _, w := range writes {
		if w.operation == replaceOne {
			w.document = withoutNulls(w.document)
		}
		if fields, ok := bsondoc.Get(w.document, "$set").(bson.D); ok && w.operation == updateOne {
			w.document = bsondoc.Set(w.document, "$set", withoutNulls(fields))
		}
		kept = append(kept, w)
	}
	return kept
}
