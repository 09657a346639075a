package sql

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/text/errcode"
)

// A gap is a value in a table of change events that the topic does not show, or that SQL cannot hold. Examples are NaN,
// and a large (TOAST) value that an update omitted as unchanged, after compaction has removed the version that had it.
// Reading NULL instead would make count(x) silently differ from the source database.
//
// A gap matters only in a column that the query reads, and only while its row is current, because a later change may
// fill it. So a query over history fails only once it has read all records, a live query fails if a gap lasts, and a
// view reports that it has failed, but keeps reading.

// GapTimeout is how long a live query, or a view that is behind, may have a gap. The delete and the create of a key
// change lie in different partitions, and can leave a gap until both are read.
const GapTimeout = 5 * time.Second

// lostPrefix marks a value as a gap on its way from the scan to the latest node. The text of the cause follows it.
const lostPrefix = "\xff__ottla_lost_value\x00"

func lost(cause error) value.Value { return value.Binary(lostPrefix + cause.Error()) }

const (
	snapshotAdvice = "take an incremental snapshot of the table"
	toastAdvice    = snapshotAdvice + ", and give it REPLICA IDENTITY FULL, which makes each update complete"
)

// gaps receives the rows that a latest node emits, and tracks the gaps in them.
type gaps struct {
	sink
	layout        []*column
	names         []string // of the layout's columns
	keys          []*expr
	keyOf         []eval
	history       bool        // replaced versions stay in use
	final         bool        // only current rows are emitted
	store         store.Store // has the description of each gap as a key
	first         string      // the lowest key of the store, or ""
	mayBeOutdated bool        // a row may have inherited an outdated value when its key changed
	err           error       // of the store
	timer         gapTimer

	isNull func(cause string) (bool, error) // see falseGaps; nil in a persistent query
}

// startTrackingGaps is start for a table whose gaps are errors.
func (l *latest) startTrackingGaps(r *run, out sink) {
	g := &gaps{sink: out, layout: l.from, keys: l.keys, history: l.history, final: !r.Follow && !l.history}
	g.names = each(l.from, l.nameOf)
	g.keyOf = r.compiler(l.from).all(l.keys)
	// A row that is older than an added column may really be NULL in it, which a search of the topic can show. For a
	// view, the planner has searched already.
	if r.task == nil {
		g.isNull = g.scan().falseGaps(r)
	}
	spec := l.tableSpec(r)
	spec.Present = g.present
	spec.ReportOutdated = func(mayBeOutdated bool) { g.mayBeOutdated = mayBeOutdated }
	env := r.stateOf(&l.base)
	rows := engine.CurrentRows(env, spec, g)
	// The gaps are kept in a store, so that a view still knows them after a restart.
	g.store = env.Open()
	g.refresh()
	r.gaps = append(r.gaps, g)
	l.input.start(r, rows)
}

// nameOf returns the name of a column of the table. Only the scan's columns have names, so it traces c through the
// projections above the scan.
func (l *latest) nameOf(c *column) string {
	walk(l.input, func(n node) {
		p, isProjection := n.(*project)
		if !isProjection {
			return
		}
		if i := slices.Index(p.columns, c); i >= 0 && p.exprs[i].col != nil {
			c = p.exprs[i].col
		}
	})
	return c.name()
}

// present replaces the gaps of an emitted row with NULL. It records them for an added row, and forgets them for a
// retracted row.
func (g *gaps) present(row value.Row, retract bool) {
	for i, v := range row {
		// Both markers are bytea values: a lost value, and a connector's placeholder that no earlier version has
		// filled.
		if v.Kind != value.Bytea {
			continue
		}
		cause, hasCause := strings.CutPrefix(v.S, lostPrefix)
		if isUnavailable(v) {
			cause = fmt.Sprintf("an update left the large (TOAST) value of column %s unchanged, and the topic "+
				"has no version with that value; %s", g.names[i], toastAdvice)
		} else if !hasCause {
			continue
		}
		row[i] = value.Value{}
		// A temporal join still uses a replaced version, so the gap in that version stays.
		if hasCause && ((retract && g.history) || g.isReallyNull(cause)) {
			continue
		}
		description := fmt.Sprintf("topic %s, row (%s): %s", g.topic(), g.describeKey(row), cause)
		if retract {
			g.err = cmp.Or(g.err, g.store.Delete(description))
		} else {
			g.err = cmp.Or(g.err, g.store.Put(description, "1"))
		}
		g.refresh()
	}
}

// isReallyNull reports whether a lost value is NULL after all.
func (g *gaps) isReallyNull(cause string) bool {
	if g.isNull == nil {
		return false
	}
	isNull, err := g.isNull(cause)
	g.err = cmp.Or(g.err, err)
	return isNull
}

func (g *gaps) scan() *scan {
	return g.layout[slices.IndexFunc(g.layout, func(c *column) bool { return c.scan != nil })].scan
}

func (g *gaps) topic() string { return g.scan().topic }

func (g *gaps) describeKey(row value.Row) string {
	parts := each(g.keyOf, func(key eval) string { return string(value.AppendJSON(nil, key(row))) })
	return strings.Join(parts, ", ")
}

// refresh caches the first gap of the store, so that failure need not read the store.
func (g *gaps) refresh() {
	g.first = ""
	err := g.store.Scan("", "", func(description, _ string) (bool, error) {
		g.first = strings.Clone(description)
		return false, nil
	})
	g.err = cmp.Or(g.err, err)
}

// failure describes one of the gaps, or is nil.
func (g *gaps) failure() error {
	switch {
	case g.mayBeOutdated:
		return sqlstate.Errorf(sqlstate.DataException,
			"topic %s: a row changed its key while a large (TOAST) value was unchanged, and the topic has got more "+
				"partitions, so the value may be outdated; %s", g.topic(), toastAdvice)
	case g.first != "":
		return errcode.With(errcode.UnknownValue, gapError(g.first))
	}
	return nil
}

func (g *gaps) Push(batch []Change) error {
	// No later record can fill a gap in a final row, so fail before the NULL reaches the result.
	if g.err == nil && g.final {
		g.err = g.failure()
	}
	if g.err != nil {
		return g.err
	}
	return g.sink.Push(batch)
}

func (g *gaps) Advance(watermark int64) error {
	if g.err == nil && watermark == engine.End {
		g.err = g.failure()
	}
	if g.err != nil {
		return g.err
	}
	return g.sink.Advance(watermark)
}

// gapTimer has the time since which a live query has seen a failure that later records may end.
type gapTimer struct{ since time.Time }

// lasting returns failure once failures have been reported without interruption for GapTimeout, and otherwise nil.
func (t *gapTimer) lasting(failure error, now time.Time) error {
	switch {
	case failure == nil:
		t.since = time.Time{}
	case t.since.IsZero():
		t.since = now
	case now.Sub(t.since) >= GapTimeout:
		return failure
	}
	return nil
}

// checkGaps fails a live query whose gaps or failing rows have lasted, once it has read the history.
func (r *run) checkGaps(now time.Time) error {
	if slices.ContainsFunc(r.inputs, func(in *input) bool { return !in.caughtUp }) {
		return nil
	}
	for _, g := range r.gaps {
		if err := g.timer.lasting(g.failure(), now); err != nil {
			return err
		}
	}
	return r.failingTimer.lasting(r.problems.failing.failure(), now)
}

// firstGap returns the failure of the first table that has gaps.
func (r *run) firstGap() error {
	for _, g := range r.gaps {
		if err := g.failure(); err != nil {
			return err
		}
	}
	return nil
}
