package sql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/sys/panics"
)

// task runs one stage of a persistent query for one partition, like a task in Kafka Streams. A view of SELECT k,
// count(*) FROM t GROUP BY k has two stages. Tasks of the first decode a partition of t and write to a repartition
// topic; tasks of the second read that topic and write the counts to the view.
//
// A task builds the same operators as an ordinary query, but over durable stores, and the engine's runtime drives it:
// Process for records, Advance for watermarks, Tick for the wall clock, and Flush before each commit. Everything that a
// task needs to continue is committed, so it can be opened again on another runner.
type task struct {
	ctx           topology.Context
	plan          *Plan
	stage         *stage
	run           *run
	scans         []*taskScan               // all read the stage's one topic; a task has either scans or readers
	readers       []*exchangeReader         // parallel to stage.inputs
	records       []kgo.Record              // reused by convert
	pointers      []*kgo.Record             // to the elements of records
	lastRecordAt  int64                     // the wall time of the last record
	warned        bool                      // Tick has reported the likely mistakes
	onRoundNotice func(engine.Round) error  // takes the notices of the readers; may be nil
	tickers       []func() error            // of the operators that follow the wall clock
	onGap         func(task any, gap error) // gets the reason why the results are incomplete, or nil
	gap           string                    // the text of what was last passed to onGap
	onLoss        func(cause string)        // is told when a topic has lost records that the task has read
	onDrops       func(Drops)               // gets the task's drops; may be nil
	late          bool                      // a row has been late since the task was opened
	hasSkipped    bool                      // skipBroken was called since the last commit

	// duplicateKeyError describes a key of the view that several rows have. It may be nil.
	duplicateKeyError func() error
	taskGaps
}

// taskScan is a scan in a task.
type taskScan struct {
	input   // for its warnings
	timeOf  eval
	highest latestRecord
	counted [badKinds]int64 // the bad records that have been reported to the runtime
}

func openTask(p *Plan, s *stage, ctx topology.Context, o TaskOptions) (_ topology.Task, err error) {
	defer panics.Recover(&err)
	t := &task{ctx: ctx, plan: p, stage: s, readers: make([]*exchangeReader, len(s.inputs))}
	t.onGap = o.Gap
	t.onLoss = o.Loss
	t.onDrops = o.Dropped
	// Restore the failures that were saved with the last commit, so that a restart does not hide them.
	t.taskGaps = decodeTaskGaps(ctx.Saved(), p.output.Columns)
	if t.loss != "" {
		t.Lost(t.loss)
	}
	t.run = &run{
		Options:  Options{Follow: true, Registry: o.Registry, Warn: o.Warn},
		ctx:      context.Background(),
		task:     t,
		version1: p.version == 1,
		query:    &Query{source: p.source, functions: p.functions},
		problems: &problems{source: p.source, persistent: true, byKey: map[problemKey]*problem{}},
		// Caches get half of a budget, and durable stores use none of it.
		env: &engine.Env{Budget: store.NewBudget(2 * ctx.CacheBytes()), Batch: topology.MaxBatch, Durable: true},
	}
	t.run.env.Now = ctx.Now
	t.run.problems.raises = p.raises
	t.run.problems.checked = isChecked(p.root)
	// A view counts the rows with errors and goes on, because a later change may correct them. An INSERT stops.
	if p.raises && !o.StopsAtError {
		t.run.problems.failing = &t.failing
	} else if !o.StopsAtError {
		t.run.problems.mixes = &t.failing
	}

	// Build the operators of each output. Their scans and exchanges register themselves through readTopic and
	// readExchange.
	for i, x := range s.outputs {
		if x == nil {
			p.root.start(t.run, newResultWriter(t, i, p))
		} else {
			x.input.start(t.run, newExchangeWriter(t, i, x))
		}
	}
	// The first Advance emits the results that need no record, such as a count of 0.
	for i := range max(len(s.inputs), 1) {
		if err := t.Advance(i, engine.Start); err != nil {
			return nil, err
		}
	}
	if err := t.run.env.Err(); err != nil {
		return nil, err
	}
	t.reportGap(t.firstGap())
	t.reportDrops()
	return t, nil
}

