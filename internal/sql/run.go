package sql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/sys/panics"
	"ottla.dev/ottla/internal/text/human"
)

// This file runs a query in the calling process; materialized views run as tasks instead (task.go). Run builds the
// operators, and one goroutine then pushes each fetch through them, so they need no locks. For orders JOIN customers
// over existing records, it reads the shorter topic to its end first, so that the join stores only that side. A live
// query has no end, and reads all its topics together.

// Status is the progress of a query.
type Status struct {
	Read, Total int64 // offsets of the history
	Records     int64 // including the records after the history
	OnDisk      int64 // bytes of state
	Late        int64
	// Watermark is the lowest watermark of the scans, or engine.Start. Holder is the partition that it waits for, such
	// as orders-2, or "" if it follows the wall clock. Timed is false if there is no watermark.
	Timed     bool
	Watermark int64
	Holder    string
}

// Output receives the result of a query.
type Output interface {
	// Write must not retain the rows.
	Write(rows []Change) error
	// Flush is called whenever the query is about to wait for records.
	Flush() error
}

// errComplete unwinds the operators when the result is complete.
var errComplete = errors.New("the result is complete")

const (
	progressInterval = 200 * time.Millisecond
	lateInterval     = 10 * time.Second // between warnings of late rows
	defaultBatch     = 1024
)

// run is the state of a running query. It is also the sink of the plan's last operator.
type run struct {
	Options
	ctx       context.Context
	query     *Query
	out       Output
	env       *engine.Env
	scratch   *store.Scratch
	memory    runMemory
	problems  *problems
	shared    sharedWork
	inputs    []*input
	singles   []sink            // the outputs of the SELECTs without FROM, which get one empty row each
	task      *task             // nil unless the query is persistent
	version1  bool              // see compiler.version1
	summaries []func() []string // return the warnings of operators
	limits    int               // the number of LIMITs above the step that is being started
	gaps      []*gaps           // for each table of change events, the values that its topic lacks

	reductions map[*join]*reduction // see join_reduce.go
	joinForms  map[int][]keyForms   // by check.join
	recorded   *store.Share         // the memory of all recordings, or nil; see run_replay.go

	fetched      time.Time       // the time of the last fetch
	failingTimer gapTimer        // of problems.failing
	shown        time.Time       // when Progress was last called
	lateWarned   time.Time       // when late rows were last reported
	lateReported int64           // their number at that time
	warned       map[string]bool // the texts and subjects of the warnings so far
	ended        bool            // the final report is due
}

// Run writes the result to out, and then reports the records and values that it could not use. It
// returns the error of ctx if that ends the query.
func (q *Query) Run(ctx context.Context, out Output) (err error) {
	defer panics.Recover(&err)
	// A query for any few rows of a table first tries the last records of the topic; see scan_tail.go.
	if q.tailRows > 0 {
		if rows := q.resultOfTail(ctx); rows != nil {
			return cmp.Or(out.Write(rows), out.Flush())
		}
	}
	// Remove duplicate members from jsonb results, because clients disagree on which of them counts.
	out = withoutShadowed(out, q.Columns)
	if q.assignment != nil {
		q.assignment.Output = out
		out = q.assignment
	}
	r := q.newRun(ctx, out)
	defer r.scratch.Close()

	q.root.start(r, r)
	if err := r.acquireMemory(); err != nil {
		return err
	}
	defer r.memory.release()
	err = r.readAll()
	if errors.Is(err, errComplete) {
		err = nil
	}
	err = cmp.Or(err, out.Flush())
	if err == nil || r.Follow && ctx.Err() != nil { // cancellation is the normal end of a live query
		r.ended = true
		r.report(time.Now())
		// An error that was too recent to end the query has still left a NULL in the result, so report it now.
		if r.Follow {
			return cmp.Or(r.firstGap(), r.problems.failing.failure(), err)
		}
	}
	return err
}

