package sql

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/function"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file encodes the plan of a persistent query as JSON, and decodes it in a runner. The plan is stored, and not
// made again from the SQL text, because a view's state and repartition topics depend on it. If a newer release ordered
// the joins differently, it would misread the stored rows.
//
// During an upgrade, runners of several releases read the same plans. So a runner rejects any step, field or operation
// that it does not know, and the encoder omits the fields that a plan does not use.

// PlanVersion is the version of the stored plan, and of the state and the repartition records that it
// leads to. docs/formats/sql.md describes them.
const PlanVersion = 2

// oldestPlanVersion is the lowest version that runners read. Later versions only add steps, fields and
// operations, so one decoder reads them all.
const oldestPlanVersion = 1

// fields maps the names in a stored step to pointers into its node. The same map serves to encode and to decode the
// node, and to find its inputs and its store. The names are part of the stored format.
type fields map[string]any

// storedNodes returns an empty node of each kind that a stored plan may have.
func storedNodes() []node {
	return []node{
		new(scan), new(filter), new(project), new(unnest), new(union), new(window), new(combine), new(aggregate),
		new(sort), new(join), new(latest), new(occurrence), new(exchange), new(keyOwner), new(temporalJoin),
		new(over), new(repeat), new(aging), new(check),
	}
}

// newNode returns the element of storedNodes with a kind, or nil.
func newNode(kind string) node {
	for _, n := range storedNodes() {
		if k, _ := n.stored(); k == kind {
			return n
		}
	}
	return nil
}

// inputsOf returns pointers to a node's inputs, in order, so that a pass can replace them.
func inputsOf(n node) (inputs []*node) {
	_, f := n.stored()
	for _, name := range []string{"input", "left", "right", "inputs"} {
		switch p := f[name].(type) {
		case *node:
			inputs = append(inputs, p)
		case *[]node:
			for i := range *p {
				inputs = append(inputs, &(*p)[i])
			}
		}
	}
	return inputs
}

// nodesOf returns the nodes of the type T among n and the nodes below it, in the order of walk.
func nodesOf[T any](n node) (found []T) {
	walk(n, func(n node) {
		if match, ok := n.(T); ok {
			found = append(found, match)
		}
	})
	return found
}

// walk calls f for n, and then for all nodes below it.
func walk(n node, f func(node)) {
	f(n)
	for _, input := range inputsOf(n) {
		walk(*input, f)
	}
}

// storedPlan is the JSON of a plan. Steps refer to earlier steps, and to columns, by their indexes.
type storedPlan struct {
	Version int                          `json:"version"`
	Text    string                       `json:"text"`
	Columns []storedColumn               `json:"columns"`
	Steps   []map[string]json.RawMessage `json:"steps"`
	Output  Table                        `json:"output"`
	Key     []string                     `json:"key,omitempty"`
	// NeedsKeys means that, with Raises, a table's broken record without a readable key is an error.
	NeedsKeys bool `json:"needs_keys,omitempty"`
	// Raises means that a view has failed while a row raises an error, and that an INSERT stops at such a row.
	Raises bool `json:"raises,omitempty"`
}

type storedColumn struct {
	Pseudo   string        `json:"pseudo,omitempty"`
	Path     []TableColumn `json:"path,omitempty"`
	Optional bool          `json:"optional,omitempty"`
	Label    string        `json:"label,omitempty"`
	Spelled  string        `json:"spelled,omitempty"`
}

type storedExpr struct {
	Op       string        `json:"op"`
	Args     []*storedExpr `json:"args,omitempty"`
	Column   *int          `json:"column,omitempty"`
	Value    []byte        `json:"value,omitempty"`
	Distinct bool          `json:"distinct,omitempty"`
	Order    [][2]bool     `json:"order,omitempty"` // descending, NULL first
	At       [2]int        `json:"at"`
	Implicit bool          `json:"implicit,omitempty"`
	Document bool          `json:"document,omitempty"`
	Untyped  bool          `json:"untyped,omitempty"`
	Zone     string        `json:"zone,omitempty"`
}

type storedCorrection struct {
	Keep    int64 `json:"keep_ms"`
	Counted bool  `json:"counted,omitempty"`
}

