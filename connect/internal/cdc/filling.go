package cdc

import (
	"context"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/client/repair"
	"ottla.dev/ottla/internal/metadata/stale"
)

// While the 600,000 rows of a new table are being read, SELECT count(*) on its topic gives any smaller number. This
// file gives such a topic the mark stale.Refilling, so that SQL waits until the topic has all rows. A topic that is
// merely read again has its rows, and gets no mark.
//
// Rows are read in two ways. A repair runs between polls, so stale.go keeps its mark up to date. A source's own
// snapshot does not poll, so the source calls BeginSnapshot and EndSnapshot around it.

// rowsBeforeLateMark is the number of rows after which a snapshot marks a topic that its first row has created. A
// smaller table is complete before anyone has declared it in SQL, and thousands of them would each cost several
// requests.
const rowsBeforeLateMark = 100

// A Filler is a Database that can stream while its own snapshot is pending, as it does before it resumes a snapshot.
// The methods do no I/O.
type Filler interface {
	// Unfilled returns the tables whose topics are known to lack rows until a snapshot.
	Unfilled() []TableID
	// InSnapshot reports whether a snapshot of all tables is incomplete.
	InSnapshot() bool
}

// BeginSnapshot marks the topics that lack rows before a source's own snapshot reads their tables. They are the topics
// of unfilled, and the empty topics of tables. The marks only lead to warnings, so a failure does not stop the
// snapshot.
func (r *Repairs) BeginSnapshot(ctx context.Context, tables, unfilled []TableID) {
	readers, ok := r.readersWithMarks(ctx)
	if !ok || len(tables) == 0 {
		return
	}
	byTopic := map[string]TableID{}
	for _, id := range tables {
		if topic := r.copyTopic(id); topic != "" && r.mayRefill(topic) {
			byTopic[topic] = id
		}
	}
	hasRecords, err := readers.HaveRecords(ctx, slices.Collect(maps.Keys(byTopic)))
	if !r.noteMarking(err) {
		return
	}
	changes := stale.Marks{}
	r.marks.late = map[TableID]int{}
	for topic, id := range byTopic {
		if isFilled, exists := hasRecords[topic]; !exists {
			r.marks.late[id] = rowsBeforeLateMark
		} else if !isFilled || slices.Contains(unfilled, id) {
			changes[topic] = r.refilling(id)
		}
	}
	r.sendMarks(ctx, readers, changes)
}

// markLate counts a row of a snapshot, and marks its topic if that did not exist at BeginSnapshot. A missing topic
// cannot have a mark.
func (r *Repairs) markLate(ctx context.Context, id TableID) {
	left, isAwaited := r.marks.late[id]
	if left > 1 {
		r.marks.late[id] = left - 1
	}
	if !isAwaited || left > 1 {
		return
	}
	delete(r.marks.late, id)
	topic := r.copyTopic(id)
	if readers, ok := r.readersWithMarks(ctx); ok && topic != "" {
		// Mark waits for the rows so far, with which a broker may only now create the topic.
		if _, err := r.worker.Mark(ctx, topic); r.noteMarking(err) {
			r.sendMarks(ctx, readers, stale.Marks{topic: r.refilling(id)})
		}
	}
}

// EndSnapshot removes the marks of a snapshot, after the source has advanced to its end. The source must call it before
// its status shows that end, because `ottla connect capture` then returns.
func (r *Repairs) EndSnapshot(ctx context.Context) error {
	r.marks.late = nil
	readers, ok := r.readersWithMarks(ctx)
	r.marks.due = r.now()
	if !ok {
		return nil
	}
	changes := stale.Marks{}
	for topic, mark := range r.marks.stored {
		j := r.jobs[markedTable(mark)]
		if mark == r.refilling(markedTable(mark)) && (j == nil || !j.underWay()) {
			changes[topic] = stale.Mark{}
		}
	}
	if len(changes) == 0 {
		return nil
	}
	// A reader that finds no mark must find all rows.
	if err := r.emitter.task.Commit(ctx); err != nil {
		return err
	}
	r.sendMarks(ctx, readers, changes)
	return nil
}

// readersWithMarks loads the marks if necessary. It returns false if they are out of reach.
func (r *Repairs) readersWithMarks(ctx context.Context) (_ repair.Readers, ok bool) {
	readers, ok := r.worker.(repair.Readers)
	if !ok || r.marks.stored != nil {
		return readers, ok
	}
	isBackingOff := r.marks.failing && r.now().Before(r.marks.due)
	return readers, !isBackingOff && r.noteMarking(r.loadMarks(ctx, readers))
}

func (r *Repairs) refilling(id TableID) stale.Mark {
	return stale.Mark{Connector: r.connector, Namespace: id.Namespace, Table: id.Name, Cause: stale.Refilling}
}

// mayRefill reports whether stale.Refilling may replace the mark of a topic. It must not turn an error into a warning.
func (r *Repairs) mayRefill(topic string) bool {
	mark, isMarked := r.marks.stored[topic]
	return !isMarked || mark.Ended()
}

// fillingMarks returns the marks for the followed topics whose missing rows a repair or a snapshot is about to read.
func (r *Repairs) fillingMarks(ctx context.Context, db Database, followed map[string]TableID) stale.Marks {
	marks := stale.Marks{}
	add := func(id TableID) {
		if topic := r.copyTopic(id); topic != "" && r.mayRefill(topic) && !r.Skipped(id) {
			marks[topic] = r.refilling(id)
		}
	}
	for _, j := range r.state.Jobs {
		if j.underWay() && j.need().Missing {
			add(j.id())
		}
	}
	if filler, ok := db.(Filler); ok {
		for _, id := range filler.Unfilled() {
			add(id)
		}
		// Only the marks of the interrupted run show which topics were empty when its snapshot began.
		for topic, mark := range r.marks.stored {
			if id, isFollowed := followed[topic]; isFollowed && mark.Cause == stale.Refilling && filler.InSnapshot() {
				add(id)
			}
		}
	}

	// The cache must not have the mark of a missing topic, because the cluster would ignore that mark.
	var unmarked []string
	for topic := range marks {
		if _, isMarked := r.marks.stored[topic]; !isMarked {
			unmarked = append(unmarked, topic)
		}
	}
	if len(unmarked) > 0 {
		_, ids, _ := r.topicIDs(ctx, unmarked) // after an error, the next poll tries again
		for _, topic := range unmarked {
			if ids[topic] == "" {
				delete(marks, topic)
			}
		}
	}
	return marks
}