// batchRows returns how many rows of a repartition topic the operators get at once. Their buffers grow to that size and
// keep it, so it follows the task's share of the memory.
func (t *task) batchRows() int {
	const (
		cacheBytesPerRow = 1 << 10
		minRows          = 32
	)
	return int(min(max(t.ctx.CacheBytes()/cacheBytesPerRow, minRows), topology.MaxBatch))
}

// keepsBuffers reports whether the task has enough memory to keep the buffers of its output between commits.
func (t *task) keepsBuffers() bool { return t.batchRows() == topology.MaxBatch }

// opener returns engine.Env.Open for a step. The step's stores share one changelog, and differ in the first byte of
// their keys. That byte counts the calls, so an operator must always open its stores in the same order.
func (t *task) opener(name string) func() store.Store {
	state := &topology.Strings{Store: t.ctx.Store(name), Time: t.ctx.Now}
	next := byte(0)
	return func() store.Store {
		next++
		return store.Prefixed(state, string([]byte{next}))
	}
}

func (t *task) readTopic(s *scan, out sink) {
	in := &taskScan{input: input{scan: s, run: t.run, out: out, decoders: []*decoder{newDecoder(s, t.run.Registry)}}}
	in.highest = latestRecord{time: engine.Start}
	if s.time != nil {
		in.timeOf, in.out = clockOf(t.run, s, out)
	}
	t.scans = append(t.scans, in)
}

func (t *task) readExchange(x *exchange, out sink) {
	for i, input := range t.stage.inputs {
		if input == x {
			t.readers[i] = &exchangeReader{task: t, out: out, width: len(x.layout), timed: timed(x)}
		}
	}
}

func (t *task) Process(input int, batch []topology.Record) (err error) {
	defer panics.Recover(&err)
	t.lastRecordAt = t.ctx.Now()
	if len(t.scans) == 0 {
		return t.readers[input].read(batch)
	}
	records := t.convert(batch)
	lowest := engine.End
	for _, s := range t.scans {
		d := s.decoders[0]
		// After TRUNCATE, the topic still has the old records, which fromStart drops.
		d.decode(s.fromStart(records))
		if d.failure != nil {
			return registryFailure(d.failure)
		}
		// The state of such a plan has doubles without their written digits, and retractions must match it.
		if t.run.version1 {
			dropWrittenDigits(d.batch)
		}
		s.records += int64(len(batch))
		if err := s.checkRecords(d); err != nil {
			return err
		}
		if s.timeOf != nil {
			s.observeAll(d, t.lastRecordAt)
			lowest = min(lowest, s.highest.time)
		}
		if err := s.out.Push(d.batch); err != nil {
			return err
		}
	}
	// The scans of one topic share its watermark, so the lowest of their event times counts.
	if lowest != engine.End && lowest != engine.Start {
		t.ctx.Observe(input, lowest)
	}
	return nil
}

// observeAll tracks the highest event time in the decoded batch, and warns once of a time in the future.
func (s *taskScan) observeAll(d *decoder, now int64) {
	for i, c := range d.batch {
		if v, ok := value.Cast(s.timeOf(c.Value), value.Timestamp); ok {
			t, suspect := s.highest.watermarkTime(v.N, now)
			s.highest.time = max(s.highest.time, t)
			if suspect && !s.warnedOfFuture {
				s.warnedOfFuture = true
				s.run.Warn(futureWarning(s.topic, v.N, d.records[i]))
			}
		}
	}
}

// convert returns the batch in the form that decoders take.
func (t *task) convert(batch []topology.Record) []*kgo.Record {
	if len(t.records) < len(batch) {
		t.records = make([]kgo.Record, len(batch))
		t.pointers = nil
		for i := range t.records {
			t.records[i].Partition = t.ctx.Partition()
			t.pointers = append(t.pointers, &t.records[i])
		}
	}
	for i := range batch {
		from := &batch[i]
		r := &t.records[i]
		r.Key = from.Key
		r.Value = from.Value
		r.Offset = from.Offset
		r.Timestamp = time.UnixMilli(from.Timestamp)
		r.Headers = r.Headers[:0]
		for _, h := range from.Headers {
			r.Headers = append(r.Headers, kgo.RecordHeader(h))
		}
	}
	return t.pointers[:len(batch)]
}

