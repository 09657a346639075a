package capture

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/internal/cache"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

// This file turns the documents and change events from package reader into Debezium's records. An insert into
// shop.orders becomes a record in PREFIX.shop.orders, with the _id as its key, and an envelope with op "c" and the
// document in "after" as its value. Documents are strings of Extended JSON, so the schema stays the same whatever
// fields they have. Each record's offset has the stream's position, and all other state that a restart needs.

const connectorName = "mongodb"

// emitter is the reader.Handler that writes Debezium's records.
type emitter struct {
	settings  *settings
	task      connect.SourceTask
	out       *cdc.Emitter
	partition connect.SourcePartition
	reader    *reader.Reader

	snapshots snapshots
	known     knownCollections
	// lostPosition is set if the oplog no longer had the stored position, and the task has started again from the
	// present.
	lostPosition bool
	// leftToRepair has the collections that this run's snapshot omits, because a repair will read them (repair.go).
	leftToRepair map[reader.Namespace]bool

	documents, updatedFields            bsondoc.Format
	source, description, truncatedArray *connect.Schema
	collections                         cache.Cache[reader.Namespace, *collection]
}

// collection holds the topic, schemas and field rules of one collection.
type collection struct {
	reader.Namespace
	captured      bool
	signals       bool // it is in signal.data.collection
	topic         string
	key, envelope *connect.Schema
	rules         fieldRules
}

// change is the content of an envelope.
type change struct {
	op            cdc.Op
	id            bson.RawValue // zero in a truncate event
	before, after bson.Raw
	description   bson.Raw
	source        *connect.Struct
}

func jsonField(name string) connect.Field {
	return connect.Field{Name: name, Schema: cdc.Semantic(connect.TypeString, "data.Json").AsOptional()}
}

func arrayField(name string, element *connect.Schema) connect.Field {
	return connect.Field{Name: name, Schema: &connect.Schema{Type: connect.TypeArray, Optional: true, Value: element}}
}

func newEmitter(s *settings, env connect.Env, task connect.SourceTask) *emitter {
	const prefix = "io.debezium.connector.mongodb.changestream."
	e := &emitter{
		settings:     s,
		task:         task,
		out:          cdc.NewEmitter(s.Settings, connectorName, env, task),
		partition:    s.partition(),
		leftToRepair: map[reader.Namespace]bool{},
	}
	e.out.WithoutTruncate = reader.DropProperty + "=" + reader.DropWarn
	e.documents, e.updatedFields = s.formats()
	e.source = cdc.SourceSchema("io.debezium.connector.mongo.Source",
		cdc.Required("collection", connect.TypeString),
		cdc.Required("ord", connect.TypeInt32),
		cdc.Optional("lsid", connect.TypeString),
		cdc.Optional("txnNumber", connect.TypeInt64),
		cdc.Optional("wallTime", connect.TypeInt64))
	e.truncatedArray = cdc.Struct(prefix+"truncatedarray",
		cdc.Required("field", connect.TypeString),
		cdc.Required("size", connect.TypeInt32))
	e.description = cdc.Struct(prefix+"updatedescription",
		arrayField("removedFields", &connect.Schema{Type: connect.TypeString}),
		jsonField("updatedFields"),
		arrayField("truncatedArrays", e.truncatedArray)).AsOptional()
	return e
}

// collection returns the cached description of a collection, and builds it if needed.
func (e *emitter) collection(name reader.Namespace) *collection {
	const approximateBytes = 2048
	if c, ok := e.collections.Entries[name]; ok {
		return c
	}
	s := e.settings
	c := &collection{
		Namespace: name,
		captured:  s.scope.Contains(name) && s.captures(name),
		signals:   s.isSignal(name),
		topic:     s.Topic(name.Database, name.Collection),
	}
	c.key = &connect.Schema{
		Type:   connect.TypeStruct,
		Name:   s.SchemaName(c.topic + ".Key"),
		Fields: []connect.Field{cdc.Required("id", connect.TypeString)},
	}
	c.envelope = &connect.Schema{
		Type: connect.TypeStruct,
		Name: s.SchemaName(c.topic + ".Envelope"),
		Fields: []connect.Field{
			jsonField("before"),
			jsonField("after"),
			{Name: "updateDescription", Schema: e.description},
			{Name: "source", Schema: e.source},
			cdc.Optional("op", connect.TypeString),
			cdc.Optional("ts_ms", connect.TypeInt64),
			{Name: "transaction", Schema: cdc.TransactionBlock()},
		},
	}
	for _, rule := range s.fields {
		if rule.collections.MatchString(name.String()) {
			c.rules = append(c.rules, rule)
		}
	}
	e.collections.Put(name, c, approximateBytes)
	return c
}

