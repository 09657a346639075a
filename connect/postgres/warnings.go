package postgres

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/text/warnlist"
)

// A database changes while the task runs: a new table is missing from the publication, or an operator adds a missing
// grant. So the stream repeats the check of the set-up (the review) periodically, and this file keeps the warnings in
// the task's status up to date.
//
// There are three kinds of warnings. An event, such as an invalid signal, is shown until the task restarts. A
// condition, such as a missing grant, is shown while it holds. A lasting warning means that a topic differs from its
// table, and is stored in the offset by cdc.Warnings.

const (
	// maxConditions bounds the warnings about conditions in a task's status.
	maxConditions = 40
	// wholeSetup is the key in warnings.conditions for the problems that a review finds. No table has this OID.
	wholeSetup = 0
	// allTopics is the key for the conditions about topics that are waiting for a snapshot.
	allTopics = 1
	// reviewInterval is how often a stream reviews a set-up that had no problem. Only a review notices that a
	// table was dropped or removed from the publication.
	reviewInterval = 10 * time.Second
	// setUpRetry is the pause after a failed change of the publication.
	setUpRetry = 30 * time.Second
	// reviewShare is the minimum ratio of the pause after a review to its duration. It keeps reviews to about 1% of the
	// task's time.
	reviewShare = 100
	// wholeDatabaseFactor allows more frequent reviews with ottla.skip.unfit.tables. A user who captures a whole
	// database expects a new table within seconds, even among a thousand tables.
	wholeDatabaseFactor = 5
)

// warnings holds the events and conditions of a task, and the schedule of its reviews.
type warnings struct {
	events          warnlist.Recent     // stay until the task restarts
	conditions      map[uint32][]string // by table; each stays while it holds
	unreported      bool
	reportedLasting string // the lasting warnings at the last report, as they are stored
	nextReview      time.Time
	earliestReview  time.Time // keeps reviews within their share of the time
}

func (w *warnings) list() []string {
	var conditions []string
	for _, oid := range slices.Sorted(maps.Keys(w.conditions)) {
		conditions = append(conditions, w.conditions[oid]...)
	}
	return append(w.events.List(), warnlist.Limit(conditions, maxConditions, warnlist.InLog)...)
}

// statusWarnings returns all warnings of the task.
func (t *task) statusWarnings() []string {
	return append(t.emitter.Warnings.Messages(), t.warnings.list()...)
}

// hasNewWarnings reports whether the status is out of date.
func (t *task) hasNewWarnings() bool {
	return t.warnings.unreported || t.warnings.reportedLasting != t.emitter.Warnings.Stored()
}

// warn logs an event and shows it in the status.
func (t *task) warn(message string) {
	if t.warnings.events.Add(message) {
		t.env.Log.Warn("change capture needs attention", "reason", message)
		t.warnings.unreported = true
	}
}

// setConditions replaces the conditions of a table, and logs each new message.
func (t *task) setConditions(oid uint32, messages []string) {
	w := &t.warnings
	for _, message := range messages {
		if !slices.Contains(w.conditions[oid], message) {
			t.env.Log.Warn("change capture needs attention", "reason", message)
		}
	}
	w.unreported = w.unreported || !slices.Equal(w.conditions[oid], messages)
	if w.conditions == nil {
		w.conditions = map[uint32][]string{}
	}
	w.conditions[oid] = messages
	if messages == nil {
		delete(w.conditions, oid)
	}
}

// reviewAgain brings the conditions up to date and publishes new tables, if that is due. It takes at
// most a fixed share of the task's time, however large the catalog is.
func (t *task) reviewAgain(ctx context.Context) error {
	start := time.Now()
	if start.Before(t.warnings.nextReview) {
		return nil
	}
	r := inspect(ctx, t.settings, &t.catalog, true)
	took := time.Since(start)
	if t.SkipsUnfit {
		took /= wholeDatabaseFactor
	}
	// The subscribed publications are fixed when replication starts.
	if r.settings != nil && r.server.sendsInserts != t.withInserts {
		return errInsertsChanged
	}
	// Do not create a dropped publication again. The slot's earlier changes could not be decoded with the new
	// publication.
	if r.setup != nil && r.server.publication && connect.Errors(r.problems) == nil {
		// If a table was dropped since the inspection, do not warn. The next review plans without it.
		if err := t.setUp(ctx, r); err != nil && sqlState(err) != undefinedTable {
			r.warn("publication.name",
				"new tables are not published yet, so their rows are missing, and tables that have lost "+
					"their replica identity are not withdrawn: %v", err)
			took = max(took, setUpRetry/reviewShare) // each attempt may stall the stream
		} else {
			r = inspect(ctx, t.settings, &t.catalog, true)
		}
	}
	if ctx.Err() == nil {
		t.noteReview(r, took)
	}
	return nil
}

// reviewSoon makes the next review due as early as its share of the time allows.
func (t *task) reviewSoon() { t.warnings.nextReview = t.warnings.earliestReview }

// noteReview updates the conditions from a review, and schedules the next review.
func (t *task) noteReview(r *review, took time.Duration) {
	var messages []string
	for _, p := range r.problems {
		messages = append(messages, p.Message)
	}
	t.setConditions(wholeSetup, messages)
	if r.settings != nil && t.streams() {
		// Keep an older catalog that the stream has not reached yet. If each review replaced it, a lagging stream would
		// never reach any catalog.
		t.pendingCatalog = cmp.Or(t.pendingCatalog, &r.server)
		if t.position.topicMap != nil {
			obstacle := t.snapshotObstacle(&r.server)
			t.setConditions(allTopics, t.catalogSync(&r.server).streamWarnings(t.position.topicMap, obstacle))
		}
	}

	// Clear the conditions of tables that no longer exist.
	for oid := range t.warnings.conditions {
		if oid > allTopics && r.settings != nil &&
			!slices.ContainsFunc(r.server.tables, func(table tableInfo) bool { return table.oid == oid }) {
			t.setConditions(oid, nil)
		}
	}
	interval := reviewInterval
	if len(t.warnings.conditions) > 0 || t.findsTables || t.SkipsUnfit {
		interval = reportInterval / 2 // due at the next status report
	}
	t.warnings.earliestReview = time.Now().Add(reviewShare * took)
	t.warnings.nextReview = time.Now().Add(max(interval, reviewShare*took))
}
