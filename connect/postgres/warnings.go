package postgres

import (
	"context"
	"maps"
	"slices"
	"time"
)

const (
	// maxWarnings bounds the warnings in a task's status.
	maxWarnings = 20
	// wholeSetup stands for the OID of a table in the conditions that a review finds.
	wholeSetup = 0
	// reviewInterval is how often a stream reviews a set-up that had no problem.
	reviewInterval = 30 * time.Second
)

// warnings are what a task's status shows.
type warnings struct {
	events     []string            // stay until the task restarts
	conditions map[uint32][]string // by table; each stays while it holds
	unreported bool
	nextReview time.Time
}

func (w *warnings) list() []string {
	all := slices.Clone(w.events)
	for _, oid := range slices.Sorted(maps.Keys(w.conditions)) {
		all = append(all, w.conditions[oid]...)
	}
	return all[:min(len(all), 2*maxWarnings)]
}

// warn logs an event and shows it in the status.
func (t *task) warn(message string) {
	w := &t.warnings
	if slices.Contains(w.events, message) {
		return
	}
	t.env.Log.Warn("change capture needs attention", "reason", message)
	if len(w.events) < maxWarnings {
		w.events = append(w.events, message)
		w.unreported = true
	}
}

// setConditions replaces the warnings about a table, and logs those that are new.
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

// reviewAgain brings the conditions up to date, if that is due. It changes nothing on the server,
// and takes at most a hundredth of the task's time, however large the catalog is.
func (t *task) reviewAgain(ctx context.Context) {
	start := time.Now()
	if start.Before(t.warnings.nextReview) {
		return
	}
	r := inspect(ctx, t.settings, &t.catalog)
	if ctx.Err() == nil {
		r.unpublished()
		t.noteReview(r, time.Since(start))
	}
}

func (t *task) noteReview(r *review, took time.Duration) {
	var messages []string
	for _, p := range r.problems {
		messages = append(messages, p.Message)
	}
	t.setConditions(wholeSetup, messages)
	for oid := range t.warnings.conditions {
		if oid != wholeSetup && r.settings != nil &&
			!slices.ContainsFunc(r.server.tables, func(table tableInfo) bool { return table.oid == oid }) {
			t.setConditions(oid, nil)
		}
	}
	interval := reviewInterval
	if len(t.warnings.conditions) > 0 {
		interval = reportInterval / 2 // so with the next report
	}
	t.warnings.nextReview = time.Now().Add(max(interval, 100*took))
}