// position returns the offset for a position of the reader.
func (e *emitter) position(at reader.Position) connect.Position {
	p := position{
		Position:    at,
		selection:   e.settings.selection,
		warnings:    e.out.Warnings.Stored(),
		repairs:     e.out.Repairs.Stored(),
		requests:    e.snapshots.requests,
		collections: e.known.stored(),
	}
	// While a snapshot reads only newly added collections, a restart must know which collections it omits.
	if complete := e.settings.complete; complete != nil && at.Copy != nil && !at.Copy.Only {
		p.complete = complete.selection
	}
	return connect.Position{Partition: e.partition, Offset: p}
}

// BeginCopy implements reader.CopyHook.
func (e *emitter) BeginCopy(ctx context.Context, collections []reader.Collection) {
	var ids []cdc.TableID
	for _, c := range collections {
		if e.query(c.Namespace, false) != nil {
			ids = append(ids, c.Namespace.Table())
		}
	}
	e.out.Repairs.BeginSnapshot(ctx, ids, nil)
}

// EndCopy implements reader.CopyHook.
func (e *emitter) EndCopy(ctx context.Context) error { return e.out.Repairs.EndSnapshot(ctx) }

func (e *emitter) Document(ctx context.Context, name reader.Namespace, doc bson.Raw, at reader.Position) error {
	mark := cdc.SnapshotTrue
	if at.Copy == nil {
		mark = cdc.SnapshotLast
	}
	source := e.sourceBlock(name, time.Now(), mark)
	return e.emit(ctx, e.collection(name), change{op: cdc.Read, id: doc.Lookup("_id"), after: doc, source: source}, at)
}

func (e *emitter) Change(ctx context.Context, event *reader.Event, before, after reader.Position) error {
	var op cdc.Op
	switch event.Operation {
	case "insert":
		op = cdc.Create
	case "update", "replace":
		op = cdc.Update
	case "delete":
		op = cdc.Delete
	case "":
		return errors.New("a change event has no operationType; cursor.pipeline must keep it")
	default:
		// The reader has already applied the drop handling mode to the collection's documents.
		if event.Operation == "drop" || event.Operation == "rename" {
			e.known.remove(event.Namespace)
		}
		e.snapshots.correct(event, bson.RawValue{})
		return nil
	}
	id := event.Lookup("documentKey", "_id")
	if id.IsZero() || event.Namespace.Collection == "" {
		return errors.New("a change event lacks ns or documentKey; cursor.pipeline must keep them")
	}
	// An incremental snapshot needs every change, including the operations that skipped.operations omits.
	e.snapshots.correct(event, id)
	c := e.collection(event.Namespace)
	if c.signals && op == cdc.Create {
		if err := e.signal(ctx, event); err != nil {
			return err
		}
	}
	if !c.captured || e.settings.Skips(op) {
		return nil
	}
	content := change{
		op:          op,
		id:          id,
		before:      event.Document("fullDocumentBeforeChange"),
		after:       event.Document("fullDocument"),
		description: event.Document("updateDescription"),
		source:      e.eventSource(c.Namespace, event),
	}
	if op != cdc.Delete || !e.settings.cfg.Bool("tombstones.on.delete") {
		return e.emit(ctx, c, content, after)
	}

	// A delete is followed by a tombstone. The delete has the position before the event, so a task that stops between
	// the two records writes both again, instead of losing the tombstone.
	if err := e.emit(ctx, c, content, before); err != nil {
		return err
	}
	return e.out.EmitRow(ctx, c.Table(), e.keyed(c, id), func() connect.Position { return e.position(after) })
}

func (e *emitter) Truncate(ctx context.Context, name reader.Namespace, event *reader.Event, at reader.Position) error {
	return e.emit(ctx, e.collection(name), change{op: cdc.Truncate, source: e.eventSource(name, event)}, at)
}

func (e *emitter) Advance(ctx context.Context, at reader.Position) error {
	e.task.Advance(e.position(at))
	_, err := e.out.Heartbeat(ctx, e.position(at))
	return err
}

// keyed returns a record with the key for an _id and no value. A zero id, as in a truncate event, yields no key.
func (e *emitter) keyed(c *collection, id bson.RawValue) connect.Record {
	r := connect.Record{Topic: c.topic, Headers: e.out.Headers()}
	if !id.IsZero() {
		format := bsondoc.Format{Mode: bsondoc.Relaxed, Compact: true, SignedExponent: true}
		r.KeySchema = c.key
		r.Key = &connect.Struct{Schema: c.key, Values: []any{format.Value(id)}}
	}
	return r
}

