// Package source is the MongoDB source with the properties, records and offsets of MongoDB's own
// Kafka connector.
//
// Package reader reads the existing documents and the stream. This package names the topics, and
// turns each event, or its document, into JSON, BSON or a struct with a given or inferred schema.
//
// To run the main tests of this package:
//
//	./test ./connect/mongodb
//	./test full ./connect/mongodb
package source

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/x/bsonx/bsoncore"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/mongodb/internal/client"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

// Run runs a task until ctx ends. If the oplog no longer reaches back to the stored offset, it fails instead of
// silently skipping the lost changes.
func Run(ctx context.Context, env connect.Env, task connect.SourceTask) error {
	s, problems := parseSettings(env.Config)
	if err := connect.Errors(problems); err != nil {
		return err
	}
	p := &publisher{settings: s, task: task, partition: s.partition(), text: &connect.Schema{Type: connect.TypeString}}
	from, err := p.startPosition(ctx)
	if err != nil {
		return err
	}
	c, err := client.Open(ctx, env.Host, client.FromProperties(env.Config))
	if err != nil {
		return err
	}
	defer c.Close()
	connect.Connected(task)
	r := &reader.Reader{Options: s.readerOptions(), Env: env, Client: c, Handler: p}
	p.warn = r.Warn
	err = r.Run(ctx, from)
	if errors.Is(err, reader.ErrPositionLost) {
		return fmt.Errorf("%w; enlarge the oplog, and to start again as startup.mode specifies, %s",
			err, reader.ResetAdvice(env))
	}
	return err
}

// Validate checks the properties, the connection and the right to open the stream.
func Validate(ctx context.Context, env connect.Env) []connect.Problem {
	s, problems := parseSettings(env.Config)
	if len(problems) > 0 {
		return problems
	}
	ctx, cancel := context.WithTimeout(ctx, client.ValidateTimeout)
	defer cancel()
	connection := client.FromProperties(env.Config)
	warnings := connection.Warnings(client.URIProperty)
	c, err := client.Open(ctx, env.Host, connection)
	if err != nil {
		return append(client.Problem(client.URIProperty, err), warnings...)
	}
	defer c.Close()
	r := &reader.Reader{Options: s.readerOptions(), Env: env, Client: c}
	return append(client.Problem(client.URIProperty, r.Check(ctx)), warnings...)
}

// publisher is the reader.Handler that writes the records.
type publisher struct {
	*settings
	task      connect.SourceTask
	partition connect.SourcePartition
	warn      func(string)
	text      *connect.Schema

	heartbeatTime  time.Time
	heartbeatToken bson.Raw
}

// startPosition returns the stored position, or for a new connector the position that startup.mode selects.
func (p *publisher) startPosition(ctx context.Context) (reader.Position, error) {
	var stored offset
	found, err := p.task.Offset(ctx, p.partition, &stored)
	switch {
	case err != nil:
		return reader.Position{}, err
	case found:
		from, err := stored.position()
		// Abandon an interrupted initial copy if the configuration no longer asks for it. The copy of a renamed
		// collection continues.
		if from.Copy != nil && !from.Copy.Only && !p.copies() {
			from.Copy = nil
		}
		return from, err
	case p.copies():
		return reader.Position{Copy: &reader.Copy{}}, nil
	case p.cfg.String("startup.mode") == "timestamp":
		return reader.Position{Time: p.startTime}, nil
	}
	return reader.Position{}, nil
}

// position returns the offset for a position. A start time without a token yields no offset, because the format cannot
// hold it, and a restart finds the time in the configuration again.
func (p *publisher) position(at reader.Position) connect.Position {
	if at.Token == nil {
		return connect.Position{}
	}
	return connect.Position{Partition: p.partition, Offset: position(at)}
}

// Document publishes a copied document, which settings.query has already wrapped in an insert event.
func (p *publisher) Document(ctx context.Context, _ reader.Namespace, doc bson.Raw, at reader.Position) error {
	// Move ns to the end, where the Java connector has it, so that both produce the same JSON.
	elements, err := doc.Elements()
	if err != nil {
		return err
	}
	var others, namespace []byte
	for _, element := range elements {
		if element.Key() == "ns" {
			namespace = element
		} else {
			others = append(others, element...)
		}
	}
	return p.Change(ctx, reader.NewEvent(bsoncore.BuildDocument(nil, others, namespace)), at, at)
}

