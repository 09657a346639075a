package sql

import (
	"encoding/json"
	"math"
	"slices"

	"ottla.dev/ottla/internal/sql/syntax"
)

// A plan is a tree, so a query in WITH is planned once for each use, and a self-join has two scans of one topic. This
// file finds such copies in a query that ends, so that only the first copy does the work. That copy records its rows,
// and the others replay them; see run_replay.go.
//
// The operators of all copies are built, and the inputs keep their order. So a copy simply runs by itself if there is
// no complete recording when its turn comes, as when the rows did not fit into memory.

// copyable watches the output of a step whose rows a recording may replace, and returns the sink to which the step must
// write. The caller starts the step's inputs, and then calls started.
func (r *run) copyable(n node, at syntax.Span, width int, out sink) (_ sink, started func()) {
	if r.Follow || r.task != nil || len(r.query.scans) < 2 {
		return out, func() {}
	}
	first := len(r.inputs)
	c := &stepCopy{sink: out, node: n, span: at, width: width}
	return c, func() {
		c.inputs = slices.Clone(r.inputs[first:])
		for _, in := range c.inputs {
			in.steps = slices.Insert(in.steps, 0, c)
		}
	}
}

// planReplays decides which copies record and which replay. The inputs are in the order in which they will be read.
func (r *run) planReplays(inputs []*input) {
	if len(inputs) < 2 {
		return
	}
	firsts := map[syntax.Span][]*stepCopy{}
	follows := func(c *stepCopy) bool {
		if !c.planned {
			c.planned = true
			isEqual := func(first *stepCopy) bool { return r.areEqual(first, c) }
			if i := slices.IndexFunc(firsts[c.span], isEqual); i >= 0 {
				firsts[c.span][i].recordFor(r, c, nil)
			} else {
				firsts[c.span] = append(firsts[c.span], c)
			}
		}
		return c.replays != nil
	}
	readers := map[scanKind]*input{}
	for _, in := range inputs {
		// Nothing below a step that is replayed needs a recording of its own.
		if slices.ContainsFunc(in.steps, follows) || !in.canShareRead() {
			continue
		}
		kind := scanKind{in.topic, in.emptied, in.whole, in.view, in.checked, in.skipsTombstones}
		if first := readers[kind]; first != nil {
			first.readFor(in)
		} else {
			readers[kind] = in
		}
	}
}

// areEqual reports whether two steps from the same place in the statement give the same rows. They may not, because each
// use of a query in WITH gets its own conditions and computes only the columns that it needs.
func (r *run) areEqual(a, b *stepCopy) bool {
	for _, c := range []*stepCopy{a, b} {
		if c.fingerprint == nil {
			c.fingerprint = new(r.fingerprint(c.node))
		}
	}
	return *a.fingerprint != "" && *a.fingerprint == *b.fingerprint
}

// fingerprint returns the stored form of n and the steps below it, or "" if that does not determine the rows. It has
// the position of each expression in the statement, so it also stands for the types, which a stored plan lacks.
func (r *run) fingerprint(n node) string {
	if slices.ContainsFunc(nodesOf[node](n), hasHiddenInput) {
		return ""
	}
	e := &planEncoder{indexes: map[*column]int{}, functions: r.query.functions}
	e.node(n)
	for _, step := range e.plan.Steps {
		delete(step, "join") // check.join is a position in the whole plan
	}
	text, err := json.Marshal([]any{e.plan.Columns, e.plan.Steps})
	if err != nil || e.err != nil {
		return ""
	}
	return string(text)
}

// hasHiddenInput reports whether the rows of a step may depend on more than its stored fields. For example, a table with
// a key skips the rows for which the joins above it have no partner.
func hasHiddenInput(n node) bool {
	switch n := n.(type) {
	case *scan:
		return !n.readsLog()
	case *filter, *project, *unnest, *union, *window, *combine, *aggregate, *sort, *over, *join, *check:
		return false
	}
	return true
}

// readsLog reports whether the scan has a row for each record in its bounds.
func (s *scan) readsLog() bool { return s.table == nil && !s.upserts && !s.isLookup() && !s.isCached() }

// scanKind is equal for two scans that pass canShareRead and differ only in their columns.
type scanKind struct {
	topic                                 string
	emptied                               *Start
	whole, view, checked, skipsTombstones bool
}

// canShareRead reports whether the scan reads its whole topic, and treats a bad record as every scan of named fields does.
func (in *input) canShareRead() bool {
	isBounded := len(in.partitionConds) > 0 || in.firstOffset > 0 || in.lastOffset != math.MaxInt64 || in.since >= 0
	// A whole value takes no longer to read again than to record. Naming an envelope's member makes more records valid.
	isExcluded := func(c *column) bool {
		return c.pseudo == valueColumn || c.isField() && (len(c.path) == 0 || isEnvelopeMember(c.path[0]))
	}
	return in.readsLog() && !isBounded && !in.isLimited && len(in.guards) == 0 && !in.copies &&
		slices.ContainsFunc(in.layout, (*column).isField) && !slices.ContainsFunc(in.layout, isExcluded)
}

// readFor makes the scan also decode and record the columns of a later scan of its topic.
func (in *input) readFor(later *input) {
	wide := *in.scan // the plan keeps its own layout, because it may run again
	wide.layout = slices.Clone(in.layout)
	var positions []int
	for _, c := range later.layout {
		i := slices.IndexFunc(wide.layout, func(o *column) bool {
			sameName := func(a, b syntax.Name) bool { return a.Text == b.Text && a.Quoted == b.Quoted }
			hasMembers := o.members == nil || c.members != nil && slices.Equal(o.members, c.members)
			return o.pseudo == c.pseudo && slices.EqualFunc(o.path, c.path, sameName) && hasMembers
		})
		if i < 0 {
			i = len(wide.layout)
			wide.layout = append(wide.layout, c)
		} else if o := wide.layout[i]; o.optional != c.optional || o.spelled != c.spelled {
			return
		}
		positions = append(positions, i)
	}
	in.asCopy().recordFor(in.run, later.asCopy(), positions)
	in.scan = &wide
	for i, d := range in.decoders {
		in.decoders[i] = newDecoder(in.scan, in.run.Registry)
		in.decoders[i].allowStale = d.allowStale
	}
}

// asCopy returns the copy that stands for the scan itself, which it creates at the first call.
func (in *input) asCopy() *stepCopy {
	c, ok := in.out.(*stepCopy)
	if !ok {
		c = &stepCopy{sink: in.out, width: len(in.layout), inputs: []*input{in}}
		in.out = c
		in.steps = append(in.steps, c)
	}
	return c
}
