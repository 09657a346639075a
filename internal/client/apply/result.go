package apply

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/client/apply/plan"
)

// startupTime is how long a connector must run before it counts as started. A task is RUNNING while it opens its
// files and connections, which is where most fail.
const startupTime = 2 * time.Second

// A Condition is the state of a connector or view that is not simply at work.
type Condition struct {
	Starting bool
	// Failure is the cause, if it has failed.
	Failure string
}

// conditions reads the state of the connectors and views that the files want to run.
func (r *Run) conditions(ctx context.Context) (map[manifest.Key]Condition, error) {
	all := map[manifest.Key]Condition{}
	for name, connector := range r.want.Connectors {
		if connector.State != manifest.Running {
			continue
		}
		status, err := r.cluster.connectorStatus(ctx, name)
		if err != nil {
			return nil, err
		}
		all[manifest.Key{Kind: manifest.Connectors, Name: name}] = conditionOf(status)
	}

	isQuery := func(view manifest.View) bool { return view.IsMaterialized() }
	if !slices.ContainsFunc(slices.Collect(maps.Values(r.want.Views)), isQuery) {
		return all, nil
	}
	views, err := r.cluster.SQL.Conditions(ctx)
	for name := range r.want.Views {
		all[manifest.Key{Kind: manifest.Views, Name: name}] = views[name]
	}
	return all, err
}

func (r *Run) setFailures(conditions map[manifest.Key]Condition) {
	r.Failures = nil
	add := func(kind manifest.Kind, wanted []string) {
		for _, name := range wanted {
			key := manifest.Key{Kind: kind, Name: name}
			if cause := conditions[key].Failure; cause != "" {
				r.Failures = append(r.Failures, plan.Note{Key: key, Text: r.redact(errors.New(cause)).Error()})
			}
		}
	}
	add(manifest.Connectors, names(r.want.Connectors))
	add(manifest.Views, names(r.want.Views))
}

// awaitResult waits for the connectors and views that were written to start, and then updates Failures.
func (r *Run) awaitResult(ctx context.Context, outcomes map[*plan.Change]Outcome) {
	written := slices.DeleteFunc(slices.Clone(r.Changes), func(c *plan.Change) bool {
		runs := c.Kind == manifest.Connectors || c.Kind == manifest.Views
		return !runs || c.Action == plan.Delete || outcomes[c].Status != Done
	})
	if len(written) == 0 {
		return
	}

	var conditions map[manifest.Key]Condition
	var err error
	var started time.Time // since when none has been starting
	poll(ctx, r.cluster.Timeout, func() bool {
		conditions, err = r.conditions(ctx)
		isPending := func(c *plan.Change) bool {
			mayBeOutdated := c.Action == plan.Update && conditions[c.Key].Failure != ""
			return conditions[c.Key].Starting || mayBeOutdated
		}
		if err != nil || slices.ContainsFunc(written, isPending) {
			started = time.Time{}
			return false
		}
		if started.IsZero() {
			started = time.Now()
		}
		mayStillFail := func(c *plan.Change) bool {
			condition, runs := conditions[c.Key]
			return c.Kind == manifest.Connectors && runs && condition.Failure == ""
		}
		return time.Since(started) >= startupTime || !slices.ContainsFunc(written, mayStillFail)
	})
	if err != nil {
		r.addNote(written[0].Key, "its state could not be read: %v", r.redact(err))
		return
	}
	r.setFailures(conditions)
	for _, c := range written {
		if conditions[c.Key].Starting {
			r.addNote(c.Key, "it has not started its tasks after %v", r.cluster.Timeout)
		}
	}
}
