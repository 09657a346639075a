package sql

import (
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// severity is what a fault in a record of a table leads to.
type severity byte

const (
	// harmless is a record that is skipped without a warning.
	harmless severity = iota
	// malformed is a record that is no row. It is a gap if its key can be read, and otherwise skipped; see loseRow.
	malformed
	// lostValue is a valid change with a value that its column cannot have. Skipping it would keep an outdated
	// row, so the value is a gap. Without rowFormat.Exact it is NULL, and fails a strict query.
	lostValue
	// invalidValue is a row with a value that its column cannot have. It is treated alike, but fails a strict query.
	invalidValue
	// ambiguousValue fails the query, because all records of its connector are written like this.
	ambiguousValue
)

// What the faults of a table lead to, in warnings.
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
	return malformed
}

// faultValue returns the value of faultColumn: the severity, and then the message. Records are decoded on other
// goroutines than the one that counts problems, so a fault travels with its row.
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
	return f
}

type faultFilter struct {
	sink
	problems *problems
	span     syntax.Span
	fault    int  // the index of faultColumn
	deleted  int  // that of deletedColumn, or -1 if all broken records are skipped
	exact    bool // see rowFormat.Exact
}

func (f *faultFilter) Push(batch []Change) error {
	kept := batch[:0]
	for _, c := range batch {
		fault := c.Value[f.fault]
		if fault.IsNull() || f.exact && severity(fault.S[0]) == lostValue {
			kept = append(kept, c)
			continue
		}
		level := severity(fault.S[0])
		message := syntax.Printable(fault.S[1:])
		if level == ambiguousValue || f.problems.strict && level > malformed {
			return errors.New(message)
		}
		if level == lostValue {
			f.problems.noteOfTable(f.span, becomesNull, message)
			kept = append(kept, c)
		} else if level != harmless {
			f.problems.noteOfTable(f.span, recordSkipped, message)
		}
		if f.deleted >= 0 && isLost(c.Value[f.deleted]) {
			kept = append(kept, c)
		}
	}
	if len(kept) == 0 {
		return nil
	}
	return f.sink.Push(kept)
}

// noteOfTable counts a problem with the records of a table. Of those with one outcome, the first is described.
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
