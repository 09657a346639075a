package cdc

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/client/cutover"
	"ottla.dev/ottla/internal/client/repair"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/stale"
)

// To a consumer, the topic of a suspended table looks like the topic of a table that does not change, so a SQL query
// would silently return old rows. This file sets a "stale mark" on such a topic in the cluster's metadata (see package
// stale). The mark lasts from when the table is suspended, skipped or excluded until its repair has ended. The
// topics that have lost their tables or still lack their rows get marks too; see ended.go and filling.go.
//
// The marks are not in the offset. A task loads them from the cluster, so it also takes over the marks of a deleted
// connector that it replaces.

const (
	// markInterval is how often the marks are reviewed while the state of the repairs does not change.
	markInterval = 2 * time.Second
	// markRecheck is the shorter interval that applies while a mark is about to be removed.
	markRecheck = 200 * time.Millisecond
	// markBackoff is the pause after a failed request. Such a failure does not stop the capture.
	markBackoff = 15 * time.Second
)

// staleMarks is the task's cache of the marks on its topics.
type staleMarks struct {
	stored  stale.Marks     // nil until they have been read
	removed []TableID       // the tables of ExcludeProperty that have topics
	late    map[TableID]int // the rows of a snapshot until markLate marks the table's new topic
	due     time.Time
	failing bool
	// repaired has the tables whose repairs have ended since the last poll, and whose topics have marks. The status
	// still lists them, or a query right after `ottla connect snapshot` would find the mark.
	repaired []connectstatus.Table
}

// markStaleTopics brings the marks up to date. It returns only errors of the database or of a commit; a failed request
// for the marks is retried later.
func (r *Repairs) markStaleTopics(ctx context.Context, db Database) error {
	m := &r.marks
	readers, ok := r.worker.(repair.Readers)
	// A change of the repairs' state triggers an update at once, except during the backoff.
	if !ok || r.now().Before(m.due) && (m.failing || !r.unsaved) {
		return nil
	}
	m.due = r.now().Add(markInterval)
	isLoaded := m.stored != nil || r.noteMarking(r.loadMarks(ctx, readers))
	followed, err := r.reviewEndings(ctx, db) // the status needs them also in a cluster without marks
	if err != nil || !isLoaded {
		return err
	}
	changes, err := r.markChanges(ctx, db, followed)
	if err != nil || len(changes) == 0 {
		return err
	}
	// Commit first, so that a reader that finds no mark also finds all records of the repair.
	if err := r.commit(ctx, db); err != nil {
		return err
	}
	r.sendMarks(ctx, readers, changes)
	return nil
}

// sendMarks applies changes to the cluster's marks and to their cache.
func (r *Repairs) sendMarks(ctx context.Context, readers repair.Readers, changes stale.Marks) {
	m := &r.marks
	for topics := range slices.Chunk(slices.Sorted(maps.Keys(changes)), stale.MaxChanges) {
		part := stale.Marks{}
		for _, topic := range topics {
			part[topic] = changes[topic]
		}
		if !r.noteMarking(readers.MarkStale(ctx, part)) {
			m.stored = nil // the request may have been applied, so reload the marks
			return
		}
		maps.Copy(m.stored, part)
	}
	maps.DeleteFunc(m.stored, func(_ string, mark stale.Mark) bool { return mark == stale.Mark{} })
}

// noteMarking reports whether a request for the marks succeeded, and starts the backoff if it did not.
func (r *Repairs) noteMarking(err error) bool {
	r.marks.failing = err != nil
	if err == nil {
		return true
	}
	r.marks.due = r.now().Add(markBackoff)
	if !errors.Is(err, operation.ErrUnsupported) && !errors.Is(err, context.Canceled) {
		r.log.Warn("cannot update which topics SQL treats as out of date; retrying", "error", err)
	}
	return false
}

func (r *Repairs) loadMarks(ctx context.Context, readers repair.Readers) error {
	s := r.emitter.settings
	all, err := readers.StaleTopics(ctx)
	var topics []string
	if err == nil && s.Removed != nil {
		topics, err = readers.WritableTopics(ctx)
	}
	if err != nil {
		return err
	}
	r.marks.stored = stale.Marks{}
	for topic, mark := range all {
		// Adopt another connector's mark only on the table's default topic. A topic that transforms chose may be shared
		// with a connector that is still running.
		isOwn := mark.Connector == r.connector || topic == s.Topic(mark.Namespace, mark.Table)
		// The mark of an ended topic is only ever removed by a connector that follows the topic, so any may be loaded.
		if mark.Ended() || mark.Cause == cutover.Abandoned || isOwn && r.route(markedTable(mark)).Topic == topic {
			r.marks.stored[topic] = mark
		}
	}
	// A source does not list excluded tables, so derive their names from the existing topics.
	r.marks.removed = nil
	for _, topic := range topics {
		if id, isTable := r.tableNamedBy(topic); isTable && s.Removed.Match(id.String()) {
			r.marks.removed = append(r.marks.removed, id)
		}
	}
	return nil
}

