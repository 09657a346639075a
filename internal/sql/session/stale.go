package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// statesLifetime is how long the states of the views are used, so that a lookup does not read them.
	statesLifetime = time.Second
	// unknownLifetime is the same for an error, and statesTimeout limits the attempt that has ended with it.
	unknownLifetime = 10 * time.Second
	statesTimeout   = 5 * time.Second
)

// viewStates are the states of all views at one time. They are never modified.
type viewStates struct {
	byName map[string]Query
	err    error     // why they are unknown
	asked  time.Time // before they were read
	known  time.Time // after that
}

func (v *viewStates) isFresh() bool {
	if v.err != nil {
		return time.Since(v.known) < unknownLifetime
	}
	return time.Since(v.known) < statesLifetime
}

// stateCache has the last states that a session has read.
type stateCache struct {
	reading sync.Mutex
	last    atomic.Pointer[viewStates]
}

// viewStates returns recent states that were not read before since.
func (s *Session) viewStates(ctx context.Context, since time.Time) *viewStates {
	usable := func(v *viewStates) bool { return v != nil && !v.asked.Before(since) }
	last := s.states.last.Load()
	if usable(last) && last.isFresh() {
		return last
	}
	if !s.states.reading.TryLock() {
		if usable(last) && time.Since(last.known) < catalog.ReportInterval { // one call waits for the new ones
			return last
		}
		s.states.reading.Lock()
	}
	defer s.states.reading.Unlock()
	if last = s.states.last.Load(); usable(last) && last.isFresh() {
		return last
	}

	states := &viewStates{byName: map[string]Query{}, asked: time.Now()}
	readCtx, cancel := context.WithTimeout(ctx, statesTimeout)
	defer cancel()
	queries, err := s.Queries(readCtx)
	for _, q := range queries {
		if q.Kind == catalog.View {
			states.byName[q.Name] = q
		}
	}
	states.err = err
	states.known = time.Now()
	if ctx.Err() == nil { // one call's cancellation is no result for the others
		s.states.last.Store(states)
	}
	return states
}

// observer returns the session that reads the states of the views.
func (c *call) observer() *Session { return cmp.Or(c.Observer, c.Session) }

// checkViews returns an error if a query reads a view that has failed, unless it accepts stale results. It passes what
// else may make a result outdated to warn.
func (c *call) checkViews(ctx context.Context, views []string, warn func(string)) error {
	observer := c.observer()
	started := time.Now()
	states := observer.viewStates(ctx, time.Time{})
	for _, name := range views {
		if states.byName[name].State == catalog.Failed { // it may just have been created again
			states = observer.viewStates(ctx, started)
		}
		switch view := states.byName[name]; {
		case view.State == catalog.Failed && c.options.AllowStale:
			warn(c.describeFailure(ctx, view))
		case view.State == catalog.Failed:
			return staleError(c.describeFailure(ctx, view))
		case view.incomplete && c.options.AllowStale:
			warn(describeFill(view))
		case view.State == StateNoRunner:
			warn(fmt.Sprintf("materialized view %s is not updated, because no SQL runner is running", name))
		}
	}
	isDenied := errors.Is(states.err, kerr.TopicAuthorizationFailed) ||
		(states.err != nil && sqlstate.Of(states.err) == sqlstate.InsufficientPrivilege)
	if isDenied {
		warn(fmt.Sprintf("cannot tell whether a view has failed: that needs Read on the topics %s and %s",
			catalog.Topic, catalog.ReportTopic))
	} else if states.err != nil && ctx.Err() == nil {
		warn(fmt.Sprintf("cannot tell whether a view has failed: %v", states.err))
	}
	return nil
}

// staleError is the error of a query that does not accept stale results.
func staleError(cause string) error {
	return sqlstate.Errorf(sqlstate.ObjectNotInPrerequisiteState, "%s\nTo read its rows as they are, use "+
		"`ottla sql --allow-stale`, or SET ottla.allow_stale = on.", cause)
}

// describeFailure has the cause only if the user could see it in SHOW QUERIES, because it can quote the view's inputs.
func (c *call) describeFailure(ctx context.Context, view Query) string {
	text := "materialized view " + view.Name + " has failed, so its rows may be wrong or missing"
	if c.Observer != nil && c.viewStates(ctx, time.Time{}).err != nil {
		return text + "; SHOW QUERIES shows an administrator why"
	}
	return text + ": " + view.LastError
}

// viewsOf returns the inputs of a query that are, or may be, views.
func (c *call) viewsOf(q *sql.Query) []string {
	if c.tablesAreHidden && c.Observer != nil { // a view that only appends looks like any topic
		return q.Inputs()
	}
	return q.Views()
}

// runWatched runs a query. A live one ends if one of the views fails later.
func (c *call) runWatched(ctx context.Context, q *sql.Query, views []string, out sql.Output) error {
	if !c.options.Follow || c.options.AllowStale || len(views) == 0 {
		return q.Run(ctx, out)
	}
	running, stop := context.WithCancel(ctx)
	var failure error
	var watcher sync.WaitGroup
	watcher.Go(func() {
		defer stop()
		for failure == nil && retry.Sleep(running, catalog.ReportInterval) == nil {
			failure = c.checkViews(running, views, func(string) {}) // only the query's goroutine may warn
		}
	})
	err := q.Run(running, out)
	stop()
	watcher.Wait()
	if failure != nil && errors.Is(err, context.Canceled) {
		return failure
	}
	return err
}
