package sink

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"ottla.dev/ottla/connect/internal/bsondoc"
)

// The limits of the server. A document beyond them would fail its whole bulk write.
const (
	maxDocumentBytes = 16 << 20
	maxDepth         = 180
)

type operation int

const (
	insertOne operation = iota
	replaceOne
	updateOne
	deleteOne
)

// write is one operation on a collection.
type write struct {
	operation operation
	match     bson.D // the paths and values of the document to find
	document  bson.D // the new document, or the operators of an update
	upsert    bool
	kept      []string // the fields whose stored values a replacement keeps; see keepingPipeline
}

// strategy returns the writes of a record.
type strategy func(r *record) ([]write, error)

// model checks and encodes a write.
func (w write) model() (mongo.WriteModel, error) {
	filter, filterErr := w.filter()
	document, documentErr := encode(w.document)
	if err := errors.Join(filterErr, documentErr); err != nil {
		return nil, err
	}
	switch w.operation {
	case insertOne:
		return mongo.NewInsertOneModel().SetDocument(document), nil
	case replaceOne:
		if slices.ContainsFunc(w.document, isOperator) {
			return nil, errors.New("the name of a top-level field starts with $; rename it")
		}
		if w.kept != nil {
			pipeline := keepingPipeline(document, w.kept)
			return mongo.NewUpdateOneModel().SetFilter(filter).SetUpdate(pipeline).SetUpsert(w.upsert), nil
		}
		return mongo.NewReplaceOneModel().SetFilter(filter).SetReplacement(document).SetUpsert(w.upsert), nil
	case updateOne:
		return mongo.NewUpdateOneModel().SetFilter(filter).SetUpdate(document).SetUpsert(w.upsert), nil
	}
	return mongo.NewDeleteOneModel().SetFilter(filter), nil
}

func isOperator(field bson.E) bool { return strings.HasPrefix(field.Key, "$") }

// filter compares with $eq, so that a value such as {"$ne": null} in a record cannot select other documents.
func (w write) filter() (bson.Raw, error) {
	if w.operation != insertOne && (len(w.match) == 0 || slices.ContainsFunc(w.match, isOperator)) {
		return nil, errors.New("the fields that identify the document are missing, or have names that start with $")
	}
	filter := bson.D{}
	for _, field := range w.match {
		// The server fails on some of these even within $eq. A DBRef is data.
		if value, _ := field.Value.(bson.D); slices.ContainsFunc(value, isOperator) && !bsondoc.Has(value, "$ref") {
			return nil, fmt.Errorf("the value of %s, which identifies the document, has a name that starts with $",
				field.Key)
		}
		filter = append(filter, bson.E{Key: field.Key, Value: bsondoc.Of("$eq", field.Value)})
	}
	return encode(filter)
}

func encode(doc bson.D) (bson.Raw, error) {
	if doc == nil {
		return nil, nil
	}
	if depth(doc) > maxDepth {
		return nil, fmt.Errorf("the document has more than %d levels of nesting", maxDepth)
	}
	raw, err := bson.Marshal(doc)
	if len(raw) > maxDocumentBytes {
		return nil, fmt.Errorf("the document has %d bytes, and MongoDB stores at most %d", len(raw), maxDocumentBytes)
	}
	return raw, err
}

func depth(value any) (levels int) {
	switch v := value.(type) {
	case bson.D:
		for _, field := range v {
			levels = max(levels, depth(field.Value))
		}
	case bson.A:
		for _, element := range v {
			levels = max(levels, depth(element))
		}
	default:
		return 0
	}
	return levels + 1
}

// flatten replaces nested documents with dotted paths.
func flatten(prefix string, doc bson.D) (flat bson.D) {
	for _, field := range doc {
		if nested, ok := field.Value.(bson.D); ok && len(nested) > 0 {
			flat = append(flat, flatten(prefix+field.Key+".", nested)...)
		} else {
			flat = append(flat, bson.E{Key: prefix + field.Key, Value: field.Value})
		}
	}
	return flat
}

// valueModel is a write model for records with a value.
type valueModel struct {
	operation operation
	// businessKey is set if the fields within _id identify the document, and _id is not stored.
	businessKey bool
	timestamps  bool
}

