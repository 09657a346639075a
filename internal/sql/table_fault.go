package sql

import (
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file classifies the faults in the records of a table with a key, and reports them. One rule would not suit them
// all. A stray line of text without a key can be skipped with a warning. An update with NaN in one column is a real
// change, and skipping it would keep an outdated row. A decimal in base64 means that the connector's settings make
// every record unreadable.
//
// A gap is a value that is marked as unknown, and fails the queries that read it; see table_gap.go.

// severity classifies a fault in a record of a table, from least to most severe.
type severity byte

const (
	// harmless is a record that is skipped without a warning.
	harmless severity = iota
	// stray is a record with neither a readable key nor fields. It can belong to no row, and is skipped.
	stray
	// malformed is a record that is no row. It is a gap if its key can be read; see loseRow. Otherwise any row may be
	// outdated, so it fails a query. No later record can end that error, so a view notes it as a Drop.
	malformed
	// lostValue is a valid change with a value that its column cannot have. Skipping it would keep an outdated
	// row, so the value is a gap. Without rowFormat.Exact it is NULL, and fails a strict query.
	lostValue
	// invalidValue is a row with a value that its column cannot have. It is treated like malformed, but fails a strict
	// query.
	invalidValue
	// ambiguousValue fails the query, because all records of its connector are written like this.
	ambiguousValue
)

// The outcomes of a table's faults, as warnings word them.
const (
	recordSkipped = "the record was skipped"
	valueMissing  = "the value was NULL"
)

const unavailableCause = "an update left a large (TOAST) value unchanged, and the version with that value " +
	"had not been read; REPLICA IDENTITY FULL on the source table makes each update complete"

// recordFault is why a record cannot be applied to a table as it is.
type recordFault struct {
	severity severity
	cause    string
}

func (f *recordFault) Error() string { return f.cause }

func faultf(s severity, format string, a ...any) error {
	return &recordFault{severity: s, cause: fmt.Sprintf(format, a...)}
}

func severityOf(err error) severity {
	if fault, ok := errors.AsType[*recordFault](err); ok {
		return fault.severity
	}
	if errors.Is(err, errNoChange) {
		return harmless
	}
	// Any other error means that the record could not be decoded.
	return malformed
}

// faultValue returns the value of faultColumn: one byte for the severity, and then the message. Records are decoded in
// parallel, but only the query's goroutine counts problems, so a fault travels with its row.
func faultValue(err error, topic string, r *kgo.Record) value.Value {
	if err == nil {
		return value.Value{}
	}
	return value.Binary(fmt.Sprintf("%ctopic %s, partition %d, offset %d: %v",
		severityOf(err), topic, r.Partition, r.Offset, err))
}

// reportFaults returns an operator that reports the faults in the rows of a table's scan, and removes the rows
// that are to be skipped.
func (s *scan) reportFaults(r *run, out sink) sink {
	at := slices.IndexFunc(s.layout, func(c *column) bool { return c.pseudo == faultColumn })
	f := &faultFilter{sink: out, problems: r.problems, span: s.span, fault: at, deleted: -1, exact: s.table.Exact}
	if r.problems.raises { // broken records are gaps
		f.deleted = slices.IndexFunc(s.layout, func(c *column) bool { return c.pseudo == deletedColumn })
	}
	f.needsKeys = f.deleted >= 0 && (r.task == nil || r.task.plan.needsKeys)
	if r.skipsBroken() {
		f.view = r.task
	}
	return f
}

// readsKeyedTable reports whether the scan decodes the records of a declared table with a key.
func (s *scan) readsKeyedTable() bool {
	return s.table != nil && slices.ContainsFunc(s.layout, func(c *column) bool { return c.pseudo == deletedColumn })
}

// mayHaveFields reports whether a broken record may have been meant as a row or as its deletion.
func mayHaveFields(r *kgo.Record) bool {
	_, hasSchema := decode.FrameOf(r, decode.ValuePart)
	return r.Value == nil || hasSchema || slices.Contains(r.Value, '{')
}

type faultFilter struct {
	sink
	problems *problems
	span     syntax.Span
	fault    int  // the index of faultColumn
	deleted  int  // the index of deletedColumn, or -1 if all broken records are skipped
	exact    bool // a lostValue is a gap, and not NULL with a warning
	// needsKeys means that a broken record without a readable key is an error, unless it is stray.
	needsKeys bool
	view      *task // notes that error, and goes on; nil if the error ends the query
}

// raiseKeyless handles a broken record without a readable key, and returns the error if it ends the query.
func (f *faultFilter) raiseKeyless(message string) error {
	if f.view != nil {
		f.view.skipBroken("a record without a readable key in " + message)
		return nil
	}
	message += "; its key cannot be read, so any row may be outdated"
	if !f.problems.persistent { // stoppedBy has the advice for an INSERT
		message += "; skip such records with --null-on-error, or SET ottla.null_on_error = on"
	}
	return f.problems.stoppedBy(gapError(message))
}

func (f *faultFilter) Push(batch []Change) error {
	kept := batch[:0]
	for _, c := range batch {
		fault := c.Value[f.fault]
		// A gap is reported later, and only if its row is current and the query reads its column.
		if fault.IsNull() || f.exact && severity(fault.S[0]) == lostValue {
			kept = append(kept, c)
			continue
		}
		level := severity(fault.S[0])
		message := syntax.Printable(fault.S[1:])
		if level == ambiguousValue || f.problems.strict && level > malformed {
			return errors.New(message)
		}
		if f.needsKeys && (level == malformed || level == invalidValue) && !isLost(c.Value[f.deleted]) {
			if err := f.raiseKeyless(message); err != nil {
				return err
			}
		}
		if level == lostValue {
			f.problems.noteOfTable(f.span, becomesNull, message)
			kept = append(kept, c)
		} else if level != harmless {
			f.problems.noteOfTable(f.span, recordSkipped, message)
		}
		// A broken record with a readable key goes on, to replace the row's previous version; see loseRow.
		if f.deleted >= 0 && isLost(c.Value[f.deleted]) {
			kept = append(kept, c)
		}
	}
	if len(kept) == 0 {
		return nil
	}
	return f.sink.Push(kept)
}

// noteOfTable counts a problem with the records of a table. Problems with the same outcome share one warning, which
// describes the first.
func (p *problems) noteOfTable(table syntax.Span, outcome, description string) {
	key := problemKey{at: table, outcome: outcome}
	found := p.byKey[key]
	if found == nil {
		found = &problem{first: description, outcome: outcome}
		p.byKey[key] = found
		p.all = append(p.all, found)
	}
	found.count++
}
