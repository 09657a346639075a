// Package reader reads the documents of a MongoDB deployment and then its change stream, for both
// source connectors. A Handler turns what it reads into records.
//
// A snapshot first takes a resume token, then reads each collection in the order of _id with the read concern majority,
// and then starts the stream at that token. The stream repeats the changes made meanwhile, so the last record of each
// key is right. An interrupted snapshot keeps its token. Say document 1 is emitted, the task stops, and the document is
// deleted: a stream from a new token would miss that delete.
//
// A stream has no events for the documents that a drop removes or that a rename moves. The reader copies a collection
// that is renamed to a captured name, and applies DropProperty to a collection that disappears. That also covers $out
// and other commands that rename a temporary collection.
//
// To run the main tests of this package:
//
//	./test ./connect/mongodb
package reader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mongodb/internal/client"
	"ottla.dev/ottla/internal/text/warnlist"
)

// DropProperty decides what happens when the documents of a captured collection disappear without
// delete events.
const DropProperty = "ottla.collection.drop.handling.mode"

// The values of DropProperty.
const (
	DropFail     = "fail"
	DropWarn     = "warn"
	DropTruncate = "truncate"
	// DropDelete removes the documents that the topic has, by their keys. It is not a value of Options.OnDrop.
	DropDelete = "delete"
)

// EarlierDrops keeps an existing connector from deleting documents at a drop or a truncation.
func EarlierDrops(applies func(connect.Config) bool) connect.EarlierDefault {
	return connect.EarlierDefault{
		Version:  1,
		Property: DropProperty,
		Value:    DropFail,
		Applies:  applies,
		Risk:     "the task fails when its collection or table is dropped or truncated",
	}
}

const (
	// DefaultBatchSize is the maximum number of documents or events in a response. The server also limits it to 16 MiB.
	DefaultBatchSize = 2000
)

// ErrPositionLost is returned if the oplog no longer has the changes after the position.
var ErrPositionLost = errors.New("the oplog no longer contains the connector's position, so changes were missed")

// ErrCannotTruncate is wrapped by the error of a Handler that cannot remove the documents of a collection.
var ErrCannotTruncate = errors.New("no tombstones can be written for them")

// Options select the collections that a reader reads, and how it reads them.
type Options struct {
	Scope Namespace
	// Captures selects the collections within Scope.
	Captures func(Namespace) bool

	// Pipeline is applied to the stream.
	Pipeline []bson.D
	// Stream has the options of the stream, apart from its start.
	Stream *options.ChangeStreamOptionsBuilder
	// OnDrop is a value of DropProperty, or empty if a drop needs no handling.
	OnDrop string
	// CopyRenamed enables the copy of a collection that is renamed to a captured name.
	CopyRenamed bool

	// Query returns how to copy a collection, or nil to leave it out. renamed is false in a snapshot.
	Query        func(collection Namespace, renamed bool) *Query
	AllowDiskUse bool
	// SnapshotOnly ends Run after the snapshot.
	SnapshotOnly bool
}

// Query is the aggregation that copies a collection.
type Query struct {
	Stages []bson.D
	// IDPath leads to the stored document's _id in a result. If it is nil, because the stages can
	// change the IDs or their order, an interrupted copy starts the collection again.
	IDPath []string
}

// Handler turns the documents and events of a reader into records. Documents are valid only during a call.
type Handler interface {
	// Document receives a result of a Query. For the last document of a copy, at.Copy is nil.
	Document(ctx context.Context, collection Namespace, doc bson.Raw, at Position) error
	// Change receives every event, with the positions before and after it. If an event yields several records, only the
	// last may have the position after, so that a restart between them repeats the event.
	Change(ctx context.Context, e *Event, before, after Position) error
	// Truncate reports that a collection has lost all its documents. It is called only for DropTruncate.
	Truncate(ctx context.Context, collection Namespace, e *Event, at Position) error
	// Advance receives the position after each response of the server, with or without events.
	Advance(ctx context.Context, at Position) error
}

// BatchHook runs other work, such as incremental snapshots, between the responses of the stream.
type BatchHook interface {
	// Between is called after each response, before Handler.Advance. The Handler has received the events that
	// precede the time reached.
	Between(ctx context.Context, at Position, reached bson.Timestamp) error
	// Describe returns a suffix for the activity in the task's status.
	Describe() string
}

// Reader reads for one task. It belongs to one goroutine.
type Reader struct {
	Options
	Env     connect.Env
	Client  *client.Client
	Handler Handler
	// Lasting has the warnings that the handler stores in its offsets, so that they survive a restart. It may be nil.
	Lasting *cdc.Warnings
	// Found, if set, is called at the start with the captured collections that exist.
	Found func([]Collection) error
	// BatchHook may be nil.
	BatchHook BatchHook
	// Skipped, if set, is called for an event that the server cannot send. The stream continues if it returns nil.
	Skipped func(collection Namespace, cause error) error

	oversized oversized
	at        Position
	warnings  warnlist.Recent
}

