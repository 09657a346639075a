package sql

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/pgcatalog"
	"ottla.dev/ottla/internal/sql/syntax"
)

// A client of the PostgreSQL protocol needs a type for each column of a materialized view, also before the view has
// rows. The plan of SELECT page, max(seconds) FROM clicks GROUP BY page has none if clicks is a plain topic. So CREATE
// follows each such column back to the fields of the inputs, computes examples of its values from their last records,
// and stores the type that holds them. The view's plan does not use these types, so they cannot change its rows.
//
// A column without examples, as over an empty topic, is shown as text, but a query computes with it as with any field
// without a type.

// examples computes values that the columns of a bound plan can have. It ignores conditions, so that a filter which no
// record has passed yet hides no type.
type examples struct {
	query *Query
	// sources has the expressions from which a column gets its values, and arrays those whose elements it has.
	sources map[*column][]*expr
	arrays  map[*column]*expr
	known   map[*column][]value.Value
	// areDeclared means that all records so far had a schema, so that an integer field never has a fraction.
	areDeclared bool
}

func newExamples(q *Query, root node) *examples {
	x := &examples{
		query: q, sources: map[*column][]*expr{}, arrays: map[*column]*expr{}, known: map[*column][]value.Value{},
	}
	add := func(columns []*column, exprs []*expr) {
		for i, e := range exprs[:min(len(exprs), len(columns))] {
			x.sources[columns[i]] = append(x.sources[columns[i]], e)
		}
	}
	walk(root, func(n node) {
		switch n := n.(type) {
		case *project:
			add(n.columns, n.exprs)
		case *aggregate:
			add(n.columns, slices.Concat(n.keys, n.calls))
		case *over:
			add(n.columns, n.calls)
		case *unnest:
			x.arrays[n.element] = n.array
		case *union:
			for _, exprs := range n.exprs {
				add(n.columns, exprs)
			}
		}
	})
	return x
}

// readInputs decodes the last records of each scan that has columns without a type.
func (x *examples) readInputs(ctx context.Context) error {
	o := x.query.options
	x.areDeclared = true
	for _, s := range x.query.scans {
		untyped := newScan(s.base, s.topic)
		untyped.layout = slices.DeleteFunc(slices.Collect(maps.Values(s.columns)), func(c *column) bool {
			return c.typ.Known() || s.shownType(c).Kind != value.Null ||
				slices.Contains([]string{deletedColumn, eventColumn, faultColumn}, c.pseudo)
		})
		if len(untyped.layout) == 0 {
			continue
		}
		d := newDecoder(untyped, o.Registry)
		_, err := readSample(ctx, o.Source, s.topic, nil, func(r *kgo.Record) error {
			_, hasSchema := decode.FrameOf(r, decode.ValuePart)
			x.areDeclared = x.areDeclared && (hasSchema || r.Value == nil)
			d.decode([]*kgo.Record{r})
			for i, c := range untyped.layout {
				x.known[c] = append(x.known[c], d.batch[0].Value[i].Clone())
			}
			return d.failure
		})
		if err != nil {
			return err
		}
	}
	x.areDeclared = x.areDeclared && len(x.known) > 0
	return nil
}

// shownType returns the stored type of a scan's column, or the unknown type.
func (s *scan) shownType(c *column) (t value.Type) {
	for _, shown := range s.shown {
		if len(c.path) == 1 && c.path[0].Text == shown.Name {
			t, _ = value.ParseType(shown.Result) // the type stays unknown if there is none
		}
	}
	return t
}

func (x *examples) ofColumn(c *column) (all []value.Value) {
	if found, ok := x.known[c]; ok {
		return found
	}
	t := c.typ
	if c.scan != nil {
		t = cmp.Or(t, c.scan.shownType(c))
	}
	if t.Kind != value.Null {
		return []value.Value{sampleOf(t)}
	}
	for _, e := range x.sources[c] {
		all = append(all, x.of(e)...)
	}
	if array := x.arrays[c]; array != nil {
		for _, v := range x.of(array) {
			if v.Kind != value.Array {
				continue
			}
			for it := v.Items(); len(all) < sampledRecords && it.Next(); {
				all = append(all, it.Value())
			}
		}
	}
	x.known[c] = all
	return all
}

