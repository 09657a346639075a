package runner

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"ottla.dev/ottla/internal/sql"
)

// gaps holds the reasons why the results of a query's tasks are incomplete. Such a query counts as failed, but keeps
// running, because only later records can complete it.
type gaps struct {
	mu     sync.Mutex
	causes map[any]error // by task
	since  time.Time     // when failure first saw a cause
	last   error         // what failure has returned, or at first what an earlier runner has reported
}

// set is sql.TaskOptions.Gap.
func (g *gaps) set(task any, cause error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.causes == nil {
		g.causes = map[any]error{}
	}
	g.causes[task] = cause
	if cause == nil {
		delete(g.causes, task)
	}
}

// isPending reports whether there is a cause that failure does not return yet.
func (g *gaps) isPending() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.causes) > 0 && g.last == nil
}

// failure returns a cause, or nil if there is none, or if the records that the query is behind may soon remove it.
// Only running tasks show their gaps, so until then the last result stands.
func (g *gaps) failure(running bool, lag int64, now time.Time) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !running {
		return g.last
	}
	if len(g.causes) == 0 {
		g.since = time.Time{}
		g.last = nil
		return nil
	}
	if g.since.IsZero() {
		g.since = now
	}
	if lag == 0 || g.last != nil || now.Sub(g.since) >= sql.GapTimeout {
		byText := func(a, b error) int { return cmp.Compare(a.Error(), b.Error()) }
		g.last = slices.MinFunc(slices.Collect(maps.Values(g.causes)), byText)
	}
	return g.last
}

// drops collects the drops of a query's tasks. A task that moves to another runner leaves its drops here, so that they
// are still reported while that runner restores the task's state.
type drops struct {
	mu  sync.Mutex
	all sql.Drops
}

func (d *drops) add(more sql.Drops) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.all = d.all.With(more...)
}

func (d *drops) get() sql.Drops {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.all
}