func (q *Query) newRun(ctx context.Context, out Output) *run {
	r := &run{Options: q.options, ctx: ctx, query: q, out: out, warned: map[string]bool{}, fetched: q.options.Now}
	r.problems = &problems{source: q.source, strict: r.Strict, byKey: map[problemKey]*problem{}}
	r.problems.raises = r.Strict || !r.NullOnError
	// If rows can be retracted, a later record may replace a row with an error, so errors are counted instead of ending
	// the query.
	if q.raises && q.Retracts && !r.Strict {
		r.problems.failing = new(failingRows)
	}
	r.problems.nullOnError = r.NullOnError
	r.problems.checked = true
	r.problems.callLimits = callLimits{ctx: ctx, pool: r.Pool, maxBuilt: r.MaxBuilt, maxSteps: maxCallSteps}
	budget := store.NewBudget(r.Memory)
	r.scratch = store.NewScratch(budget, r.TempFile, r.check)
	r.env = &engine.Env{Budget: budget, Open: r.scratch.Open, Batch: cmp.Or(r.Batch, defaultBatch), Bounded: !r.Follow}
	r.env.Scratch = r.scratch
	r.env.Now = func() int64 { return r.fetched.UnixMilli() }
	return r
}

func (r *run) compiler(layout []*column) compiler {
	c := compiler{functions: r.query.functions, layout: layout, problems: r.problems, version1: r.version1}
	c.shared = &r.shared
	return c
}

// quietCompiler returns a compiler for expressions whose problems are reported elsewhere, or do not matter.
func (r *run) quietCompiler(layout []*column) compiler {
	return compiler{functions: r.query.functions, layout: layout}
}

// stateOf returns the environment for the operator of a step with state, which must be built next. The environment is
// shared, and the next call replaces its Open function.
func (r *run) stateOf(step *base) *engine.Env {
	if r.task != nil {
		r.env.Open = r.task.opener(step.store)
	}
	return r.env
}

// Push receives the rows of the result.
func (r *run) Push(rows []Change) error {
	if err := r.failure(); err != nil {
		return err
	}
	return r.out.Write(rows)
}

func (r *run) Advance(watermark int64) error {
	if watermark == engine.End {
		return cmp.Or(r.failure(), errComplete)
	}
	return r.failure()
}

// failure returns the error that ends the query, if any. Rows that were computed since may be wrong.
func (r *run) failure() error { return cmp.Or(r.problems.failure(), r.ctx.Err()) }

// interruptible returns out with a check for cancellation before each batch. It is for operators that multiply their
// input, where one fetch can take very long.
func (r *run) interruptible(out sink) sink { return checkedSink{out, r} }

type checkedSink struct {
	sink
	run *run
}

func (s checkedSink) Push(batch []Change) error {
	if err := s.run.check(); err != nil {
		return err
	}
	return s.sink.Push(batch)
}

// check reports progress, and returns the failure.
func (r *run) check() error {
	if r.Progress != nil && time.Since(r.shown) >= progressInterval {
		r.shown = time.Now()
		r.Progress(r.status())
	}
	return r.failure()
}

func (r *run) status() Status {
	s := Status{OnDisk: r.scratch.OnDisk(), Late: r.env.Late}
	for _, in := range r.inputs {
		_, _, total := in.reader.Extent()
		s.Read += total - in.remaining
		s.Total += total
		s.Records += in.records
		if in.clock != nil && in.caughtUp && !in.finished && (!s.Timed || in.watermark < s.Watermark) {
			s.Timed = true
			s.Watermark = in.watermark
			s.Holder = ""
			if partition, _ := in.clock.Holder(); partition >= 0 {
				s.Holder = fmt.Sprintf("%s-%d", in.topic, partition)
			}
		}
	}
	return s
}

// readAll reads all inputs. A live query reads them together. Any other query reads them in turn, the shortest first,
// so that a join stores only its smaller side.
func (r *run) readAll() error {
	// Sources without a topic, such as SELECT 1 and the system catalogs, run first and end at once.
	for _, out := range r.singles {
		err := out.Push([]Change{{Value: value.Row{}}})
		if err == nil {
			err = out.Advance(engine.End)
		}
		if err != nil && !errors.Is(err, engine.ErrSatisfied) {
			return err
		}
	}
	if r.Follow {
		return r.read(r.inputs)
	}
	// Of two inputs with equal lengths, such as two scans of a topic, the input below more aggregates is likely to
	// leave fewer rows.
	shorterFirst := func(a, b *input) int {
		return cmp.Or(cmp.Compare(a.remaining, b.remaining), cmp.Compare(b.aggregated, a.aggregated))
	}
	inputs := slices.SortedStableFunc(slices.Values(r.inputs), shorterFirst)
	r.planReplays(inputs)
	for _, in := range inputs {
		if err := r.readOrReplay(in); err != nil {
			return err
		}
	}
	return nil
}