// of returns the examples of an expression. Some of them may be NULL.
func (x *examples) of(e *expr) (all []value.Value) {
	chooseFirst := []string{
		"sum", "min", "max", "any_value", "lag", "lead", "first_value", opLastValue, opNthValue, opOnlyValue,
	}
	switch {
	case e.col != nil:
		return x.ofColumn(e.col)
	case e.typ.Kind != value.Null:
		return []value.Value{sampleOf(e.typ)}
	case slices.Contains(chooseFirst, e.op):
		all = x.of(e.args[0])
	case e.op == "mode", e.op == "percentile_disc":
		return x.of(e.args[len(e.args)-1])
	case e.isAggregate() && e.aggregate[0].TakesNull: // a list
		return []value.Value{value.ArrayFrom(nil)}
	case e.isAggregate():
		return []value.Value{value.Float(1)}
	case e.find(func(part *expr) bool { return part.op == opLocal }) == nil: // a subquery needs a running query
		all = x.evaluate(e)
	}
	if e.op == "/" && slices.ContainsFunc(all, value.Value.IsNumber) { // the next quotient may have a fraction
		all = append(all, value.Float(1))
	}
	ofNumbers := []string{
		opAsNumber, "sum", "+", "-", "*", "/", "%", "negate", "abs", "round", "trunc", "floor", "ceil",
	}
	isOther := func(arg *expr) bool { return arg.typ.Kind.Class() == value.Timestamp || arg.typ.Kind == value.Interval }
	hasExample := slices.ContainsFunc(all, func(v value.Value) bool { return !v.IsNull() })
	if !hasExample && slices.Contains(ofNumbers, e.op) && !slices.ContainsFunc(e.args, isOther) {
		return []value.Value{value.Int(1)}
	}
	return all
}

// evaluate computes a scalar expression for the first example of each of its columns, for the second, and so on.
func (x *examples) evaluate(e *expr) (all []value.Value) {
	layout := withColumns(nil, e)
	inputs := each(layout, x.ofColumn)
	count := 1
	for _, values := range inputs {
		count = max(count, len(values))
	}
	ignored := &problems{source: x.query.source, byKey: map[problemKey]*problem{}}
	ignored.callLimits = callLimits{maxBuilt: maxFoldedCost, maxSteps: maxFoldedCost}
	compute := compiler{functions: x.query.functions, layout: layout, problems: ignored}.compile(e)
	row := make(value.Row, len(layout))
	for i := range count {
		for j, values := range inputs {
			if len(values) > 0 {
				row[j] = values[i%len(values)]
			}
		}
		all = append(all, compute(row).Clone())
	}
	return all
}

// typeOf returns the type that holds some values and the like of them, or the unknown type if all are NULL.
func (x *examples) typeOf(values []value.Value, isKey bool) (t value.Type) {
	for _, v := range values {
		t = widerType(t, sampledType(v, nil))
	}
	// A total that has only been whole so far may get a fraction, and the view's type cannot change then. A key is an
	// ID, and needs its own type for lookups.
	if t == value.TypeBigint() && !isKey && !x.areDeclared {
		return value.TypeNumeric()
	}
	return t
}

// shownColumns returns the value of Table.Shown for a view with these outputs.
func (x *examples) shownColumns(outputs []output, key []string) (all []TableColumn) {
	add := func(name string, values []value.Value) {
		all = append(all, TableColumn{Name: name, Result: x.typeOf(values, slices.Contains(key, name)).String()})
	}
	for _, o := range outputs {
		switch {
		case o.col.typ.Known():
			all = append(all, TableColumn{Name: o.name, Result: o.col.typ.String()})
		case o.star:
			names, byName := membersOf(x.ofColumn(o.col))
			for _, name := range names {
				add(name, byName[name])
			}
		default:
			add(o.name, x.ofColumn(o.col))
		}
	}
	return all
}