func (t *task) Advance(input int, watermark int64) (err error) {
	defer panics.Recover(&err)
	// Start and End reach every input. Other watermarks reach only the inputs that have an event time; see timed.
	always := watermark == engine.Start || watermark == engine.End
	if len(t.scans) == 0 {
		if r := t.readers[input]; r.timed || always {
			return r.out.Advance(watermark)
		}
	}
	for _, s := range t.scans {
		if err == nil && (s.timeOf != nil || always) {
			err = s.out.Advance(watermark)
		}
	}
	return err
}

// Tick updates the rows that have changed with the wall time. It reports likely mistakes in the query once, when the
// task first pauses.
func (t *task) Tick(now int64) (err error) {
	defer panics.Recover(&err)
	for _, tick := range t.tickers {
		if err := tick(); err != nil {
			return err
		}
	}
	const pause = 1000 // milliseconds without a record
	// Wait for a pause, because a field that the first records lack may still appear in the backlog.
	if t.warned || t.lastRecordAt == 0 || now-t.lastRecordAt < pause {
		return nil
	}
	t.warned = true
	all := t.run.problems.missingMembers()
	for _, s := range t.scans {
		all = append(all, s.missingFields()...)
	}
	for _, w := range all {
		t.run.Warn(fmt.Sprintf("partition %d: %s", t.ctx.Partition(), w.text))
	}
	for _, summary := range t.run.summaries {
		for _, text := range summary() {
			t.run.Warn(text)
		}
	}
	return nil
}

// Flush flushes the operators, and reports the late rows and the problems since the last commit.
func (t *task) Flush() (err error) {
	defer panics.Recover(&err)
	env := t.run.env
	if err := cmp.Or(env.Flush(), t.failure()); err != nil { // rows that were computed since that error may be wrong
		return err
	}
	err = t.ctx.Save(t.encode(t.plan.output.Columns))
	// The task's share of the runner's memory may have changed.
	env.Budget.SetLimit(2 * t.ctx.CacheBytes())

	t.reportGap(t.firstGap())
	t.ctx.Corrected(env.Corrected)
	env.Corrected = 0
	if env.Late > 0 || t.hasSkipped {
		t.hasSkipped = false
		t.reportDrops()
	}
	if env.Late > 0 {
		t.ctx.Late(env.Late)
		env.Late = 0
		if !t.late {
			t.late = true
			t.run.Warn("rows were late, and may be missing from the result; " +
				"SHOW QUERIES counts them and names the topic that has them")
		}
	}

	// The counters are cumulative, so report only their growth since the last commit.
	for kind := range badKinds {
		var most int64 // a record counts once, even if several scans read it
		var cause string
		for _, s := range t.scans {
			if n := s.decoders[0].bad[kind].count - s.counted[kind]; n > 0 {
				s.counted[kind] += n
				most = max(most, n)
				cause = cmp.Or(cause, s.badRecordWarning(kind))
			}
		}
		t.countBad(most, cause)
	}
	for _, p := range t.run.problems.all {
		if p.count > p.counted {
			t.countBad(p.count-p.counted, p.String())
			p.counted = p.count
		}
	}
	return err
}

// failure returns the error after which the task must not commit, if any.
func (t *task) failure() error {
	p := t.run.problems
	stopsAtError := p.raises && p.failing == nil
	// A view can correct a row when its missing value arrives. An INSERT cannot, so it must not commit the NULL.
	if gap := t.run.firstGap(); gap != nil && stopsAtError {
		return p.stoppedBy(gap)
	}
	return p.failure()
}

func (t *task) countBad(n int64, cause string) {
	if n > 0 {
		err := errors.New(cause)
		for range n {
			t.ctx.Bad(err)
		}
	}
}

// reportGap tells the runner when the reason for incomplete results changes. nil means that they are complete.
func (t *task) reportGap(gap error) {
	cause := ""
	if gap != nil {
		cause = gap.Error()
	}
	if cause != t.gap && t.onGap != nil {
		t.gap = cause
		t.onGap(t, gap)
	}
}

func (t *task) reportDrops() {
	if len(t.drops) > 0 && t.onDrops != nil {
		t.onDrops(t.drops)
	}
}

func (t *task) Close() { t.reportGap(nil) }
