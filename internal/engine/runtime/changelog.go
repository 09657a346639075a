package runtime

import (
	"context"
	"fmt"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
)

// If a changelog loses its last records, the input that caused them stays committed, and so their updates are not
// repeated. To notice that also without local state, a task commits the end of each changelog with its offsets.

// A changelogEnd is the position after the last record that a task has committed to a changelog. Its offset is 0 if
// that is unknown.
type changelogEnd struct {
	fetch.Position
	// truncation is set from when the record is found to be missing until that is reported or disproved.
	truncation *fetch.TruncationError
	// restored means that the record is there after all. Its epoch was stale; see outPartition.end.
	restored bool
}

// locateEnd validates the committed end of a store's changelog, which now has the range r.
func (w *worker) locateEnd(
	ctx context.Context, id storeID, topic int, inputs []inputLocation, r logRange,
) (end changelogEnd, err error) {
	for _, in := range inputs {
		for _, committed := range task.ChangelogEnds(in.position.Metadata) {
			if committed.Store == task.StoreHash(id.name) {
				end.Position = fetch.Position{Offset: committed.Offset, Epoch: committed.Epoch}
			}
		}
	}
	switch {
	case end.Offset <= r.start: // unknown, or the record has expired
	case end.Offset > r.end:
		end.truncation = &fetch.TruncationError{Offset: end.Offset, Divergence: r.end}
	default:
		_, end.truncation, err = w.conn.validate(ctx, w.plan.cursor(w.partitionsOf(id, topic)[0], end.Position))
	}
	return end, err
}

// note is called with each record that restores the store.
func (e *changelogEnd) note(r *topology.Record) {
	if e.truncation != nil && r.Offset == e.Offset-1 {
		e.restored = true
	}
}

// advanceEnds takes the ends of a task's changelogs from the producer, which has been flushed, and returns those that
// are known.
func (w *worker) advanceEnds(s *slot) (known []task.ChangelogEnd) {
	for i, topic := range w.plan.Subs[s.sub].Changelogs {
		if topic < 0 {
			continue
		}
		end := &s.location.ends[i]
		if out := w.producer.partition(topic, s.id.Partition); out.written {
			out.written = false
			if out.first < end.Offset { // the log was truncated while the task was running
				end.truncation = &fetch.TruncationError{Offset: end.Offset, Divergence: out.first}
			}
			end.Position = out.end
		}
		if end.Offset > 0 {
			hash := task.StoreHash(s.stores[i].id.name)
			known = append(known, task.ChangelogEnd{Store: hash, Offset: end.Offset, Epoch: end.Epoch})
		}
	}
	return known
}

// reportLostUpdates reports the truncations of a task's changelogs. The task must have no commit in progress.
func (w *worker) reportLostUpdates(s *slot) {
	for i, store := range s.stores {
		end := &s.location.ends[i]
		switch {
		case end.truncation == nil:
		case end.restored: // the epoch of a later record confirms it too
			*end = changelogEnd{Position: fetch.Position{Offset: end.Offset, Epoch: store.epochs[0]}}
		default:
			changelog := w.partitionsOf(store.id, w.plan.Subs[s.sub].Changelogs[i])[0]
			consequence := fmt.Sprintf("store %q is restored without those updates, and they are not repeated; %s",
				store.id.name, w.layout.ResetAdvice())
			s.task.ReportLoss(w.reportTruncation(changelog, end.truncation, consequence))
			*end = changelogEnd{} // or each start would report it again
		}
	}
}
