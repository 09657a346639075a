package reader

import (
	"context"
	"errors"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readconcern"

	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/mongodb/internal/client"
)

// This file runs the queries of snapshots so that their results are consistent with the change stream. A query on a
// lagging secondary could return a document from before an update that the stream has already passed, and nothing would
// correct it. A query could also return a write that a failover later rolls back, for which the stream has no event.
// Queries therefore run in a causally consistent session, and with the read concern majority.

// MatchID returns a stage that compares _id with a value, in the order in which $sort puts the IDs: across types,
// and by the collection's collation. Outside an expression, the operator would match only the IDs of the same type.
func MatchID(operator string, id bson.RawValue) bson.D {
	comparison := bsondoc.Of(operator, bson.A{"$_id", bsondoc.Of("$literal", id)})
	return bsondoc.Of("$match", bsondoc.Of("$expr", comparison))
}

// session returns a context whose reads see every change that precedes the stream's position.
func (r *Reader) session(ctx context.Context) (_ context.Context, end func(), _ error) {
	session, err := r.Client.StartSession()
	if err != nil {
		return nil, nil, err
	}
	within := mongo.NewSessionContext(ctx, session)
	// The ping gives the session the primary's cluster time, which is not before the stream's position. Later reads in
	// the session wait for that time, even on a secondary.
	if err := r.Client.Database("admin").RunCommand(within, bsondoc.Of("ping", 1)).Err(); err != nil {
		session.EndSession(ctx)
		return nil, nil, fmt.Errorf("cannot start a snapshot: %w", err)
	}
	return within, func() { session.EndSession(ctx) }, nil
}

// aggregate runs a pipeline on the data that a majority of the replica set has, which is also all that the stream
// reports.
func (r *Reader) aggregate(session context.Context, from Namespace, stages []bson.D) (*mongo.Cursor, error) {
	source := r.Client.Database(from.Database).
		Collection(from.Collection, options.Collection().SetReadConcern(readconcern.Majority()))
	opts := options.Aggregate().SetBatchSize(DefaultBatchSize).SetAllowDiskUse(r.AllowDiskUse)
	return source.Aggregate(session, stages, opts)
}

// Scan calls each for the results of an aggregation, until each returns false. The results are not older than any event
// that the Handler has received, and not newer than the cluster time that Scan returns.
func (r *Reader) Scan(
	ctx context.Context, from Namespace, stages []bson.D, each func(bson.Raw) bool,
) (bson.Timestamp, error) {
	session, end, err := r.session(ctx)
	if err != nil {
		return bson.Timestamp{}, err
	}
	defer end()
	cursor, err := r.aggregate(session, from, stages)
	if err != nil {
		return bson.Timestamp{}, err
	}
	defer release(ctx, cursor)
	for cursor.Next(ctx) {
		if !each(cursor.Current) {
			break
		}
	}
	at := mongo.SessionFromContext(session).OperationTime()
	if at == nil {
		return bson.Timestamp{}, errors.New("the server returned no operation time")
	}
	return *at, cursor.Err()
}

// Count returns the estimated number of documents in a collection, or 0 if the estimate is not available.
func (r *Reader) Count(ctx context.Context, name Namespace) int64 {
	n, _ := r.Client.Database(name.Database).Collection(name.Collection).EstimatedDocumentCount(ctx)
	return n
}

// Vanished reports whether a read has failed because its collection was dropped, renamed or replaced. The stream
// delivers an event for that later.
func Vanished(err error) bool { return client.HasCode(err, codeQueryPlanKilled) }
