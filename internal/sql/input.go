package sql

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sys/panics"
	"ottla.dev/ottla/internal/text/human"
)

// maxDecoders limits the decoding goroutines of a scan. A single goroutine runs the operators on all their rows.
const maxDecoders = 8

// input feeds the records of one scan to its operators, in a query that is not persistent. One goroutine polls the
// reader, several decode a fetch in parallel, and the query's goroutine pushes the rows in their original order.
//
// For a live query, input also advances the watermark, the event time up to which windows are closed. It does not do so
// within the history, the records that existed at the start. Otherwise a fetch with Friday's records would close the
// windows for Monday's records that are still to be read.
type input struct {
	*scan
	run       *run
	out       sink
	decoders  []*decoder
	pushed    []*kgo.Record // of the batch that the operators are processing
	records   int64
	remaining int64 // offsets of the history
	cancel    context.CancelFunc
	finished  bool // the history has ended, or the operators need no more
	// aggregated is the number of aggregates that its rows pass through.
	aggregated int
	// steps are the steps above it that may have copies, from the top down; see run_copies.go.
	steps     []*stepCopy
	isLimited bool // a LIMIT above it may end it early
	// passesGuards tests scan.guards. It is nil until a record is bad.
	passesGuards func(value.Row) bool

	// The following are for live queries.
	caughtUp       bool          // the history is read; until then the watermark waits, so nothing is late
	clock          *engine.Clock // nil if the scan has no time
	timeOf         eval
	latest         map[int32]*latestRecord // by partition
	watermark      int64
	origin         latestRecord // the record that set the watermark; its partition is -1 for the wall clock
	warnedOfFuture bool         // a record from the future has been reported
	moved          time.Time    // when the watermark last advanced
	warned         bool         // the user has been warned that the watermark is stuck
}

func newInput(r *run, s *scan, out sink) *input {
	in := &input{scan: s, run: r, out: out, watermark: engine.Start, isLimited: r.limits > 0}
	_, _, in.remaining = s.reader.Extent()
	decoders := 1
	// An index lookup has few records, and a cached table has none to decode.
	if !s.isLookup() && !s.isCached() {
		decoders = min(runtime.GOMAXPROCS(0), maxDecoders)
	}
	for range decoders {
		d := newDecoder(s, r.Registry)
		// A table with a key never accepts records without their schemas, because other queries may share its cached
		// rows.
		d.allowStale = r.AllowStale && !s.upserts
		in.decoders = append(in.decoders, d)
	}
	if s.time != nil {
		in.clock = engine.NewClock(r.Grace.Milliseconds(), r.Idle.Milliseconds())
		in.timeOf, in.out = clockOf(r, s, out)
		in.latest = map[int32]*latestRecord{}
	}
	return in
}

type polled struct {
	Fetch
	from *input
	err  error
}

// poll sends fetches until the history ends, if the query is not live, or until an error.
func (in *input) poll(ctx context.Context, to chan<- polled) {
	for {
		var f Fetch
		err := panics.Call(func() (err error) {
			f, err = in.reader.Poll(ctx)
			return err
		})
		select {
		case to <- polled{f, in, err}:
		case <-ctx.Done():
			return
		}
		if err != nil || f.Remaining == 0 && !in.run.Follow {
			return
		}
	}
}

// process decodes a fetch, pushes its rows, and then advances the watermark.
func (in *input) process(f Fetch) error {
	now := f.Time.UnixMilli()
	// The clock needs to know which partitions are idle, so that they do not hold the watermark back.
	if in.clock != nil {
		for _, p := range f.Partitions {
			in.clock.Report(p.ID, now, p.Active, p.AtEnd)
		}
	}
	for records := f.Records; len(records) > 0; {
		var used []*decoder
		used, records = in.decode(records)
		for _, d := range used {
			if d.failure != nil {
				return registryFailure(d.failure)
			}
			if d.bad[viewChange].count > 0 && !in.run.AllowStale {
				return sqlstate.Errorf(sqlstate.ObjectNotInPrerequisiteState,
					"%s; to read its records as rows, use --allow-stale, or SET ottla.allow_stale = on",
					in.badRecordWarning(viewChange))
			}
			in.records += int64(len(d.batch))
			badRecord := in.checkRecords(d)
			in.pushed = d.records
			if err := in.push(d.batch, d.records, f.Time); err != nil {
				return err
			}
			if err := cmp.Or(in.run.check(), badRecord); err != nil {
				return err
			}
		}
	}

	// Partitions of the history are read in no common order of time, so the watermark moves only after it.
	in.remaining = f.Remaining
	switch {
	case f.Remaining > 0 && !in.caughtUp:
		return nil
	case !in.run.Follow:
		in.finished = true
		return in.out.Advance(engine.End)
	case !in.caughtUp:
		in.caughtUp = true
		in.moved = f.Time
		// The first Advance emits the results that need no record, such as a count of 0.
		if err := in.out.Advance(engine.Start); err != nil {
			return err
		}
	}
	if in.clock == nil {
		return nil
	}
	in.warnIfHeld(f.Time)
	return in.advance(in.clock.Watermark(now), f.Time)
}