type storedClosing struct {
	Key *storedExpr `json:"key"`
	Lag int64       `json:"lag"`
}

// Encode returns the stored plan of a persistent query.
func (q *Query) Encode() (json.RawMessage, error) {
	e := &planEncoder{indexes: map[*column]int{}, statement: q.statement, functions: q.functions}
	e.plan = storedPlan{
		Version: PlanVersion,
		Text:    q.source[q.statement.Start:q.statement.End],
		Output:  q.Table(),
		Key:     q.keyNames,
		Raises:  q.raises,
	}
	e.plan.NeedsKeys = slices.ContainsFunc(nodesOf[*scan](q.root), (*scan).readsKeyedTable)
	if timed(q.root) { // only late rows show the labels
		q.labelColumns()
	}
	e.node(q.root)
	if e.err != nil {
		return nil, e.err
	}
	return json.Marshal(e.plan)
}

type planEncoder struct {
	plan      storedPlan
	indexes   map[*column]int
	statement syntax.Span
	functions function.Index
	err       error
}

// each returns the results of f for all elements, or nil if there are none.
func each[T, U any](all []T, f func(T) U) (out []U) {
	out = slices.Grow(out, len(all))
	for _, v := range all {
		out = append(out, f(v))
	}
	return out
}

// node appends the steps of the inputs of n and then the step of n, and returns its index. It visits the fields in the
// order of their names, so that a plan always has the same encoding.
func (e *planEncoder) node(n node) int {
	kind, f := n.stored()
	step := map[string]json.RawMessage{"kind": value.AppendQuoted(nil, kind)}
	for _, name := range slices.Sorted(maps.Keys(f)) {
		data, err := json.Marshal(e.field(f[name]))
		e.err = errors.Join(e.err, err)
		// A runner rejects a field that it does not know, so an unused field must be absent for the previous release to
		// run the plan. The number 0 stays, because it is also the index of a step or a column.
		if !slices.Contains([]string{"null", "false", `""`}, string(data)) {
			step[name] = data
		}
	}
	e.plan.Steps = append(e.plan.Steps, step)
	return len(e.plan.Steps) - 1
}

// field returns the stored form of an entry of fields. Pointers to nodes and columns become indexes.
func (e *planEncoder) field(field any) any {
	switch p := field.(type) {
	case *node:
		return e.node(*p)
	case *[]node:
		return each(*p, e.node)
	case **column:
		return e.column(*p)
	case *[]*column:
		return each(*p, e.column)
	case *[][]*column:
		return each(*p, func(layout []*column) []*int { return each(layout, e.column) })
	case **expr:
		return e.expr(*p)
	case *[]*expr:
		return each(*p, e.expr)
	case *[][]*expr:
		return each(*p, func(all []*expr) []*storedExpr { return each(all, e.expr) })
	case *engine.Correction:
		if p.Keep == 0 {
			return nil
		}
		return storedCorrection(*p)
	case *closing:
		return each(*p, func(k closingKey) storedClosing { return storedClosing{e.expr(k.expr), k.lag} })
	case *[]direction:
		return each(*p, func(d direction) [2]bool { return [2]bool{d.descending, d.nullsFirst} })
	}
	return field
}

func (e *planEncoder) column(c *column) *int {
	if c == nil {
		return nil
	}
	i, known := e.indexes[c]
	if !known {
		i = len(e.plan.Columns)
		e.indexes[c] = len(e.plan.Columns)
		path := each(c.path, func(n syntax.Name) TableColumn { return TableColumn{Name: n.Text, Quoted: n.Quoted} })
		e.plan.Columns = append(e.plan.Columns, storedColumn{c.pseudo, path, c.optional, c.label, c.spelled.String()})
	}
	return &i
}

