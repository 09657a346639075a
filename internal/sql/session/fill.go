package session

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/human"
)

const (
	// fillTimeout is how long a query waits for a new view, and runnerTimeout how long of that for a runner to appear.
	fillTimeout   = 10 * time.Second
	runnerTimeout = 3 * time.Second
	fillPoll      = 50 * time.Millisecond
)

// planFilled is plan, but first waits for the views of the query to be filled, and to get through an outage of the
// schema registry. A live query gets their rows anyway.
func (c *call) planFilled(ctx context.Context, statement syntax.Statement) (*sql.Query, error) {
	if c.options.Follow || c.options.AllowStale || statement.Explain || statement.Kind == syntax.CreateView {
		return c.plan(ctx, statement)
	}
	started := time.Now()
	waited := false
	c.options.BeforeRead = func(ctx context.Context, q *sql.Query) error {
		for _, name := range c.inputsOf(q).possibleViews() {
			if c.isFilled(ctx, name, q.ViewID(name)) {
				continue
			}
			waited = true
			if err := c.awaitFill(ctx, name, started); err != nil {
				return err
			}
		}
		return c.awaitInputs(ctx, c.inputsOf(q), started)
	}
	q, err := c.plan(ctx, statement)
	if err != nil || !waited || !c.tablesAreHidden {
		return q, err
	}
	// Without the catalog, the planner has recognized the view by its records, and there may have been none.
	q.Close()
	c.options.Source = c.source()
	return c.plan(ctx, statement)
}

// isFilled is false if the recent states show a view as incomplete, or are from before it was created. id may be "".
func (c *call) isFilled(ctx context.Context, name, id string) bool {
	states := c.observer().inputStates(ctx, time.Time{})
	view := states.byName[name]
	isNew := id != "" && id != view.ID && states.err == nil
	return !view.lacksRows() && !isNew
}

// awaitFill returns an error unless a view is filled soon after the start of a query. A client of the PostgreSQL
// protocol waits for as long as the view makes progress, because dbt tests a large view as soon as it has created it. The
// statement's timeout limits that wait.
func (c *call) awaitFill(ctx context.Context, name string, started time.Time) error {
	var lag int64
	since := started
	for range retry.Every(fillPoll).Loop(ctx) {
		view := c.observer().inputStates(ctx, since).byName[name]
		if c.options.Session.Typed && view.State == catalog.Running && view.Lag != lag {
			lag = view.Lag
			started = time.Now()
		}
		timeout := fillTimeout
		if view.Unattended {
			timeout = runnerTimeout
		}
		switch {
		case view.State == catalog.Failed:
			return staleError(outdated(c.describeFailure(ctx, name, view)))
		case !view.lacksRows():
			return nil
		case time.Since(started) >= timeout:
			return staleError(outdated(describeFill(name, view)))
		}
		since = time.Now() // queries that wait together share the states that any of them reads
	}
	return ctx.Err()
}

// fillOrDrop ends CREATE MATERIALIZED VIEW as PostgreSQL does: with a filled view, or with an error and no view if its
// query fails for the existing rows. dbt would otherwise report a broken model as built, and would only refresh the old
// definition after the model has been corrected.
func (c *call) fillOrDrop(ctx context.Context, view catalog.Entry) error {
	err := c.awaitFill(ctx, view.Name, time.Now())
	state := c.observer().inputStates(ctx, time.Time{}).byName[view.Name]
	if err == nil || state.State != catalog.Failed {
		return err
	}
	failure := c.describeFailure(ctx, view.Name, state)
	entries, err := c.listedEntries(ctx)
	if stored, _ := find(entries, view.Name); stored.ID == view.ID { // only the stored entry has the ID of the topic
		err = c.remove(ctx, stored)
	}
	if err != nil {
		return errors.Join(outdated(failure), err)
	}
	return outdated(failure + "\nThe view was dropped.")
}

// isIncomplete reports whether a view is yet to be filled.
func isIncomplete(e catalog.Entry, reports []catalog.Report) bool {
	return e.AwaitsFill && !slices.ContainsFunc(reports, func(r catalog.Report) bool {
		p, found := r.Queries[e.Key()]
		return found && p.IsFilled()
	})
}

// lacksRows reports whether a view lacks rows that it should soon have.
func (s InputState) lacksRows() bool { return s.Incomplete || s.State == catalog.Waiting }

func describeFill(name string, view InputState) string {
	text := "materialized view " + name + " is incomplete: "
	switch {
	case view.Unattended:
		return text + NoRunner
	case view.State == catalog.Waiting:
		return text + "it is waiting for the schema registry; try again later, or see SHOW QUERIES"
	case view.State != catalog.Running:
		return text + "its query is still " + view.State + "; try again later, or see SHOW QUERIES"
	}
	return text + fmt.Sprintf("it is still being filled, and its lag is %s; try again later, or see SHOW QUERIES",
		human.Count(view.Lag, "offset", "offsets"))
}
