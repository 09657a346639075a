package sql

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/syntax"
)

// Options are the settings of a query.
type Options struct {
	Source Source
	// Registry converts a value in the wire format of a schema registry to typed JSON (see
	// value.Items). It must be safe for concurrent use, and may be nil.
	Registry func([]byte) ([]byte, error)
	Now      time.Time // the value of now()
	Strict   bool

	Follow      bool
	Grace, Idle time.Duration // as for engine.Clock

	Memory   int64 // the budget for state, in bytes
	TempFile func() (engine.File, error)
	Batch    int // the number of rows that are processed together; 0 means 1,024

	// MaxBuilt limits the bytes of large values that functions return for one fetch of records. That
	// memory is not part of the state. 0 means no limit.
	MaxBuilt int64

	// Warn and Progress are called by the goroutine of Run. Progress may be nil.
	Warn     func(string)
	Progress func(Status)
}

// Column is a column of a result.
type Column struct {
	Name string
	// Star means that the value is an object or NULL, whose members are the actual columns.
	Star bool
}

// Query is a statement that is ready to run once.
type Query struct {
	Columns []Column
	// Retracts reports whether rows of the result may be retracted.
	Retracts bool

	options Options
	source  string
	root    node
	scans   []*scan
}

// Prepare plans a statement and fixes the end of the history that it reads. The caller must close
// the query. A fault in the statement is a *syntax.Error.
func Prepare(ctx context.Context, s syntax.Statement, o Options) (*Query, error) {
	b := &binder{source: s.Source, now: o.Now.UnixMilli(), topics: sync.OnceValues(func() ([]string, error) { return o.Source.Topics(ctx) })}
	p := b.query(s.Query, nil)
	if b.err != nil {
		return nil, b.err
	}
	q := &Query{options: o, source: s.Source}
	last := p.node
	if projection, ok := last.(*project); ok {
		last = projection.input
	}
	if l, ok := last.(*limit); ok {
		l.last = true
	}
	q.root = p.node.push(nil)
	if o.Follow {
		q.Retracts = q.root.follow(b)
	}
	if b.err != nil {
		return nil, b.err
	}
	// A column may be selected twice, but has only one place in a layout.
	result := &project{base: b.base(s.Query.Span), input: q.root}
	for _, out := range p.outputs {
		q.Columns = append(q.Columns, Column{out.name, out.star})
		result.columns, result.exprs = append(result.columns, result.newColumn()), append(result.exprs, ref(out.col, result.span))
	}
	q.root = result
	q.root.prune(result.columns)
	if q.scans = q.scansOf(q.root); len(q.scans) > maxScans {
		return nil, syntax.Errorf(s.Source, q.scans[maxScans].span, "query too large: the limit is %d scans of topics", maxScans)
	}
	for _, s := range q.scans {
		reader, err := o.Source.Open(ctx, s.request(q.source, o.Follow))
		if err != nil {
			q.Close()
			return nil, err
		}
		s.reader = reader
	}
	return q, nil
}

func (q *Query) scansOf(n node) (all []*scan) {
	if s, ok := n.(*scan); ok {
		return []*scan{s}
	}
	_, inputs := n.describe(q)
	for _, input := range inputs {
		all = append(all, q.scansOf(input)...)
	}
	return all
}

// Close releases the readers.
func (q *Query) Close() {
	for _, s := range q.scans {
		if s.reader != nil {
			s.reader.Close()
		}
	}
}

// Explain returns the steps of the plan, each above its indented inputs.
func (q *Query) Explain() (lines []string) {
	var add func(n node, indent string)
	add = func(n node, indent string) {
		text, inputs := n.describe(q)
		if text != "" {
			lines, indent = append(lines, indent+text), indent+"  "
		}
		for _, input := range inputs {
			add(input, indent)
		}
	}
	add(q.root, "")
	return lines
}

// text returns expressions as they were written.
func (q *Query) text(separator string, exprs []*expr) string {
	parts := make([]string, len(exprs))
	for i, e := range exprs {
		parts[i] = excerpt(q.source, e.span)
	}
	return strings.Join(slices.Compact(parts), separator) // BETWEEN is two conditions
}

// state describes what a node holds: always or, if it expires in a live query, for a time.
func (q *Query) state(always, open string, expires bool) string {
	switch {
	case !q.options.Follow:
		return "; state: " + always
	case expires:
		return "; state: " + open
	}
	return "; state: " + always + ", never expired"
}