// membersOf returns the names of the members of some objects, in the order of their first use, and their values.
func membersOf(objects []value.Value) (names []string, byName map[string][]value.Value) {
	byName = map[string][]value.Value{}
	for _, object := range objects {
		if object.Kind != value.Object {
			continue
		}
		for it := object.Items(); it.Next(); {
			name := it.Name()
			if byName[name] == nil && (len(names) == maxColumns || slices.Contains(PseudoColumns(), name)) {
				continue
			}
			if byName[name] == nil {
				names = append(names, name)
			}
			byName[name] = append(byName[name], it.Value())
		}
	}
	return names, byName
}

// finishShowing is finish, and also sets Query.Shown for a new view. If its inputs cannot be read now, as without the
// schema registry, the view can still be created, and has no such types.
func (q *Query) finishShowing(ctx context.Context, b *binder, s syntax.Statement, outputs []output) {
	isUntyped := func(o output) bool { return !o.col.typ.Known() }
	if s.Kind != syntax.CreateView || s.Explain || q.options.Catalog == nil ||
		!slices.ContainsFunc(outputs, isUntyped) {
		q.finish(b, s, outputs)
		return
	}
	x := newExamples(q, q.root) // finish splits the aggregates
	err := x.readInputs(ctx)
	q.finish(b, s, outputs)
	if err == nil && b.err == nil {
		q.Shown = x.shownColumns(outputs, q.keyNames)
	}
}

// ShownColumns returns the columns that a client of the PostgreSQL protocol sees in a topic or view, as far as its
// definition lacks them or their types. A type is unknown if the column is shown as text. sample is called only for the
// fields that * may have gained, and for a view without Shown.
func (t Table) ShownColumns(sample func() ([]pgcatalog.Column, error)) (all []pgcatalog.Column, _ error) {
	for _, c := range t.Shown {
		typ, _ := value.ParseType(c.Result) // the type stays unknown if there is none
		all = append(all, pgcatalog.Column{Name: c.Name, Type: typ})
	}
	if t.Shown != nil && !slices.ContainsFunc(t.Columns, func(c TableColumn) bool { return c.Star }) {
		return all, nil
	}
	sampled, err := sample()
	for _, c := range sampled {
		if !slices.ContainsFunc(t.Shown, func(stored TableColumn) bool { return stored.Name == c.Name }) {
			all = append(all, c)
		}
	}
	return all, err
}

// withViewTypes gives a type to each column of a result that is computed from columns of views without one, if the
// client needs types. Such a column would otherwise be jsonb, whose text has quotes.
func (q *Query) withViewTypes(b *binder, p plan) plan {
	isOfViews := func(s *scan) bool { return s.view }
	if b.sample == nil || b.err != nil || !slices.ContainsFunc(nodesOf[*scan](p.node), isOfViews) {
		return p
	}
	x := newExamples(q, p.node)
	converted := &project{base: b.base(b.querySpan), input: p.node}
	if len(q.guessedTypes) != len(p.outputs) {
		q.guessedTypes = make([]value.Type, len(p.outputs))
	}
	for i, o := range p.outputs {
		if o.star || o.col.typ.Known() || q.guessedTypes[i].Known() || !x.isOfViews(o.col, map[*column]bool{}) {
			continue
		}
		t := cmp.Or(x.typeOf(x.ofColumn(o.col), false), value.TypeText())
		if t.Kind == value.Text {
			p.outputs[i].col = converted.compute(b.castTo(ref(o.col, b.querySpan), t))
		} else { // a cast could round
			q.guessedTypes[i] = t
		}
	}
	if len(converted.exprs) == 0 {
		return p
	}
	return plan{converted, p.outputs}
}

// isOfViews reports whether a column lacks its type because a column of a view does. seen has the visited columns.
func (x *examples) isOfViews(c *column, seen map[*column]bool) bool {
	if seen[c] || c.typ.Known() {
		return false
	}
	seen[c] = true
	if c.scan != nil {
		return c.scan.view && len(c.path) == 1
	}
	return slices.ContainsFunc(withColumns(nil, x.sources[c]...), func(from *column) bool {
		return x.isOfViews(from, seen)
	})
}