func (p *publisher) Change(ctx context.Context, e *reader.Event, _, at reader.Position) error {
	if e.Namespace.Database == "" {
		if e.Operation == "invalidate" {
			return nil
		}
		return errors.New("an event has no ns.db, which names its topic; the pipeline must keep that field")
	}
	collection := e.Namespace
	// A command such as $out fills a temporary collection with a random name, which should get no topic. Only the final
	// rename is published, in the topic of its target.
	if collection.Temporary() && p.hidesTemporary() {
		if e.Operation != "rename" {
			return nil
		}
		collection = e.Target()
	}
	value := e.Raw
	if p.cfg.Bool(documentsOnly) {
		value = e.Document("fullDocument")
		// Of the events without a document, only a delete can become a tombstone. An update has a null fullDocument if
		// the document was deleted before the lookup, and its delete event follows. The operation is empty if the
		// pipeline has removed it.
		deleted := e.Lookup("fullDocument").IsZero() && (e.Operation == "delete" || e.Operation == "")
		if value == nil && (!deleted || !p.mirrors()) {
			return nil
		}
	}
	key := p.keyDocument(e)
	r := connect.SourceRecord{Record: connect.Record{Topic: p.topics.topic(collection)}, Position: p.position(at)}
	var err error
	r.KeySchema, r.Key, err = p.key.convert(key)
	if err == nil && value != nil {
		r.ValueSchema, r.Value, err = p.value.convert(value)
	}
	if err != nil {
		return p.reject(ctx, e, key, value, at, err)
	}
	return p.task.Emit(ctx, &r)
}

// keyDocument returns the document from which the record's key is made: the whole event if a schema selects the fields,
// or else the document's key or the resume token.
func (p *publisher) keyDocument(e *reader.Event) bson.Raw {
	if p.key.format == "schema" {
		return e.Raw
	}
	if key := e.Document("documentKey"); key != nil && p.cfg.Bool("change.stream.document.key.as.key") {
		// A copied document has only its _id as the key, and its later records must have the same key.
		if id := key.Lookup("_id"); p.omitsShardKey && !id.IsZero() {
			value := bsoncore.Value{Type: bsoncore.Type(id.Type), Data: id.Value}
			return bsoncore.BuildDocument(nil, bsoncore.AppendValueElement(nil, "_id", value))
		}
		return key
	}
	return bsoncore.BuildDocument(nil, bsoncore.AppendDocumentElement(nil, "_id", e.Document("_id")))
}

// reject handles an event that does not fit a schema.
func (p *publisher) reject(
	ctx context.Context, e *reader.Event, key, value bson.Raw, at reader.Position, cause error,
) error {
	asJSON := func(doc bson.Raw) string {
		if doc == nil {
			return "{}"
		}
		return bsondoc.Format{}.Document(doc)
	}
	where := fmt.Sprintf("document %.200s of %s", asJSON(e.Document("documentKey")), e.Namespace)
	// mongo.errors.tolerance overrides the worker's errors.tolerance.
	own := p.cfg.String("mongo.errors.tolerance")
	tolerant := strings.EqualFold(cmp.Or(own, strings.TrimSpace(p.cfg.Original()["errors.tolerance"])), "all")
	deadLetters := p.cfg.String("mongo.errors.deadletterqueue.topic.name")
	switch {
	case tolerant && deadLetters != "":
		r := connect.Record{
			Topic:       deadLetters,
			KeySchema:   p.text,
			Key:         asJSON(key),
			ValueSchema: p.text,
			Value:       asJSON(value),
		}
		return p.task.Emit(ctx, &connect.SourceRecord{Record: r, Position: p.position(at)})
	case own == "":
		return p.task.Reject(where, cause)
	case tolerant:
		p.warn(fmt.Sprintf("skipping events of %s: %v; to keep them, set mongo.errors.deadletterqueue.topic.name",
			e.Namespace, cause))
		return nil
	}
	return fmt.Errorf("%s: %w", where, cause)
}

// Advance stores the position. It also writes a heartbeat, if one is due and the position has moved.
func (p *publisher) Advance(ctx context.Context, at reader.Position) error {
	if at.Token == nil {
		return nil
	}
	p.task.Advance(p.position(at))
	interval := p.cfg.Millis("heartbeat.interval.ms")
	if interval == 0 || time.Since(p.heartbeatTime) < interval || bytes.Equal(at.Token, p.heartbeatToken) {
		return nil
	}
	p.heartbeatTime = time.Now()
	p.heartbeatToken = at.Token
	r := connect.Record{
		Topic:       p.cfg.String("heartbeat.topic.name"),
		KeySchema:   p.text,
		Key:         bsondoc.Format{}.Document(at.Token),
		ValueSchema: optional(connect.TypeBytes),
	}
	return p.task.Emit(ctx, &connect.SourceRecord{Record: r, Position: p.position(at)})
}
