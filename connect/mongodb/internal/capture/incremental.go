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

// This file runs the incremental snapshots that repairs and signals request, between the responses of the stream.

const (
	// maxAttempts is how often the server may reject a read before its collection is given up.
	maxAttempts = 5
	// attemptPause lets an election or a migration of chunks end.
	attemptPause = 2 * time.Second
)

// snapshots is the state of the incremental snapshots.
type snapshots struct {
	requests *incremental.Requests
	window   *window // of the first request, or nil
	failures int
	retryAt  time.Time
}

// setRequests drops the window, which may belong to another request.
func (s *snapshots) setRequests(q *incremental.Requests) { *s = snapshots{requests: q} }

// Between implements reader.Interlude.
func (e *emitter) Between(ctx context.Context, at reader.Position, reached bson.Timestamp) error {
	s := &e.snapshots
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
	return e.emitWindow(ctx, at, reached) // it is due at once if nothing has been written since the last response
}

// Describe implements reader.Interlude.
func (e *emitter) Describe() string { return e.snapshots.requests.Describe("") }

// readFailed tries again later, or gives up the collection. It returns the errors that concern all collections.
func (e *emitter) readFailed(cause error) error {
	s := &e.snapshots
	s.window = nil
	request := s.requests.Tables[0]
	_, invalid := errors.AsType[invalidRequest](cause)
	_, rejected := errors.AsType[mongo.ServerError](cause)
	switch {
	case reader.Vanished(cause):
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
		s.setRequests(c.After(i))
		doc := row.Values[0]
		if doc == nil {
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
	e.task.Advance(e.position(at))
	return nil
}

// correct applies an event to the window. id is zero unless the event concerns one document.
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