// Run completes the copy of a position, if it has one, and follows the stream until ctx ends.
func (r *Reader) Run(ctx context.Context, from Position) error {
	r.at = from
	r.oversized = oversized{}
	if err := r.start(ctx); err != nil {
		return err
	}
	// follow returns nil when a rename requires a copy, or when the stream must be opened again.
	for {
		if r.at.Copy != nil {
			if err := r.copy(ctx); err != nil {
				return err
			}
		}
		if r.SnapshotOnly {
			return nil
		}
		err := r.follow(ctx)
		if r.Skipped != nil && isOversized(err) {
			err = r.passOversized(ctx, err)
		}
		if err != nil {
			return err
		}
	}
}

// Check reports why a stream cannot be opened, such as a missing privilege or an invalid pipeline.
func (r *Reader) Check(ctx context.Context) error {
	_, err := r.currentToken(ctx)
	return err
}

// start checks a stored position, or resolves "the present" to a token. It passes the position to the handler at once,
// so that a restart before the first record does not start from a later present and skip changes.
func (r *Reader) start(ctx context.Context) (err error) {
	switch {
	case r.at.Token != nil && !r.SnapshotOnly:
		err = r.checkOplog(ctx)
	case r.at.Token == nil && r.at.Time.IsZero():
		r.at.Token, err = r.currentToken(ctx)
	}
	if err != nil {
		return err
	}
	if err := r.reportCollections(ctx); err != nil {
		return err
	}
	return r.Handler.Advance(ctx, r.at)
}

// reportCollections passes the captured collections that exist to Found, and warns about time series collections.
func (r *Reader) reportCollections(ctx context.Context) error {
	collections, err := r.Collections(ctx, r.Scope)
	// Only a snapshot depends on the list. Streaming must work without the privilege to list collections.
	if takesSnapshot := r.at.Copy != nil && !r.at.Copy.Only; err != nil && takesSnapshot {
		return err
	}
	for _, c := range collections {
		if c.TimeSeries {
			r.warnOfTimeSeries(c.Namespace)
		}
	}
	if listed := err == nil; !listed || r.Found == nil {
		return nil
	}
	return r.Found(collections)
}

func (r *Reader) warnOfTimeSeries(name Namespace) {
	r.Warn(fmt.Sprintf("%s is a time series collection, whose changes MongoDB does not report; "+
		"leave it out of the connector's collections", name))
}

// currentToken returns a resume token for the present moment.
func (r *Reader) currentToken(ctx context.Context) (bson.Raw, error) {
	if r.Client.SetName == "" && !r.Client.Sharded {
		return nil, errors.New("the server is not a member of a replica set, so it has no change streams; " +
			"start it with --replSet and run rs.initiate()")
	}
	// With an empty first batch, the token precedes every event that this stream would return.
	stream, err := r.watch(ctx, r.Pipeline, options.ChangeStream().SetBatchSize(0))
	if err != nil {
		return nil, r.explain(err)
	}
	defer release(ctx, stream)
	if stream.ResumeToken() == nil {
		return nil, errors.New("the server returned no resume token for a new change stream")
	}
	return slices.Clone(stream.ResumeToken()), nil
}

// checkOplog returns ErrPositionLost if the position is older than the oplog's first entry. The server itself would
// accept a position from before the replica set was created, as after a restore from files. The check is skipped if the
// user may not read the oplog.
func (r *Reader) checkOplog(ctx context.Context) error {
	position, ok := tokenTime(r.at.Token)
	var oldest struct {
		Time bson.Timestamp `bson:"ts"`
	}
	first := options.FindOne().SetSort(bsondoc.Of("$natural", 1)).SetProjection(bsondoc.Of("ts", 1))
	err := r.Client.Database("local").Collection("oplog.rs").FindOne(ctx, bson.D{}, first).Decode(&oldest)
	if ok && err == nil && oldest.Time.After(position) {
		return fmt.Errorf("%w: the position is from %s, and the oplog starts at %s",
			ErrPositionLost, formatTime(position), formatTime(oldest.Time))
	}
	return nil
}

func formatTime(t bson.Timestamp) string { return time.Unix(int64(t.T), 0).UTC().Format(time.RFC3339) }

// Warn logs a warning, and shows it in the status until the task stops.
func (r *Reader) Warn(warning string) {
	if r.warnings.Add(warning) {
		r.Env.Log.Warn(warning)
	}
}

func (r *Reader) report(p connect.Progress) {
	p.Warnings = r.warnings.List()
	if r.Lasting != nil {
		p.Warnings = append(r.Lasting.Messages(), p.Warnings...)
	}
	r.Env.Host.Report(p)
}

// ResetAdvice returns the commands that make a connector start from the beginning.
func ResetAdvice(env connect.Env) string {
	return fmt.Sprintf("stop the connector, run `ottla connect offsets %s --reset --execute`, and resume it",
		env.Connector)
}

// release closes a cursor, also after ctx has ended.
func release(ctx context.Context, cursor interface{ Close(context.Context) error }) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), client.CloseTimeout)
	defer cancel()
	_ = cursor.Close(ctx) // the server also ends an unused cursor by itself
}