func (e *emitter) emit(ctx context.Context, c *collection, content change, at reader.Position) error {
	// Only time series collections are skipped, and they have no change events. A record for the name therefore means
	// that the collection was dropped, or replaced by an ordinary collection.
	if e.out.Repairs.Skipped(c.Table()) {
		e.out.Repairs.Unskip(c.Table())
	}
	r := e.keyed(c, content.id)
	before, beforeErr := e.image(c, content.before)
	after, afterErr := e.image(c, content.after)
	description, descriptionErr := e.updateDescription(c, content.description)
	if err := errors.Join(beforeErr, afterErr, descriptionErr); err != nil {
		return e.reject(c, content.id, err)
	}
	r.ValueSchema = c.envelope
	r.Value = &connect.Struct{
		Schema: c.envelope,
		Values: []any{
			before, after, description, content.source, string(rune(content.op)), time.Now().UnixMilli(), nil,
		},
	}
	if content.op == cdc.Truncate {
		return e.out.EmitTruncate(ctx, c.Table(), r, func() connect.Position { return e.position(at) })
	}
	e.known.add(c.Namespace)
	return e.out.EmitRow(ctx, c.Table(), r, func() connect.Position { return e.position(at) })
}

// reject handles a document that the field rules cannot be applied to. If errors.tolerance is not set and repairs are
// automatic, it suspends only the document's collection. Otherwise the worker skips the document or fails the task.
func (e *emitter) reject(c *collection, id bson.RawValue, cause error) error {
	e.out.Repairs.SkipRow()
	if _, decided := e.settings.cfg.Original()[toleranceProperty]; !decided && e.out.Repairs.Automatic() {
		return e.out.Repairs.Suspend(c.Table(), cause)
	}
	return e.task.Reject(fmt.Sprintf("document %.200s of %s", bsondoc.Format{}.Value(id), c.Namespace), cause)
}

// image returns the JSON of a document, or nil.
func (e *emitter) image(c *collection, doc bson.Raw) (any, error) {
	if doc == nil {
		return nil, nil
	}
	doc, err := c.rules.document(doc)
	if err != nil {
		return nil, err
	}
	return e.documents.Document(doc), nil
}

// updateDescription converts the list of an update's changed fields. The field rules apply here too, or an excluded
// field would appear whenever it is updated.
func (e *emitter) updateDescription(c *collection, raw bson.Raw) (any, error) {
	if raw == nil {
		return nil, nil
	}
	var parsed struct {
		Updated   bson.Raw `bson:"updatedFields"`
		Removed   []string `bson:"removedFields"`
		Truncated []struct {
			Field string `bson:"field"`
			Size  int32  `bson:"newSize"`
		} `bson:"truncatedArrays"`
	}
	if err := bson.Unmarshal(raw, &parsed); err != nil {
		return nil, fmt.Errorf("invalid updateDescription: %w", err)
	}
	description := connect.NewStruct(e.description)
	add := func(field string, element any) { // an empty list stays null
		list, _ := description.Get(field).([]any)
		description.Set(field, append(list, element))
	}
	for _, removed := range parsed.Removed {
		if path := c.rules.path(removed); path != "" {
			add("removedFields", path)
		}
	}
	for _, array := range parsed.Truncated {
		if path := c.rules.path(array.Field); path != "" {
			add("truncatedArrays", &connect.Struct{Schema: e.truncatedArray, Values: []any{path, array.Size}})
		}
	}
	if parsed.Updated != nil {
		updated, err := c.rules.updatedFields(parsed.Updated)
		if err != nil {
			return nil, err
		}
		description.Set("updatedFields", e.updatedFields.Document(updated))
	}
	return description, nil
}

func (e *emitter) sourceBlock(name reader.Namespace, at time.Time, snapshot string) *connect.Struct {
	return &connect.Struct{Schema: e.source, Values: []any{
		cdc.Version, connectorName, e.settings.Prefix, at.UnixMilli(), snapshot, name.Database, nil,
		at.UnixMicro(), at.UnixNano(), name.Collection, int32(noTime), nil, nil, nil,
	}}
}

func (e *emitter) eventSource(name reader.Namespace, event *reader.Event) *connect.Struct {
	seconds, order, _ := event.Lookup("clusterTime").TimestampOK()
	at := time.Unix(int64(seconds), 0)
	// The cluster time has whole seconds. Prefer wallTime, which has milliseconds, if the server sends it.
	wallTime, hasWallTime := event.Lookup("wallTime").DateTimeOK()
	if hasWallTime {
		at = time.UnixMilli(wallTime)
	}
	source := e.sourceBlock(name, at, cdc.SnapshotFalse).Set("ord", int32(order))
	if hasWallTime {
		source.Set("wallTime", wallTime)
	}
	session := event.Document("lsid")
	if number, ok := event.Lookup("txnNumber").AsInt64OK(); ok && session != nil {
		source.Set("lsid", bsondoc.Format{Mode: bsondoc.Strict, Compact: true}.Document(session))
		source.Set("txnNumber", number)
	}
	return source
}