func markedTable(m stale.Mark) TableID { return TableID{Namespace: m.Namespace, Name: m.Table} }

// uncaptured returns the marks of the tables whose changes are being dropped.
func (r *Repairs) uncaptured() stale.Marks {
	marks := stale.Marks{}
	add := func(id TableID, cause string) {
		mark := stale.Mark{Connector: r.connector, Namespace: id.Namespace, Table: id.Name, Cause: cause}
		// Mark only a topic that is a copy of this table. A displaced table's topic belongs to another table.
		if route := r.route(id); !route.Scattered && !route.Outbox && !r.isDisplaced(id) {
			marks[route.Topic] = mark
		}
	}
	for _, id := range r.marks.removed {
		add(id, stale.Removed)
	}
	for _, t := range r.state.Skipped {
		if t.Outdated {
			add(TableID(t.storedTable), stale.Skipped)
		}
	}
	for _, j := range r.state.Jobs {
		if r.Suspended(j.id()) {
			add(j.id(), stale.Suspended)
		}
	}
	return marks
}

// markChanges returns the marks to change. A zero Mark removes a topic's mark.
func (r *Repairs) markChanges(
	ctx context.Context, db Database, followed map[string]TableID,
) (changes stale.Marks, err error) {
	wanted := r.uncaptured()
	for topic, mark := range r.marks.stored {
		if _, isUncaptured := wanted[topic]; isUncaptured {
			continue
		}
		if mark.Ended() || mark.Cause == cutover.Abandoned {
			wanted[topic] = r.nextEnding(topic, mark, followed)
		} else if wanted[topic], err = r.nextMark(ctx, db, mark); err != nil {
			return nil, err
		}
	}
	for topic, mark := range r.fillingMarks(ctx, db, followed) {
		if other := wanted[topic]; other == (stale.Mark{}) || other.Ended() {
			wanted[topic] = mark
		}
	}
	for topic, mark := range r.ended.topics {
		// A topic that lacks changes from before its end keeps its mark.
		if other := wanted[topic]; other == (stale.Mark{}) || other.Ended() {
			wanted[topic] = mark
		}
	}
	changes = stale.Marks{}
	for topic, mark := range wanted {
		if stored := r.marks.stored[topic]; mark != stored && !r.capturesAbandoned(stored) {
			changes[topic] = mark
		}
	}
	return changes, nil
}

// capturesAbandoned reports whether a mark is about a cut-over away from the database that the task captures. No
// repair from that database brings the topic up to date.
func (r *Repairs) capturesAbandoned(mark stale.Mark) bool {
	return mark.Cause == cutover.Abandoned && mark.Namespace == cutover.Fingerprint(r.emitter.settings.cfg.Original())
}

// nextMark returns the new value of a stored mark that uncaptured no longer lists. It returns the zero Mark once the
// topic is up to date.
func (r *Repairs) nextMark(ctx context.Context, db Database, mark stale.Mark) (stale.Mark, error) {
	id := markedTable(mark)
	isCurable := func(w storedWarning) bool { return w.concerns(id) && w.curable() }
	switch {
	case r.emitter.settings.Removed.Match(id.String()):
		mark.Cause = stale.Removed
		return mark, nil
	case r.Skipped(id):
		mark.Cause = stale.Skipped
		return mark, nil
	case r.jobs[id] != nil, slices.ContainsFunc(r.emitter.Warnings.list, isCurable):
		mark.Connector = r.connector
		mark.Cause = stale.Unrepaired
		return mark, nil
	case mark.Cause == stale.Unrepaired && mark.Connector == r.connector:
		return stale.Mark{}, nil
	}
	// No repair accounts for the mark. Keep it if the table was dropped or belongs to another connector. Otherwise the
	// source's own snapshot replaces the rows, and the mark ends with that snapshot.
	captured, err := db.Tables(ctx)
	if err != nil || !slices.Contains(captured, id) {
		return mark, err
	}
	if facts, err := db.Inspect(ctx, id); err != nil || facts.Later || facts.Unread {
		r.marks.due = r.now().Add(markRecheck)
		return mark, err
	}
	return stale.Mark{}, nil
}
