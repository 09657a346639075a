package reader

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/x/bsonx/bsoncore"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mongodb/internal/client"
)

// This file follows the change stream, and passes its events to the Handler. Three things need more than forwarding:
//
//   - The position must advance without events. If the captured collections are idle for a week while others are busy,
//     the last event's token drops out of the oplog. So the token at the end of every batch becomes the position.
//   - An event above 16 MiB arrives in fragments, which are joined here.
//   - A drop or rename is a single event, without any events for the documents. The reader applies DropProperty to the
//     old name, and interrupts the stream to copy the collection under a new, captured name.

// The error codes of the server.
const (
	codeUnauthorized       = 13
	codeCappedPositionLost = 136
	codeQueryPlanKilled    = 175
	codeChangeStreamFatal  = 280
	codeHistoryLost        = 286
	codeObjectTooLarge     = 10334
	codeFieldTooLarge      = 7182500 // for the split of an event
)

// SplitStage is the stage of a pipeline that splits large events.
const SplitStage = "$changeStreamSplitLargeEvent"

// Event is an event of a change stream. A pipeline may have removed any of its fields.
type Event struct {
	bson.Raw
	Operation string
	Namespace Namespace
}

// NewEvent wraps the BSON document of a change event.
func NewEvent(raw bson.Raw) *Event {
	e := &Event{Raw: raw, Namespace: namespaceAt(raw, "ns")}
	e.Operation, _ = raw.Lookup("operationType").StringValueOK()
	return e
}

func namespaceAt(event bson.Raw, field string) (n Namespace) {
	n.Database, _ = event.Lookup(field, "db").StringValueOK()
	n.Collection, _ = event.Lookup(field, "coll").StringValueOK()
	return n
}

// Target returns the new name in a rename event.
func (e *Event) Target() Namespace { return namespaceAt(e.Raw, "to") }

// Document returns a field that is a document, or nil.
func (e *Event) Document(path ...string) bson.Raw {
	doc, _ := e.Lookup(path...).DocumentOK()
	return doc
}

// createsTimeSeries reports whether a create event is for a time series collection. A server whose events lack nsType
// reports such a collection as a view on its internal buckets collection.
func (e *Event) createsTimeSeries() bool {
	kind, _ := e.Lookup("nsType").StringValueOK()
	viewOn, _ := e.Lookup("operationDescription", "viewOn").StringValueOK()
	return kind == "timeseries" || viewOn == "system.buckets."+e.Namespace.Collection
}

// watch opens a stream. The server fails on an event above 16 MiB, such as an update with both
// images of a large document, unless it may split the event.
func (r *Reader) watch(
	ctx context.Context, stages []bson.D, start *options.ChangeStreamOptionsBuilder,
) (*mongo.ChangeStream, error) {
	pipeline := append([]bson.D{}, stages...)
	splits := slices.ContainsFunc(pipeline, func(stage bson.D) bool { return bsondoc.Has(stage, SplitStage) })
	// The stage exists since 7.0, and was backported to 6.0.9 but not to the releases in between.
	canSplit := r.Client.AtLeast(7) || r.Client.AtLeast(6, 0, 9) && !r.Client.AtLeast(6, 1)
	if canSplit && !splits {
		pipeline = append(pipeline, bsondoc.Of(SplitStage, bson.D{}))
	}
	database := r.Client.Database(r.Scope.Database)
	switch {
	case r.Scope.Database == "":
		return r.Client.Watch(ctx, pipeline, r.Stream, start)
	case r.Scope.Collection == "":
		return database.Watch(ctx, pipeline, r.Stream, start)
	}
	return database.Collection(r.Scope.Collection).Watch(ctx, pipeline, r.Stream, start)
}

// explain adds the cause and the remedy to an error of the stream.
func (r *Reader) explain(err error) error {
	switch {
	case client.HasCode(err, codeHistoryLost, codeCappedPositionLost):
		return fmt.Errorf("%w: %w", ErrPositionLost, err)
	case client.HasCode(err, codeObjectTooLarge):
		return fmt.Errorf(
			"a change event is larger than 16 MiB; upgrade to MongoDB 6.0.9 or later, which can split it, "+
				"or remove fields with a pipeline: %w", err)
	case client.HasCode(err, codeFieldTooLarge):
		return fmt.Errorf("a field of a change event is larger than 16 MiB; remove it with a pipeline: %w", err)
	case client.HasCode(err, codeUnauthorized) && r.Scope.Database == "":
		return fmt.Errorf("the user may not watch the whole deployment; grant the role readAnyDatabase, "+
			"or limit the connector to one database: %w", err)
	case client.HasCode(err, codeUnauthorized):
		return fmt.Errorf("the user may not watch %s; grant the role read on its database: %w", r.Scope, err)
	}
	return fmt.Errorf("the change stream failed: %w", err)
}

