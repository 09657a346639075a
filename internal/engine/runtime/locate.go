package runtime

import (
	"context"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/metadata/gap"
)

// Before a task starts, the worker must find its input offsets and the matching ends of its changelogs. The order
// matters, because the previous owner's last transaction may still be completing. If the ends were listed first, the
// offsets could include a later commit, and the task would skip input whose updates it has not restored. So locate
// first waits for stable committed offsets, and only then lists the changelogs.

// A location has the offsets from which a task starts, in its inputs and its changelogs.
type location struct {
	inputs     []inputLocation // empty for a standby
	at         time.Time       // a time just before the last stable offsets were listed
	committed  bool            // some input has a committed offset
	changelogs []logRange      // for each store
	ends       []changelogEnd  // for each store; each commit advances them
}

// An inputLocation is where a task starts in one input. It is zero if the topic lacks the task's partition.
type inputLocation struct {
	partitionID
	position task.Position // the committed offset, or else the offset at which to start
	// committed is the last committed offset with its leader epoch; each commit advances it.
	committed fetch.Position
	// cursor is at position or, if the log has been truncated below that, at the offset where it diverges.
	cursor     fetch.Cursor
	truncation *fetch.TruncationError
	lastStable int64
	gaps       gap.List
	moved      bool // a tool has set the committed offset
}

// locate finds the location of a task. It runs in the background.
//
// Changelogs are restored up to their high watermarks. Everything that earlier owners have committed lies below these,
// whereas the open transaction of a crashed owner can keep the last stable offset below committed records.
func (w *worker) locate(ctx context.Context, id taskID, standby bool) (l location, err error) {
	if !standby {
		if l, err = w.locateInputs(ctx, id); err != nil {
			return l, err
		}
	}
	// Refresh the leaders. A former leader that is cut off from the controller would still respond, with an old high
	// watermark.
	if err := w.conn.retry(ctx, w.conn.refresh); err != nil {
		return l, err
	}
	sub := w.plan.sub(id)
	l.changelogs = make([]logRange, len(w.plan.Subs[sub].Changelogs))
	l.ends = make([]changelogEnd, len(l.changelogs))
	for i, topic := range w.plan.Subs[sub].Changelogs {
		if topic < 0 {
			continue
		}
		store := storeID{w.cfg.ID, w.plan.Topology.Subtopologies[sub].Stores[i].Name, id.Partition}
		ranges, err := w.locateStore(ctx, w.conn, store, topic)
		if err != nil {
			return l, err
		}
		l.changelogs[i] = ranges[0]
		if l.ends[i], err = w.locateEnd(ctx, store, topic, l.inputs, ranges[0]); err != nil {
			return l, err
		}
		// The changelog seems to have lost its last committed record. Only reading that record can disprove the loss,
		// so discard the local state and restore from the start.
		if l.ends[i].truncation != nil {
			l.changelogs[i].diverged = true
		}
	}
	return l, nil
}

// locateInputs waits until no transaction is about to change the task's committed offsets, and validates them.
func (w *worker) locateInputs(ctx context.Context, id taskID) (location, error) {
	inputs := w.plan.inputs(id)
	present := slices.DeleteFunc(slices.Clone(inputs), func(p partitionID) bool { return p.topic == "" })
	committed, err := fetchOffsets(ctx, &w.member.coordinator, present, true)
	if err != nil {
		return location{}, w.member.explain(needs("Describe", err))
	}
	l := location{inputs: make([]inputLocation, len(inputs)), at: time.Now(), committed: len(committed) > 0}
	specs := w.plan.Topology.Subtopologies[w.plan.sub(id)].Inputs
	for i, p := range inputs {
		if p.topic == "" {
			continue
		}
		if position, ok := committed[p]; ok {
			l.inputs[i], err = w.locateCommitted(ctx, p, position)
		} else {
			l.inputs[i], err = w.locateFirst(ctx, p, &specs[i])
		}
		if err != nil {
			return l, err
		}
	}
	return l, nil
}

// locateCommitted validates a committed offset with its leader epoch.
func (w *worker) locateCommitted(ctx context.Context, p partitionID, committed position) (inputLocation, error) {
	cursor, truncation, err := w.conn.validate(ctx, w.plan.cursor(p, committed.inLog()))
	if err != nil {
		return inputLocation{}, err
	}
	r, err := w.conn.listRange(ctx, p, fetch.ReadCommitted)
	if err != nil {
		return inputLocation{}, err
	}
	in := inputLocation{
		partitionID: p,
		position:    committed.Position,
		committed:   committed.inLog(),
		cursor:      cursor,
		truncation:  truncation,
		moved:       !task.IsOwn(committed.Metadata),
		lastStable:  r.end,
		gaps:        r.gaps,
	}
	return in, w.checkOffset(ctx, p, cursor.Position().Offset, r)
}

// checkOffset rejects a committed offset outside the log. Unlike a consumer with auto.offset.reset, a task must not
// skip or repeat records, which would silently change its results. An offset can be beyond the end only if it has no
// leader epoch with which to locate the truncation.
func (w *worker) checkOffset(ctx context.Context, p partitionID, offset int64, r logRange) (err error) {
	// r.end is the last stable offset, which an open transaction may hold back. Compare with the high watermark.
	if offset > r.end {
		if r.end, err = w.conn.listOffset(ctx, p, fetch.Latest, fetch.ReadUncommitted); err != nil {
			return err
		}
	}
	remedy := fmt.Sprintf("to continue, set the offset (ottla group reset-offsets %s), or %s",
		w.cfg.ID, w.layout.ResetAdvice())
	switch {
	case offset < r.start:
		return p.wrap(fmt.Errorf("committed offset %d is below the log start offset %d, "+
			"so records were deleted before they were processed; %s", offset, r.start, remedy))
	case offset > r.end:
		return p.wrap(fmt.Errorf("committed offset %d is beyond the log end offset %d, "+
			"so the log has been truncated; %s", offset, r.end, remedy))
	}
	return nil
}

// locateFirst finds where an input without a committed offset starts.
func (w *worker) locateFirst(ctx context.Context, p partitionID, spec *topology.Input) (inputLocation, error) {
	r, err := w.conn.listRange(ctx, p, fetch.ReadCommitted)
	if err != nil {
		return inputLocation{}, err
	}
	offset := r.start
	// Skip the records before the start time. A table is read from its start, because it needs its older records too.
	// So is an input whose event time the application extracts, because the broker can only search by timestamp.
	if w.options.From > 0 && !spec.Internal && !spec.Table && spec.Time == nil {
		if offset, err = w.conn.listOffset(ctx, p, w.options.From, fetch.ReadCommitted); err != nil {
			return inputLocation{}, err
		}
		// All records are older than the start time.
		if offset < 0 {
			offset = r.end
		}
	}
	return inputLocation{
		partitionID: p,
		position:    task.Position{Offset: offset},
		cursor:      w.plan.cursor(p, fetch.At(offset)),
		lastStable:  r.end,
		gaps:        r.gaps,
	}, nil
}