func (e *planEncoder) expr(x *expr) *storedExpr {
	if x == nil {
		return nil
	}
	// A function whose results have changed since a release has a new stored name, so that older plans keep their
	// results.
	op := e.functions.StoredName(x.op) + storedRange(e.functions, x)
	s := &storedExpr{Op: op, Args: each(x.args, e.expr), Column: e.column(x.col), Distinct: x.distinct}
	// The plan keeps only the text of its own statement, so spans become relative to that.
	s.At = [2]int{max(x.span.Start-e.statement.Start, 0), max(x.span.End-e.statement.Start, 0)}
	s.Order = each(x.directions, func(d direction) [2]bool { return [2]bool{d.descending, d.nullsFirst} })
	if e.plan.Raises { // both decide whether a problem is an error, and a runner has no types to derive them from
		s.Implicit = x.implicit
		s.Document = x.takesDocument()
	}
	if x.untyped != nil {
		s.Untyped = true
		s.Zone = x.untyped.zoneName
	}
	if x.op == opConst {
		s.Value = value.Append(nil, x.val)
	}
	return s
}

// A Plan is a persistent query as a runner sees it.
type Plan struct {
	source    string
	root      node
	output    Table
	keyNames  []string
	version   int
	raises    bool
	needsKeys bool
	functions function.Index
}

// DecodePlan reads the result of Encode. It rejects a plan with an unknown step, field of a step or operation, because
// ignoring any of them would change the results. Unknown fields elsewhere are ignored.
func DecodePlan(data []byte) (*Plan, error) { return DecodePlanWith(data, function.NewIndex()) }

// DecodePlanWith is DecodePlan for a caller with many plans, which can share the index of functions.
func DecodePlanWith(data []byte, functions function.Index) (*Plan, error) {
	// Read the version alone first, because the rest of a newer plan may not decode.
	var version struct{ Version int }
	err := json.Unmarshal(data, &version)
	if err == nil && (version.Version < oldestPlanVersion || version.Version > PlanVersion) {
		return nil, fmt.Errorf("unsupported plan version %d: this runner supports versions %d to %d; upgrade it",
			version.Version, oldestPlanVersion, PlanVersion)
	}

	d := &planDecoder{functions: functions}
	d.err = json.Unmarshal(data, &d.plan)
	for _, c := range d.plan.Columns {
		path := each(c.Path, func(c TableColumn) syntax.Name { return syntax.Name{Text: c.Name, Quoted: c.Quoted} })
		decodedColumn := &column{pseudo: c.Pseudo, path: path, optional: c.Optional, label: c.Label}
		decodedColumn.spelled = spelledType(c.Spelled)
		d.columns = append(d.columns, decodedColumn)
	}
	for _, step := range d.plan.Steps {
		d.nodes = append(d.nodes, d.step(step))
	}
	root := d.node(len(d.nodes) - 1) // each step follows its inputs
	if d.err != nil {
		return nil, fmt.Errorf("invalid plan: %w; if a newer release wrote it, upgrade this runner", d.err)
	}
	p := &d.plan
	return &Plan{p.Text, root, p.Output, p.Key, p.Version, p.Raises, p.NeedsKeys, d.functions}, nil
}

type planDecoder struct {
	functions function.Index
	plan      storedPlan
	columns   []*column
	nodes     []node // an entry is nil once a later step has taken it as an input
	err       error
}

func (d *planDecoder) fail(format string, a ...any) {
	if d.err == nil {
		d.err = fmt.Errorf(format, a...)
	}
}

func decoded[T any](d *planDecoder, data json.RawMessage) (v T) {
	if err := json.Unmarshal(data, &v); err != nil {
		d.fail("%w", err)
	}
	return v
}

func (d *planDecoder) step(step map[string]json.RawMessage) node {
	kind := decoded[string](d, step["kind"])
	n := newNode(kind)
	if n == nil {
		d.fail("unknown step %q", kind)
		return nil
	}
	_, f := n.stored()
	for name, data := range step {
		if f[name] != nil {
			d.field(f[name], data)
		} else if name != "kind" {
			d.fail("unknown field %q in the step %s", name, kind)
		}
	}
	if !hasValidSizes(n) {
		d.fail("the step %s has an invalid size", kind)
	}

	s, isScan := n.(*scan)
	inputs := inputsOf(n)
	isMissing := func(input *node) bool { return *input == nil }
	if (!isScan && len(inputs) == 0) || slices.ContainsFunc(inputs, isMissing) {
		d.fail("the step %s lacks an input", kind)
	}
	// A stored column does not name its scan.
	for i := 0; isScan && d.err == nil && i < len(s.layout); i++ {
		s.layout[i].scan = s
	}
	return n
}

