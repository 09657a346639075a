package runtime

import (
	"context"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
)

// Say a task commits a count of 8, and an unclean leader election then removes that record from the changelog. The
// input offset stays committed, so the update is never repeated, and an instance that restores the store silently
// continues from 7.
//
// The update cannot be recovered, but the loss can be reported. A task commits the end of each changelog in the
// metadata of its input offsets. The next owner validates that end with the changelog's leader, which works even
// without local state. A running task notices a loss when a new record gets an offset below the previous end.

// A changelogEnd is the position after the last record that a task has committed to a changelog. Its offset is 0 if
// that is unknown.
type changelogEnd struct {
	fetch.Position
	// truncation is set while the last record appears to be lost, until the loss is reported or disproved.
	truncation *fetch.TruncationError
	// lost is the committed end that truncation refers to.
	lost fetch.Position
	// restored means that the restore has found the record after all. The committed leader epoch comes from cached
	// metadata, and a stale epoch looks like a truncation; see outPartition.end.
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
	end.lost = end.Position
	switch {
	case end.Offset <= r.start: // unknown, or the record has expired
	case end.Offset > r.end:
		end.truncation = &fetch.TruncationError{Offset: end.Offset, Divergence: r.end}
	default:
		// The log is long enough, but may have been truncated and grown again. The leader epoch shows that.
		_, end.truncation, err = w.conn.validate(ctx, w.plan.cursor(w.partitionsOf(id, topic)[0], end.Position))
	}
	return end, err
}

// note is called with each changelog record during a restore, and looks for the records that appear to be lost.
//
// Compaction may have removed the last of them, if that was a tombstone. With transactions, any of them disproves the
// loss: a task that had committed a record in its place would have committed another end too.
func (e *changelogEnd) note(r *topology.Record, transactional bool) {
	if e.truncation == nil || r.Offset >= e.Offset {
		return
	}
	e.restored = e.restored || r.Offset == e.Offset-1 || transactional && r.Offset >= e.truncation.Divergence
}

// advanceEnds updates the ends of a task's changelogs from the producer, which must have been flushed. It returns the
// known ends, for the commit.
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
				end.lost = end.Position
				w.stopsAtLoss(s, partitionID{w.plan.Topics[topic].Name, s.id.Partition}, end.lost, end.truncation)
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
		case end.restored: // a false alarm; replace the stale epoch with the epoch that the restore has reached
			*end = changelogEnd{Position: fetch.Position{Offset: end.Offset, Epoch: store.epochs[0]}}
		default:
			changelog := w.partitionsOf(store.id, w.plan.Subs[s.sub].Changelogs[i])[0]
			// A deleted changelog that was created again has lost everything, which the configuration may have accepted.
			emptied := end.truncation.Divergence == 0 && slices.Contains(w.cfg.AcceptChanges, store.id.name+":empty")
			if !emptied && w.stopsAtLoss(s, changelog, end.lost, end.truncation) {
				return
			}
			consequence := fmt.Sprintf("store %q is restored without those updates, and they are not repeated; %s",
				store.id.name, w.layout.ResetAdvice())
			s.task.ReportLoss(w.reportTruncation(changelog, end.truncation, consequence))
			*end = changelogEnd{} // forget the lost end, or each start would report the loss again
		}
	}
}