// newStrategy returns the strategy of a write model class. idClass is the simple name of the ID strategy.
func newStrategy(class, idClass string, id idStrategy) (strategy, error) {
	models := map[string]valueModel{
		"DefaultWriteModelStrategy":             {operation: replaceOne},
		"ReplaceOneDefaultStrategy":             {operation: replaceOne},
		"InsertOneDefaultStrategy":              {operation: insertOne},
		"UpdateOneDefaultStrategy":              {operation: updateOne},
		"UpdateOneTimestampsStrategy":           {operation: updateOne, timestamps: true},
		"ReplaceOneBusinessKeyStrategy":         {operation: replaceOne, businessKey: true},
		"UpdateOneBusinessKeyTimestampStrategy": {operation: updateOne, businessKey: true, timestamps: true},
		"DeleteOneBusinessKeyStrategy":          {operation: deleteOne, businessKey: true},
	}
	name := simpleName(class, modelPackage)
	if model, ok := models[name]; ok {
		return func(r *record) ([]write, error) { return model.writes(r, strings.HasPrefix(idClass, "Partial")) }, nil
	}
	switch {
	case name == "DeleteOneDefaultStrategy":
		return deleteByKey, nil
	case name != "DeleteOneTombstoneBusinessKeyStrategy":
		return nil, unknownClass(class)
	case idClass != "PartialKeyStrategy":
		return nil, errors.New(name + " needs document.id.strategy=" + idPackage + "PartialKeyStrategy")
	}
	return func(r *record) ([]write, error) {
		key, err := id(r)
		fields, _ := key.(bson.D)
		return []write{{operation: deleteOne, match: flatten("", fields)}}, err
	}, nil
}

func (m valueModel) writes(r *record, partialID bool) ([]write, error) {
	doc, err := r.value.document()
	switch {
	case err != nil:
		return nil, err
	case m.operation == insertOne && r.value.data != nil:
		return []write{{operation: insertOne, document: doc}}, nil
	case !bsondoc.Has(doc, "_id"):
		return nil, errors.New("the value has no _id; a projector must keep it, or precede DocumentIdAdder")
	}
	id := bsondoc.Get(doc, "_id")
	w := write{operation: m.operation, match: bsondoc.Of("_id", id), document: doc, upsert: true}
	if m.businessKey {
		var ok bool
		if w.match, ok = id.(bson.D); !ok {
			return nil, errors.New("the _id must be a document with the fields of the business key; " +
				"use a partial ID strategy with document.id.strategy.overwrite.existing=true")
		}
		if partialID {
			w.match = flatten("", w.match)
		}
	}
	if m.businessKey || m.operation == updateOne {
		w.document = bsondoc.Remove(doc, "_id")
	}
	// The row may be an unwrapped change event. With an ID of its own, each record is stored as the event that it is.
	var writes []write
	if unchanged := unchangedFields(r.placeholder, w.document); unchanged != nil && !r.hasOwnID {
		switch m.operation {
		case replaceOne:
			w.kept = unchanged
		case updateOne:
			writes = append(writes, write{operation: replaceOne, match: w.match, kept: unchanged, upsert: true})
			isUnchanged := func(field bson.E) bool { return slices.Contains(unchanged, field.Key) }
			w.document = slices.DeleteFunc(slices.Clone(w.document), isUnchanged)
		default:
		}
	}
	switch {
	case m.timestamps:
		now := bson.NewDateTimeFromTime(time.Now())
		w.document = bson.D{
			{Key: "$set", Value: bsondoc.Set(w.document, "_modifiedTS", now)},
			{Key: "$setOnInsert", Value: bsondoc.Of("_insertedTS", now)},
		}
	case m.operation == updateOne:
		w.document = bsondoc.Of("$set", w.document)
	}
	return append(writes, w), nil
}

// deleteByKey deletes the document that the key describes, or whose _id is the key.
func deleteByKey(r *record) ([]write, error) {
	key, err := r.key.document()
	if len(key) > 0 && !bsondoc.Has(key, "_id") {
		key = bsondoc.Of("_id", key)
	}
	return []write{{operation: deleteOne, match: key}}, err
}