// read processes the fetches of the inputs until all have finished.
func (r *run) read(inputs []*input) error {
	if len(inputs) == 1 && inputs[0].isLookup() {
		return r.readLookup(inputs[0])
	}
	if len(inputs) == 1 && inputs[0].isCached() {
		return r.readCached(inputs[0])
	}
	var pollers sync.WaitGroup
	defer pollers.Wait() // runs after the deferred cancellations below
	fetches := make(chan polled)
	for _, in := range inputs {
		ctx, cancel := context.WithCancel(r.ctx)
		defer cancel()
		in.cancel = cancel
		pollers.Go(func() { in.poll(ctx, fetches) })
	}
	ticker := time.NewTicker(progressInterval)
	defer ticker.Stop()
	for slices.ContainsFunc(inputs, func(in *input) bool { return !in.finished }) {
		var err error
		select {
		case f := <-fetches:
			err = r.process(f)
		case <-ticker.C: // report progress even while no fetch arrives
		case <-r.ctx.Done():
		}
		if err == nil {
			err = cmp.Or(r.out.Flush(), r.check())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// readLookup processes records that are already in memory. A goroutine would take longer than most lookups.
func (r *run) readLookup(in *input) error {
	in.cancel = func() {}
	f, err := in.reader.Poll(r.ctx)
	return r.process(polled{f, in, err})
}

func (r *run) process(f polled) error {
	if f.from.finished { // its poller was canceled, and may still have sent a fetch or an error
		return nil
	}
	if f.err != nil {
		return cmp.Or(r.ctx.Err(), f.err)
	}
	for _, w := range f.Warnings {
		r.Warn(w)
	}
	// The limit on large computed values applies to each fetch separately.
	r.problems.builtBytes = 0
	r.fetched = f.Time
	err := f.from.process(f.Fetch)
	r.accountFor(f.Fetch)
	if f.Reuse != nil && f.Remaining > 0 {
		f.Reuse(f.Records)
	}
	// The operators need no more rows from this input, as after a LIMIT. Other inputs may still be needed.
	if errors.Is(err, engine.ErrSatisfied) {
		f.from.finished = true
		err = nil
		f.from.cancel()
	}
	if err == nil && r.Follow {
		r.report(f.Time)
		err = r.checkGaps(f.Time)
	}
	return err
}

// warning describes a problem as counted so far. Its subject identifies it, and stays the same when the counts in its
// text grow.
type warning struct{ subject, text string }

func (r *run) warnings() (all []warning) {
	historyRead := true
	for _, in := range r.inputs {
		// A field or member that is missing so far may still appear in the rest of the history.
		if in.caughtUp || !r.Follow || r.ended {
			all = append(all, in.warnings()...)
		} else {
			historyRead = false
		}
	}
	if historyRead {
		all = append(all, r.problems.missingMembers()...)
	}
	for _, p := range r.problems.all {
		all = append(all, warning{p.first, p.String()})
	}
	for _, summary := range r.summaries {
		for _, text := range summary() {
			all = append(all, warning{text, text})
		}
	}
	return all
}

// report prints the warnings. A live query may never end, so it also reports each subject when it
// first occurs, and late rows from time to time.
func (r *run) report(now time.Time) {
	for _, w := range r.warnings() {
		// While the query runs, each subject is reported once. At the end it is reported again if its count has
		// changed.
		if !r.warned[w.text] && (r.ended || !r.warned[w.subject]) {
			r.warned[w.text] = true
			r.warned[w.subject] = true
			r.Warn(w.text)
		}
	}
	if r.env.Late > r.lateReported && (r.ended || now.Sub(r.lateWarned) >= lateInterval) {
		r.lateReported = r.env.Late
		r.lateWarned = now
		watermarks := each(r.inputs, (*input).describeWatermark)
		r.Warn(fmt.Sprintf(
			"%s late so far, and may be missing from the result%s; --grace sets how long to wait (now %v), "+
				"and with --corrections late rows correct their windows",
			human.Count(r.env.Late, "row was", "rows were"), strings.Join(slices.Compact(watermarks), ""), r.Grace))
	}
}
