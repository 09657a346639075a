package sql

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// A record that was cut off, or whose schema is gone, may have had an amount. Reading its fields as NULL would make a
// sum too low, so such a record is an error for a query that needs its fields. A condition such as amount > 5 cannot
// exclude it, because the amount is unknown. Only a condition on pseudo-columns can, such as _offset <> 17.
//
// Decoders run in parallel, so they only list these records, and the query's goroutine raises the errors.

// badRecord is a record of the current batch that the decoder has noted.
type badRecord struct {
	*kgo.Record
	kind  int
	cause error
}

// readsUndeclared reports whether the scan reads fields that no table decoder has checked.
func (s *scan) readsUndeclared() bool {
	return s.table == nil && !s.upserts && slices.ContainsFunc(s.layout, (*column).isField)
}

// isAlwaysReadable reports whether a column has its value even in a bad record.
func isAlwaysReadable(c *column) bool { return c.pseudo != "" && c.pseudo != typedKeyColumn }

// noteListing marks the scan of SELECT * FROM t if a sample has turned the * into fields. As with any other *, a record
// that is no object must not keep the user from seeing the topic, so it is a row of NULLs, which a warning names. That
// does not hold once a step computes, selects or sorts by a field.
func (q *Query) noteListing() {
	if q.Persistent || q.Target != "" || len(q.scans) != 1 {
		return
	}
	s := q.scans[0]
	lists := s.sampled > 0 && q.selectsStar
	walk(q.root, func(n node) {
		_, isProject := n.(*project)
		switch n.(type) {
		case *scan, *limit, *check:
		case *project, *filter, *sort:
			for _, e := range exprsOf(n) {
				lists = lists && (isProject && (*e).col != nil || (*e).only(isAlwaysReadable))
			}
		default:
			lists = false
		}
	})
	s.lists = lists
}

// keepWrittenDigits turns the numbers of a batch that a double would change into numerics.
func (d *decoder) keepWrittenDigits() {
	for i := range d.values {
		// Only a long number has text. A column of json has kept its spelling already.
		if v := &d.values[i]; v.Kind == value.Double && v.S != "" && !d.layout[i%len(d.layout)].spelled.Known() {
			*v = v.AsWritten()
		}
	}
}

// checkRecords raises the errors of the bad records in the batch of d, and removes the tombstones that the scan skips.
// If an error ends the query, the batch ends before its record, and the caller returns the error after it has pushed
// the rows, which may satisfy a LIMIT. A view removes a broken record instead, since its row of NULLs could raise
// further errors, which would outlast the acceptance of the loss.
func (in *input) checkRecords(d *decoder) (err error) {
	if len(d.noted) == 0 {
		return nil
	}
	if in.passesGuards == nil {
		in.passesGuards = in.run.quietCompiler(in.layout).condition(in.guards...)
	}
	row := 0
	broken := map[*kgo.Record]bool{}
	for _, bad := range d.noted {
		row += slices.Index(d.records[row:], bad.Record) // both are in the order of the batch
		if !in.run.problems.raises || !d.failsAt(bad.kind) {
			continue
		}
		if !in.passesGuards(d.batch[row].Value) {
			if in.run.task == nil { // the user has excluded the record, and needs no warning; a view still counts it
				d.bad[bad.kind].count--
			}
			continue
		}
		// If the topic has the changes of a view, all its records are misread, so that is no loss to accept.
		if in.run.skipsBroken() && bad.kind != viewChange {
			in.run.task.skipBroken(bad.describeFault(in.topic))
			broken[bad.Record] = true
		} else if err = in.run.problems.raiseRecord(bad.describe(in.topic)); err != nil {
			d.records = d.records[:row]
			d.batch = d.batch[:row]
			break
		}
	}
	if in.skipsTombstones || len(broken) > 0 {
		d.removeRecords(func(r *kgo.Record) bool { return in.skipsTombstones && r.Value == nil || broken[r] })
	}
	return err
}

// skipsBroken reports whether the run is that of a view which raises errors. Any other run that does ends at a broken
// record.
func (r *run) skipsBroken() bool { return r.task != nil && r.problems.failing != nil }

func (d *decoder) removeRecords(isRemoved func(*kgo.Record) bool) {
	records := make([]*kgo.Record, 0, len(d.records)) // the old slice belongs to the fetch
	for i, r := range d.records {
		if !isRemoved(r) {
			d.batch[len(records)] = d.batch[i]
			records = append(records, r)
		}
	}
	d.records = records
	d.batch = d.batch[:len(records)]
}

// failsAt reports whether a kind of bad record makes the result of the scan's query wrong.
func (d *decoder) failsAt(kind int) bool {
	switch kind {
	case tombstone: // it has no fields to lose
		return false
	case notObject: // * and _value show such records as they are
		return len(d.fields) > 0 && !d.lists
	case undecodable: // _value shows its bytes, and so may *
		return (len(d.fields) > 0 || d.parses && !d.showsText) && !d.allowStale
	}
	return !d.allowStale
}

func (b badRecord) describe(topic string) string {
	if b.kind == viewChange {
		return describeViewChanges(topic)
	}
	text := b.describeFault(topic) + "; exclude it by a condition on _offset, _partition or _value"
	if b.kind == notObject {
		text += ", such as _value IS JSON OBJECT"
	}
	return text
}

func (b badRecord) describeFault(topic string) string {
	text := fmt.Sprintf("the record at offset %d of partition %d of topic %s has %s",
		b.Offset, b.Partition, topic, describeBadKind(b.kind))
	if b.cause != nil {
		text += " (" + syntax.Printable(b.cause.Error()) + ")"
	}
	return text
}

// raiseRecord is raise for a record, and returns the error if it ends the query. A topic cannot retract a record, so
// otherwise the error counts for good.
func (p *problems) raiseRecord(description string) error {
	if !p.persistent {
		description += ". For NULL and a warning instead, " + nullOnErrorAdvice
	}
	cause := sqlstate.Errorf(sqlstate.DataException, "%s", description)
	if p.failing == nil {
		return p.stoppedBy(cause)
	}
	p.failing.count(1, false, cause)
	return nil
}
