package capture

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"ottla.dev/ottla/connect/internal/bsondoc"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/internal/incremental"
	"ottla.dev/ottla/connect/mongodb/internal/reader"
)

// This file schedules incremental snapshots, which read a collection again without stopping the change stream. A user
// requests one by inserting an execute-snapshot document into the signaling collection. A repair requests one when a
// topic no longer matches its collection, as after mongorestore --drop.
//
// The reader calls Between after each batch of events. Between reads a window of documents (chunks.go), and emits it
// once the stream has passed the time of the query, so that no older event follows a document. Each record's offset has
// its _id, and a restart continues after that document.

const (
	// maxAttempts is how often the server may reject a read before the snapshot of its collection is abandoned.
	maxAttempts = 5
	// attemptPause is the delay between attempts, in which an election or a migration between shards can end.
	attemptPause = 2 * time.Second
)

// snapshots is the state of the incremental snapshots.
type snapshots struct {
	requests *incremental.Requests
	window   *window // read for the first request but not yet emitted, or nil
	failures int
	retryAt  time.Time
}

// setRequests replaces the requests. It also discards the window and the failure count, which may belong to another
// request.
func (s *snapshots) setRequests(q *incremental.Requests) { *s = snapshots{requests: q} }

// Between implements reader.BatchHook.
func (e *emitter) Between(ctx context.Context, at reader.Position, reached bson.Timestamp) error {
	s := &e.snapshots
	// Let the repairs proceed, and queue the collection that they need.
	if err := e.out.Repairs.Poll(ctx, database{e, at}); err != nil {
		return err
	}
	if next, changed := s.requests.Follow(e.out.Repairs); changed {
		s.setRequests(next)
	}
	if err := e.emitWindow(ctx, at, reached); err != nil {
		return err
	}
	if s.window != nil || !s.requests.Active() || time.Now().Before(s.retryAt) {
		return nil
	}
	if id := s.requests.Tables[0].ID(); !e.collection(namespaceOf(id)).captured { // the filters may have changed
		return e.readFailed(invalidRequest{errors.New("the collection is no longer captured")})
	}
	w, err := readWindow(ctx, e.reader, *s.requests, int(e.settings.cfg.Int(chunkSizeProperty)))
	if err != nil {
		return e.readFailed(err)
	}
	s.window = w
	// If nothing was written since the last batch, the stream has already reached the query's time.
	return e.emitWindow(ctx, at, reached)
}

// Describe implements reader.BatchHook.
func (e *emitter) Describe() string { return e.snapshots.requests.Describe("") }

// readFailed schedules another attempt, or abandons the collection's snapshot. It returns an error only if the cause
// concerns all collections, as a network failure does.
func (e *emitter) readFailed(cause error) error {
	s := &e.snapshots
	s.window = nil
	request := s.requests.Tables[0]
	_, invalid := errors.AsType[invalidRequest](cause)
	_, rejected := errors.AsType[mongo.ServerError](cause)
	switch {
	case reader.Vanished(cause):
		// The collection was dropped or replaced during the query. The next call reads whatever has its name.
		return nil
	case !invalid && (!rejected || mongo.IsNetworkError(cause)):
		return fmt.Errorf("incremental snapshot of %s: %w", request.ID(), cause)
	case !invalid && s.failures+1 < maxAttempts:
		s.failures++
		s.retryAt = time.Now().Add(attemptPause)
		return nil
	case request.Repair != 0:
		e.out.Repairs.Abandon(request.Repair, cause)
	default:
		e.reader.Warn(request.Abandoned(cause))
	}
	s.setRequests(s.requests.Next())
	return nil
}

// emitWindow writes the window, if the stream has passed it.
func (e *emitter) emitWindow(ctx context.Context, at reader.Position, reached bson.Timestamp) error {
	w := e.snapshots.window
	if w == nil || reached.Before(w.until) {
		return nil
	}
	if err := w.refresh(ctx, e.reader); err != nil {
		return e.readFailed(err)
	}
	for _, c := range w.chunks {
		if err := e.emitChunk(ctx, w.name, c, at); err != nil {
			return err
		}
	}
	return nil
}

func (e *emitter) emitChunk(ctx context.Context, name reader.Namespace, c *chunk, at reader.Position) error {
	s := &e.snapshots
	c.Progress.BeginRead(e.out.Warnings)
	e.out.Repairs.BeginChunk(c.Progress.Tables[0].Repair, c.Final())
	for i, row := range c.Rows {
		// Update the progress first, so that the offset of the document's record resumes after the document.
		s.setRequests(c.After(i))
		doc := row.Values[0]
		if doc == nil { // deleted while the window was held
			continue
		}
		source := e.sourceBlock(name, time.Now(), "incremental")
		content := change{op: cdc.Read, id: doc.Lookup("_id"), after: doc, source: source}
		if err := e.emit(ctx, e.collection(name), content, at); err != nil {
			return err
		}
	}
	e.out.Repairs.EndChunk()
	if c.Final() {
		c.Progress.EndRead(e.out.Warnings)
		s.setRequests(c.Progress.Next())
	}
	// Store the progress even if the chunk had no record to carry it.
	e.task.Advance(e.position(at))
	return nil
}

// correct applies an event to the held window. id is zero unless the event concerns one document. If the window's
// collection is dropped, renamed or replaced, the window is discarded and read again.
func (s *snapshots) correct(event *reader.Event, id bson.RawValue) {
	switch w := s.window; {
	case w == nil:
	case event.Operation == "rename" && event.Target() == w.name:
		s.window = nil
	case event.Namespace != w.name:
	case !id.IsZero():
		w.apply(id, event)
	case event.Operation == "drop", event.Operation == "rename":
		s.window = nil
	}
}

// signal acts on a new document of the signaling collection.
func (e *emitter) signal(ctx context.Context, event *reader.Event) error {
	doc := event.Document("fullDocument")
	// The receiver expects text, as in a relational signaling table, so a nested document becomes JSON.
	text := func(field string) string {
		v := doc.Lookup(field)
		if s, ok := v.StringValueOK(); ok || v.IsZero() {
			return s
		}
		return bsondoc.Format{}.Value(v)
	}
	receiver := incremental.Receiver{
		Captured: func() ([]cdc.TableID, error) { return database{emitter: e}.Tables(ctx) },
		Warn:     e.reader.Warn,
		Log:      e.reader.Env.Log,
	}
	row := []string{text("_id"), text("type"), text("data")}
	next, valid, err := receiver.Receive(e.snapshots.requests, event.Namespace.Table(), row)
	if valid {
		e.snapshots.setRequests(next)
	}
	return err
}