// follower holds the state of one open change stream.
type follower struct {
	*Reader
	// passed is set if the stream starts at a time, and so repeats events. It is the _data of the last token that has
	// been handled, and events up to that token are dropped.
	passed    string
	fragments []bson.Raw // of the split event that is arriving
	// unsafeToken is the token of the latest fragment, which must never become the position. A resumed stream looks the
	// document up again. If the document has shrunk, the event is no longer split, and the token does not exist.
	unsafeToken bson.Raw
}

// follow reads the stream until it fails. It returns nil if the caller must run a copy or open a new stream.
func (r *Reader) follow(ctx context.Context) error {
	start := options.ChangeStream()
	if r.at.Token != nil {
		start.SetStartAfter(r.at.Token) // unlike resumeAfter, it accepts the token of an invalidate event
	} else {
		start.SetStartAtOperationTime(new(r.at.Time))
	}
	err := (&follower{Reader: r}).read(ctx, start)

	// The server also fails to find a token if the pipeline now filters out its event, because the filters or the
	// looked-up document have changed. If an unfiltered stream finds the token, nothing is lost, and the stream can
	// start at the token's time. Each token gets one such attempt.
	var tried bson.Raw
	for client.HasCode(err, codeChangeStreamFatal) && !bytes.Equal(tried, r.at.Token) {
		tried = r.at.Token
		at, ok := tokenTime(tried)
		if missing := r.findToken(ctx); client.HasCode(missing, codeChangeStreamFatal) || !ok {
			return fmt.Errorf("%w: %w", ErrPositionLost, err)
		} else if missing != nil {
			return r.explain(missing)
		}
		f := &follower{Reader: r, passed: tokenData(tried)}
		err = f.read(ctx, options.ChangeStream().SetStartAtOperationTime(&at))
	}
	return err
}

// findToken checks that the oplog still has the position's event, by resuming a stream without filters there.
func (r *Reader) findToken(ctx context.Context) error {
	tokensOnly := []bson.D{bsondoc.Of("$project", bsondoc.Of("_id", 1))}
	stream, err := r.watch(ctx, tokensOnly, options.ChangeStream().SetStartAfter(r.at.Token).SetBatchSize(1))
	if err != nil {
		return err
	}
	defer release(ctx, stream)
	stream.TryNext(ctx)
	return stream.Err()
}

// read opens a stream, and handles its events. It returns nil in the same cases as follow.
func (f *follower) read(ctx context.Context, start *options.ChangeStreamOptionsBuilder) error {
	if f.oversized.stepwise {
		start.SetBatchSize(1)
	}
	stream, err := f.watch(ctx, f.pipeline(), start)
	if err != nil {
		return f.explain(err)
	}
	defer release(ctx, stream)
	for f.at.Copy == nil {
		received := stream.TryNext(ctx)
		if err := stream.Err(); err != nil {
			return f.explain(err)
		}
		if received {
			if err := f.receive(ctx, stream.Current); err != nil {
				return err
			}
		}
		if stream.RemainingBatchLength() > 0 || f.at.Copy != nil {
			continue
		}
		if err := f.endBatch(ctx, stream.ResumeToken(), received); err != nil || stream.ID() == 0 {
			return err // the server closes a stream after an invalidate event
		}
		// The search for an oversized event has reached the end of the stream, because the looked-up document has
		// shrunk meanwhile. Reopen the stream with normal batches.
		if f.oversized.stepwise && !received {
			f.oversized.stepwise = false
			return nil
		}
	}
	return f.Handler.Advance(ctx, f.at)
}

func (f *follower) repeats(token bson.Raw) bool {
	return f.passed != "" && tokenData(token) <= f.passed
}

// endBatch runs after the last event of a response, and after an empty response. It advances the position to the
// batch's token, past the changes that the pipeline has filtered out.
func (f *follower) endBatch(ctx context.Context, token bson.Raw, received bool) error {
	if token != nil && !f.repeats(token) && len(f.fragments) == 0 && !bytes.Equal(token, f.unsafeToken) {
		f.at = Position{Token: slices.Clone(token)}
	}
	lag := 0.0
	reached, ok := tokenTime(token)
	if ok && received {
		lag = float64(max(0, time.Now().Unix()-int64(reached.T)))
	}
	activity := "streaming"
	// While an event is incomplete, the handler has not received everything up to the time reached.
	if f.BatchHook != nil && len(f.fragments) == 0 {
		if err := f.BatchHook.Between(ctx, f.at, reached); err != nil {
			return err
		}
		activity += f.BatchHook.Describe()
	}
	f.report(connect.Progress{Activity: activity, Streaming: true, Gauges: map[string]float64{"lag_seconds": lag}})
	return f.Handler.Advance(ctx, f.at)
}

