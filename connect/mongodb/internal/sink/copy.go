package sink

import (
	"errors"
	"reflect"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/data/change"
)

// A connector whose tombstones delete documents keeps a copy, and not a log of its records. This file makes that copy
// right without a handler: it applies the change events of any source, and finds the document of each tombstone.

const changeProperty = "ottla.change.event.handling.mode"

// The values of changeProperty.
const (
	changeAuto  = "auto"
	changeApply = "apply"
	changeStore = "store"
)

// earlierChangeMode keeps the documents of an existing connector that has stored change events as they are.
func earlierChangeMode() connect.EarlierDefault {
	return connect.EarlierDefault{
		Version:  1,
		Property: changeProperty,
		Value:    changeStore,
		Applies: func(cfg connect.Config) bool {
			for name, value := range cfg.Original() {
				if strings.HasSuffix(name, deleteProperty) && strings.EqualFold(strings.TrimSpace(value), "true") {
					return cfg.String(handlerProperty) == ""
				}
			}
			return false
		},
		Risk: "change events are stored instead of applied, and a tombstone can miss a document that has its own _id",
	}
}

// appliesEvents reports whether a topic without a handler recognizes change events. By default it does not if that
// would bypass a post processor, which may be meant to hide a field.
func (t *topic) appliesEvents() bool {
	if mode := t.cfg.String(changeProperty); mode != changeAuto {
		return mode == changeApply
	}
	return t.deletesByID && len(t.processors) == 1 &&
		t.cfg.String("writemodel.strategy") == modelPackage+"DefaultWriteModelStrategy"
}

func scan(value any) change.Fields[any] {
	return change.Scan(cdc.Values{}, cdc.Values{}.Items(value))
}

// fields returns what the members of a record's value show about a change.
func (r *record) fields() change.Fields[any] {
	switch r.Value.(type) {
	case string, []byte:
		doc, _ := r.value.document() // the error is reported when the document is written
		if !bsondoc.Has(doc, "op") {
			return change.Fields[any]{}
		}
		return scan(fromBSON(doc, true))
	}
	return scan(r.Value)
}

// recognize returns the handler for a record that is a change event, or nil.
func (t *topic) recognize(r *record) strategy {
	if !t.recognizes && t.onNull == nil || r.Value == nil {
		return nil
	}
	switch fields := r.fields(); {
	case !fields.IsEnvelope():
	// The worker also passes a truncate event around a transform that unwraps the others, and then removes its source.
	// Only an event that still has its source can be one of the stored events.
	case fields.Code == change.Truncated:
		if doc, _ := r.value.document(); !t.storesEvents || !bsondoc.Has(doc, "source") {
			return debeziumHandler(applyRowEvent)
		}
	case !t.recognizes:
	default:
		event, _ := change.ReadEnvelope(cdc.Values{}, &fields) // the handler reports an invalid event
		if t.hasDocuments = event.Source.HasDocuments() || fields.After.Kind == change.Text; t.hasDocuments {
			return debeziumHandler(applyDocumentEvent)
		}
		return debeziumHandler(applyRowEvent)
	}
	if doc, _ := r.value.document(); t.recognizes && isStreamEvent(doc) {
		return applyChangeStream
	}
	return nil
}

// isStreamEvent reports whether a document is an event of a change stream.
func isStreamEvent(doc bson.D) bool {
	_, hasOperation := bsondoc.Get(doc, "operationType").(string)
	namespace, _ := bsondoc.Get(doc, "ns").(bson.D)
	return hasOperation && (bsondoc.Has(doc, "documentKey") || bsondoc.Has(namespace, "db"))
}

// namedID returns the ID that a key names. A value that has its own _id is stored under that, whatever the ID strategy
// makes of the key. The MongoDB source has the key {"_id": 1} for the document 1, and change capture has {"id": "1"}.
func (t *topic) namedID(r *record) (id any, found bool) {
	key, _ := r.key.document() // the ID strategy reports the error
	switch {
	case t.overwritesID && !t.recognizes:
		return nil, false
	case bsondoc.Has(key, "_id"):
		return bsondoc.Get(key, "_id"), true
	case len(key) != 1 || key[0].Key != "id" || t.storesEvents:
		return nil, false
	}
	text, isText := key[0].Value.(string)
	isCaptured := r.KeySchema != nil && strings.HasSuffix(r.KeySchema.Name, ".Key")
	if isText && (t.hasDocuments || isCaptured) {
		if id, err := bsondoc.ParseValue(text); err == nil {
			return id, true
		}
	}
	return key[0].Value, true
}

// deleteByID deletes the document with the _id that a strategy makes of the key, and the one that the key names.
func (t *topic) deleteByID(r *record) ([]write, error) {
	id, err := t.id(r)
	writes := []write{{operation: deleteOne, match: bsondoc.Of("_id", id)}}
	if named, found := t.namedID(r); found && !sameID(named, id) {
		writes = append(writes, write{operation: deleteOne, match: bsondoc.Of("_id", named)})
	}
	return writes, err
}

// checkDeletable returns an error if the tombstone of a record's key would not find its document.
func (t *topic) checkDeletable(r *record) error {
	if !t.deletesByID || t.storesEvents || !r.broughtID || r.Key == nil {
		return nil
	}
	own := bsondoc.Get(r.value.doc, "_id")
	if named, found := t.namedID(r); found && sameID(named, own) {
		return nil
	}
	deletes, err := t.deleteByID(r)
	if err != nil { // so the tombstone is an error too
		return nil
	}
	if slices.ContainsFunc(deletes, func(w write) bool { return sameID(w.match[0].Value, own) }) {
		return nil
	}
	return errors.New("the value's _id is not in the key, so a tombstone would not delete the document; " +
		"to take the ID from the key, set document.id.strategy.overwrite.existing=true")
}

// sameID compares IDs as the server does, for which the size of an integer does not matter.
func sameID(a, b any) bool {
	if reflect.DeepEqual(a, b) {
		return true
	}
	first, firstErr := bson.Marshal(bsondoc.Of("", a))
	second, secondErr := bson.Marshal(bsondoc.Of("", b))
	var relaxed bsondoc.Format
	return firstErr == nil && secondErr == nil && relaxed.Document(first) == relaxed.Document(second)
}