// hasValidSizes rejects the numbers with which a step would loop forever, or allocate without limit.
func hasValidSizes(n node) bool {
	switch n := n.(type) {
	case *exchange:
		return n.partitions >= 1 && n.partitions <= maxPartitions
	case *check:
		return n.side == left || n.side == right
	case *window:
		return n.slide > 0 && n.size > 0
	}
	return true
}

func (d *planDecoder) field(field any, data json.RawMessage) {
	switch p := field.(type) {
	case *node:
		*p = d.node(decoded[int](d, data))
	case *[]node:
		*p = each(decoded[[]int](d, data), d.node)
	case **column:
		*p = d.column(decoded[int](d, data))
	case *[]*column:
		*p = each(decoded[[]int](d, data), d.column)
	case *[][]*column:
		*p = each(decoded[[][]int](d, data), func(layout []int) []*column { return each(layout, d.column) })
	case **expr:
		*p = d.expr(decoded[*storedExpr](d, data))
	case *[]*expr:
		*p = each(decoded[[]*storedExpr](d, data), d.expr)
	case *[][]*expr:
		*p = each(decoded[[][]*storedExpr](d, data), func(all []*storedExpr) []*expr { return each(all, d.expr) })
	case *engine.Correction:
		*p = engine.Correction(decoded[storedCorrection](d, data))
	case *closing:
		*p = each(decoded[[]storedClosing](d, data), func(k storedClosing) closingKey {
			return closingKey{d.expr(k.Key), k.Lag}
		})
	case *[]direction:
		*p = each(decoded[[][2]bool](d, data), func(b [2]bool) direction { return direction{b[0], b[1]} })
	default:
		if err := json.Unmarshal(data, field); err != nil {
			d.fail("%w", err)
		}
	}
}

// node takes a decoded step. Each can be taken only once, which guarantees that the plan is a tree.
func (d *planDecoder) node(i int) (n node) {
	if i < 0 || i >= len(d.nodes) || d.nodes[i] == nil {
		d.fail("invalid reference to step %d", i)
		return nil
	}
	n = d.nodes[i]
	d.nodes[i] = nil
	return n
}

func (d *planDecoder) column(i int) *column {
	if i < 0 || i >= len(d.columns) {
		d.fail("invalid reference to column %d", i)
		return nil
	}
	return d.columns[i]
}

func (d *planDecoder) expr(s *storedExpr) *expr {
	// Messages quote the text at an expression's span, so a span outside it would panic when a row has a problem.
	if s == nil || s.At[0] < 0 || s.At[0] > s.At[1] || s.At[1] > len(d.plan.Text) {
		d.fail("invalid expression")
		return constant(value.Value{}, syntax.Span{})
	}
	// A name such as "+ within integer" also has the type at whose limits the operation overflows.
	name, integers := cutStoredRange(s.Op)
	op := d.functions.FromStored(name)
	e := operation(d.functions, op, syntax.Span{Start: s.At[0], End: s.At[1]}).with(each(s.Args, d.expr))
	var err error
	e.typ = integers
	e.distinct = s.Distinct
	e.implicit = s.Implicit
	e.ofDocument = s.Document
	if s.Untyped || untypedConversion(op) != nil {
		if e.untyped, err = readingIn(s.Zone); err != nil {
			d.fail("%w", err)
		}
	}
	e.directions = each(s.Order, func(b [2]bool) direction { return direction{b[0], b[1]} })
	switch {
	case s.Op == opConst:
		if e.val, _, err = value.Decode(string(s.Value)); err != nil {
			d.fail("invalid constant")
		}
	case s.Op == opColumn && s.Column != nil:
		e.col = d.column(*s.Column)
	case !e.isAggregate() && !isOperation(d.functions, op) && !isPlannerOperation(s.Op):
		d.fail("unknown operation %q", s.Op)
	}
	return e
}