// receive handles an event, or a fragment of an event.
func (f *follower) receive(ctx context.Context, raw bson.Raw) error {
	token := slices.Clone(raw.Lookup("_id").Document()) // the driver has checked it
	if f.repeats(token) {
		return nil
	}
	after := Position{Token: token}
	if split, ok := raw.Lookup("splitEvent").DocumentOK(); ok {
		f.unsafeToken = token
		f.fragments = append(f.fragments, slices.Clone(raw))
		if count, _ := split.Lookup("of").AsInt64OK(); int64(len(f.fragments)) < count {
			return nil
		}
		// Keep the position before the event; see unsafeToken.
		after = f.at
		f.oversized.received = tokenData(token)
		raw = merge(f.fragments)
		f.fragments = nil
	}
	e := NewEvent(raw)

	// Find the names whose documents disappear without delete events.
	var vanished []Namespace
	switch e.Operation {
	case "create":
		if e.createsTimeSeries() && f.captures(e.Namespace) {
			f.warnOfTimeSeries(e.Namespace)
		}
	case "drop":
		vanished = []Namespace{e.Namespace}
	case "rename":
		vanished = []Namespace{e.Namespace}
		target := e.Target()
		// Only an expanded event, which needs MongoDB 6.0, shows whether the rename replaced a collection. Without it,
		// assume that it did.
		description := e.Document("operationDescription")
		if description == nil || !description.Lookup("dropTarget").IsZero() {
			vanished = append(vanished, target)
		}
		if f.CopyRenamed && f.captures(target) {
			after.Copy = &Copy{Namespace: target, Only: true}
		}
	}
	for _, name := range vanished {
		if err := f.handleDrop(ctx, name, e); err != nil {
			return err
		}
	}
	if err := f.Handler.Change(ctx, e, f.at, after); err != nil {
		return err
	}
	f.at = after
	return nil
}

// handleDrop applies OnDrop to a collection that has lost its documents without delete events.
func (f *follower) handleDrop(ctx context.Context, name Namespace, e *Event) error {
	if f.OnDrop == "" || !f.captures(name) {
		return nil
	}
	var obstacle error
	if f.OnDrop == DropTruncate {
		if obstacle = f.Handler.Truncate(ctx, name, e, f.at); !errors.Is(obstacle, ErrCannotTruncate) {
			return obstacle
		}
	}
	problem := fmt.Sprintf("collection %s was %s, and MongoDB reports no deletes for its documents, "+
		"so its topic still has them", name, describeDrop(name, e))
	if obstacle != nil {
		problem += fmt.Sprintf(" (%v)", obstacle)
	}
	const remedy = "; remove them where the topic is consumed"
	switch {
	case f.OnDrop != DropWarn && f.Lasting != nil:
		return fmt.Errorf("%s; to continue, and to repair the topic, set %s=warn", problem, DropProperty)
	case f.OnDrop != DropWarn:
		return fmt.Errorf("%s%s, and set %s=warn to continue", problem, remedy, DropProperty)
	case f.Lasting == nil:
		f.Warn(problem + remedy)
	case !f.Lasting.Tolerate(cdc.Warning{Fault: cdc.StaleRows, Table: name.Table(), Message: problem}):
		return cdc.StaleRows.Stop(errors.New(problem))
	}
	return nil
}

// describeDrop returns how a collection has lost its documents, for a message.
func describeDrop(name Namespace, e *Event) string {
	switch {
	case e.Operation != "rename":
		return "dropped"
	case name == e.Namespace:
		return "renamed to " + e.Target().String()
	case e.Namespace.Temporary():
		// Omit the random name, or every run of the command would add another warning to the offset.
		return "replaced by the result of a command such as $out"
	}
	return "replaced by " + e.Namespace.String()
}

// merge joins the fragments of an event, each of which has some of its fields.
func merge(fragments []bson.Raw) bson.Raw {
	start, doc := bsoncore.AppendDocumentStart(nil)
	doc = bsoncore.AppendDocumentElement(doc, "_id", fragments[len(fragments)-1].Lookup("_id").Value)
	for _, fragment := range fragments {
		elements, _ := fragment.Elements() // the server's documents are valid
		for _, element := range elements {
			if key := element.Key(); key != "_id" && key != "splitEvent" {
				doc = append(doc, element...)
			}
		}
	}
	doc, _ = bsoncore.AppendDocumentEnd(doc, start) // start is valid
	return doc
}
