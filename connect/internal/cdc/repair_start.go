package cdc

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/repair"
	"ottla.dev/ottla/internal/data/change"
)

// Say a table was captured for a year before a new sink is added. Its topic has deleted rows and dropped columns, which
// the sink must not write. This file handles the request for a start: an offset from which the topic gives exactly the
// current table.
//
// The source first waits until its stream has reached the end of the database's log, so that no change from before a
// migration can follow. It then responds with the topic's end offsets, and repairs the table, which writes every row
// again. Changes are streamed meanwhile, so an update can precede its row; see markAwaited.

// maxStartResponses is how many responses to requests for starts the status keeps. No more requests can be waiting.
const maxStartResponses = 4

// An EndAwaiter is a Database that can tell when its stream has caught up.
type EndAwaiter interface {
	// AwaitEnd returns a function that reports whether the stream has emitted all changes that are committed now.
	AwaitEnd(ctx context.Context) (reached func() bool, _ error)
}

// startRequests is the state of the requests for starts. It is not stored, because an offset has no room for the
// responses. A task that restarts handles a waiting request again, which at worst reads a table twice.
type startRequests struct {
	waiting  map[string]*waitingStart // by the request's ID
	answered []connectstatus.Request
}

type waitingStart struct {
	reached func() bool
	facts   map[TableID]TableFacts // of the tables that are ready to be read
}

// takeStarts responds to the requests for starts for which the source is ready.
func (r *Repairs) takeStarts(ctx context.Context, db Database, requests []repair.Request) error {
	earlier := r.starts.waiting
	r.starts.waiting = nil // this forgets the requests that their senders have withdrawn
	for _, request := range requests {
		isAnswer := func(a connectstatus.Request) bool { return a.ID == request.ID }
		if !request.Start || slices.ContainsFunc(r.starts.answered, isAnswer) {
			continue
		}
		w := earlier[request.ID]
		if w == nil {
			var err error
			if w, err = newWaitingStart(ctx, db); err != nil {
				return err
			}
		}
		if r.starts.waiting == nil {
			r.starts.waiting = map[string]*waitingStart{}
		}
		r.starts.waiting[request.ID] = w
		if !w.reached() {
			continue
		}
		if err := r.continueStart(ctx, db, request, w); err != nil {
			return err
		}
	}
	return nil
}

func newWaitingStart(ctx context.Context, db Database) (w *waitingStart, err error) {
	w = &waitingStart{reached: func() bool { return true }, facts: map[TableID]TableFacts{}}
	if awaiter, ok := db.(EndAwaiter); ok {
		w.reached, err = awaiter.AwaitEnd(ctx)
	}
	return w, err
}

// continueStart inspects the tables of a request, and responds once all of them are ready.
func (r *Repairs) continueStart(ctx context.Context, db Database, request repair.Request, w *waitingStart) error {
	answer := connectstatus.Request{ID: request.ID}
	if len(request.Tables) == 0 { // the sender only waits for the stream
		return r.answerStart(ctx, db, answer)
	}
	known, err := db.Tables(ctx)
	if err != nil {
		return err
	}
	tables, rejection := resolve(request.Tables, known)
	for _, id := range tables {
		if _, isReady := w.facts[id]; isReady {
			continue
		}
		facts, err := db.Inspect(ctx, id)
		if err != nil {
			return err
		}
		if !facts.Later {
			w.facts[id] = facts
		}
	}
	if len(w.facts) < len(tables) {
		return nil
	}
	if rejection == nil {
		answer.Starts, rejection = r.scheduleStarts(ctx, tables, w.facts)
	}
	answer.Reject(rejection)
	return r.answerStart(ctx, db, answer)
}

// answerStart commits first, so that a restart neither loses the scheduled repairs nor repeats earlier changes after
// the starts.
func (r *Repairs) answerStart(ctx context.Context, db Database, answer connectstatus.Request) error {
	if err := r.commit(ctx, db); err != nil {
		return err
	}
	earlier := r.starts.answered[max(0, len(r.starts.answered)-maxStartResponses+1):]
	r.starts.answered = append(slices.Clone(earlier), answer)
	r.report()
	return nil
}

// scheduleStarts returns the start of each table and schedules its repair. It schedules none if it fails.
func (r *Repairs) scheduleStarts(
	ctx context.Context, tables []TableID, facts map[TableID]TableFacts,
) ([]connectstatus.Start, error) {
	if len(r.jobs)+len(tables) > maxJobs {
		return nil, fmt.Errorf("more than %d tables would wait; name fewer at a time", maxJobs)
	}
	starts := make([]connectstatus.Start, len(tables))
	for i, id := range tables {
		starts[i] = connectstatus.Start{Table: id.String(), Obstacle: r.startObstacle(id, facts[id])}
		if starts[i].Obstacle != "" {
			continue
		}
		mark, err := r.mark(ctx, id)
		if err != nil {
			return nil, fmt.Errorf("cannot list the offsets of the topic of %s: %w", id, err)
		}
		starts[i].TopicID = mark.TopicID
		starts[i].Offsets = mark.Ends
	}
	for i, id := range tables {
		// The repair of a dropped table would delete all keys of its topic.
		if starts[i].Obstacle == "" && !facts[id].Dropped {
			r.want(id, need{Requested: true, Awaited: true})
		}
	}
	return starts, nil
}

// startObstacle returns why a reading of a table cannot replace the earlier records of its topic, or "".
func (r *Repairs) startObstacle(id TableID, facts TableFacts) string {
	switch s := r.emitter.settings; {
	case s.skipped != "":
		return "with skipped.operations, its topic is meant to differ from it"
	case facts.ChangesOnly, r.IsOutbox(id):
		return "its topic is not meant to have all of its rows"
	case facts.Reload != nil:
		return "it has no primary key to be read by"
	}
	return r.obstacle(id, facts, need{Requested: true})
}

// markAwaited adds change.ReadingHeader to a streamed change of a table for whose rows a new sink waits.
func (r *Repairs) markAwaited(j *job, record *connect.SourceRecord) {
	n := j.need()
	if !n.Awaited && !n.Moved {
		return
	}
	// The reading may have passed the new key of a row, or end before it. A sink that lacks the row under its old key
	// then needs a second reading for the large values that the record leaves out. After the first reading the sink has
	// the old rows, so a third is not needed, and constant changes of keys cannot keep the repair going.
	if slices.ContainsFunc(record.Headers, func(h connect.Header) bool { return h.Name == change.OldKeyHeader }) {
		if !n.Awaited || !record.NeedsHistory {
			return
		}
		j.Wanted = j.Wanted.and(need{Requested: true, Moved: true})
		r.changed()
	}
	header := connect.Header{Name: change.ReadingHeader, Schema: r.emitter.text, Value: "pending"}
	record.Headers = append(slices.Clip(record.Headers), header)
}