// decode gives the next batches of records to the decoders, and returns the used decoders in the order of the records.
// The last batch is decoded on this goroutine, so a small fetch starts no goroutine.
func (in *input) decode(records []*kgo.Record) (used []*decoder, rest []*kgo.Record) {
	// A batch of wide rows is shorter, so that its values stay in the processor's cache on their way through the operators.
	const mostValues = 16 << 10
	size := min(in.run.env.Batch, mostValues/max(len(in.layout), 1)+1)
	var wg panics.Group
	defer wg.Wait()
	for i, d := range in.decoders {
		batch := records[:min(len(records), size)]
		if records = records[len(batch):]; len(records) == 0 || i == len(in.decoders)-1 {
			d.decode(batch)
			return in.decoders[:i+1], records
		}
		wg.Go(func() { d.decode(batch) })
	}
	return nil, nil
}

// push passes rows to the operators. It splits the batch wherever the watermark advances, so that whether a row is late
// does not depend on how the records were batched.
func (in *input) push(batch []Change, records []*kgo.Record, now time.Time) error {
	start := 0
	for i := 0; in.clock != nil && i < len(batch); i++ {
		// A row without a valid time does not move the watermark. The step that uses the time reports it.
		if t, ok := value.Cast(in.timeOf(batch[i].Value), value.Timestamp); ok {
			in.observe(records[i], t.N, now)
		}
		if !in.caughtUp {
			continue
		}
		if w := in.clock.Watermark(now.UnixMilli()); w > in.watermark {
			if err := in.out.Push(batch[start : i+1]); err != nil {
				return err
			}
			if err := in.advance(w, now); err != nil {
				return err
			}
			start = i + 1
		}
	}
	if start == len(batch) {
		return nil
	}
	return in.out.Push(batch[start:])
}

func (in *input) advance(watermark int64, now time.Time) error {
	if watermark <= in.watermark {
		return nil
	}
	in.watermark = watermark
	in.moved = now
	in.warned = false
	in.findOrigin()
	return in.out.Advance(watermark)
}

// warnIfHeld names a partition that keeps the watermark from advancing although others are ahead.
func (in *input) warnIfHeld(now time.Time) {
	const limit = 15 * time.Second
	if partition, behind := in.clock.Holder(); behind && !in.warned && now.Sub(in.moved) >= limit {
		in.warned = true
		in.run.Warn(fmt.Sprintf("the watermark has not advanced for %v, because it waits for %s-%d; see --idle",
			limit, in.topic, partition))
	}
}

// bad sums the decoders' counts of one kind of bad records, and keeps the earliest example.
func (in *input) bad(kind int) (all badRecords) {
	for _, d := range in.decoders {
		b := d.bad[kind]
		if b.count > 0 &&
			(all.count == 0 || b.partition < all.partition || b.partition == all.partition && b.offset < all.offset) {
			b, all = all, b // keep the earlier example; the counts are added either way
		}
		all.count += b.count
	}
	return all
}

// badRecordWarning returns the warning for one kind of bad records, or "" if none is due.
func (in *input) badRecordWarning(kind int) string {
	b := in.bad(kind)
	if b.count == 0 {
		return ""
	}
	if d := in.decoders[0]; kind == notObject && d.showsText && len(d.fields) == 0 && b.count >= in.records {
		return "" // the topic has only text, and * shows it
	}
	if kind == viewChange {
		return describeViewChanges(in.topic)
	}
	what := describeBadKind(kind)
	lost := "all fields"
	if kind == undecodableKey {
		lost = "the members of _key"
	}
	text := fmt.Sprintf("topic %s: %s %s, so %s are NULL (for example partition %d, offset %d)",
		in.topic, human.Count(b.count, "record has", "records have"), what, lost, b.partition, b.offset)
	if b.cause != nil {
		text += ": " + syntax.Printable(b.cause.Error())
	}
	if kind == notObject {
		text += "; _value has the text"
	}
	return text
}

func describeViewChanges(topic string) string {
	return fmt.Sprintf(
		"topic %s has the changes of a materialized view, so old versions and deletions are read as rows; "+
			"for the current rows, query the view, or declare a table with the view's columns: "+
			"CREATE TABLE name (%s, …) WITH (topic = '%[1]s')", topic, recordKeyColumn)
}

func describeBadKind(kind int) string {
	return [badKinds]string{
		"a null value (tombstone)",
		"a value that is not a JSON object",
		"a value that cannot be decoded with its schema",
		"a key that cannot be decoded with its schema",
	}[kind]
}

// warnings lists the records without fields, and the fields that no record had.
func (in *input) warnings() (all []warning) {
	for kind := range badKinds {
		if text := in.badRecordWarning(kind); text != "" {
			all = append(all, warning{fmt.Sprint(in.topic, " ", kind), text})
		}
	}
	return append(all, in.missingFields()...)
}

func (in *input) missingFields() (all []warning) {
	if in.isLookup() { // the records of other keys may have the field
		return nil
	}
	for i, f := range in.decoders[0].fields {
		if in.records > 0 && !slices.ContainsFunc(in.decoders, func(d *decoder) bool { return d.fields[i].seen }) {
			subject := fmt.Sprintf("topic %s: no record had the field %s", in.topic, in.layout[f.index].name())
			all = append(all, warning{
				subject,
				fmt.Sprintf("%s, so it was always NULL (%s read)%s",
					subject, human.Count(in.records, "record", "records"), f.advice()),
			})
		}
	}
	return all
}
