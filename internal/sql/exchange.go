package sql

import (
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/text/human"
)

// This file distributes a persistent query, such as a materialized view, over tasks. Each task reads one partition, but
// GROUP BY customer needs all orders of a customer in one place. So the planner inserts an exchange, a repartition
// topic as in Kafka Streams, that is partitioned by customer. An exchange costs a write and a read through the brokers,
// so it is omitted where the rows are already partitioned suitably.

// exchange is the plan node of a repartition topic. Rows with equal keys go to the same partition. Without keys, each
// task writes all its rows to one partition.
type exchange struct {
	planned
	base
	input      node
	topic      string
	partitions int64
	keys       []*expr
	stars      []bool
	layout     []*column
	rounds     bool // it also carries notices that tell the view's last step when an update is complete
}

func (x *exchange) prune(needed []*column) []*column {
	x.input = exactLayout(x.input)
	x.layout = x.input.prune(withColumns(needed, x.keys...))
	return x.layout
}

func (x *exchange) describe(q *Query) (string, []node) {
	text := "Repartition"
	// Keys that chooseKey has derived have no text in the query to quote.
	if len(x.keys) > 0 && x.keys[0].span.End == 0 {
		text += " by the key of the view"
	} else if len(x.keys) > 0 {
		text += " by " + q.text(", ", x.keys)
	}
	partitions := human.Count(x.partitions, "partition", "partitions")
	return fmt.Sprintf("%s into %s (%s)", text, partitions, x.topic), []node{x.input}
}

func (x *exchange) start(r *run, out sink) { r.task.readExchange(x, out) }

// distributor splits the plan of a persistent query: it adds an exchange before each step that needs
// all rows of a key, and names the stores.
type distributor struct {
	*binder
	partitions int64
}

// exchange repartitions by keys, or into one partition if there are none.
func (d distributor) exchange(input node, keys []*expr, stars []bool) *exchange {
	x := &exchange{base: d.base(d.querySpan), input: input, partitions: 1}
	x.topic = fmt.Sprint("rows-", x.id)
	if len(keys) > 0 && d.partitions > 1 {
		x.keys = slices.Clone(keys)
		x.stars = stars
		x.partitions = d.partitions
	}
	return x
}

// by returns n with all rows of each key in one task.
func (d distributor) by(n node, keys []*expr) node {
	if colocated(n, keys) {
		return n
	}
	return d.exchange(n, keys, nil)
}

// visit distributes the inputs of n and then n itself, because whether n needs an exchange depends on how its
// inputs end up partitioned. The names of stores and topics contain the IDs of nodes, and are kept in the
// stored plan.
func (d distributor) visit(n node) {
	if a, ok := n.(*aggregate); ok {
		d.aggregate(a)
		return
	}
	for _, input := range inputsOf(n) {
		d.visit(*input)
	}
	switch n := n.(type) {
	case *window:
		// Only sessions relate rows to each other. TUMBLE and HOP assign each row on its own.
		if n.session {
			n.input = d.by(n.input, n.keys)
			n.store = fmt.Sprint("sessions-", n.id)
		}
		// Before the first exchange, a task knows only the watermark of its own partition, so a later step decides what
		// is late.
		n.keepLate = !n.session && readsTopic(n)
	case *sort:
		if n.byWindow && (n.limit != engine.End || n.offset > 0) {
			d.fail(n.span, "in a persistent query, ORDER BY a window cannot have a LIMIT or OFFSET, because the query does not end")
		}
		n.input = d.by(n.input, n.partition)
		n.store = fmt.Sprint("ranks-", n.id)
	case *over:
		n.input = d.by(n.input, n.partition)
		n.store = fmt.Sprint("frames-", n.id)
	case *aging:
		n.store = fmt.Sprint("aging-", n.id)
	case *latest:
		n.store = fmt.Sprint("latest-", n.id)
		// A truncate event concerns all keys, so one task gets all change events. The topic of a view is already
		// partitioned by its key.
		if n.singleTask {
			n.input = d.by(n.input, nil)
		} else if !n.ofView {
			n.input = d.by(n.input, n.keys)
		}
	case *join:
		d.join(n)
	case *temporalJoin:
		d.join(&n.join)
	case *union:
		// The exchanges only bring the inputs into one stage, so they need no keys.
		for i, input := range n.inputs {
			x := d.exchange(input, nil, nil)
			n.inputs[i] = x
			x.partitions = d.partitions
		}
	case *limit:
		// The rows that arrive first differ from run to run, so the view would have no defined result.
		d.fail(n.span, "in a persistent query, LIMIT and OFFSET need ORDER BY")
	case *single:
		d.fail(d.querySpan, "a persistent query needs a topic in the FROM of each SELECT")
	}
}

// join always repartitions both sides, because a stage (a sub-topology) reads either one user topic or only exchanges.
func (d distributor) join(j *join) {
	for side, input := range j.inputs {
		j.inputs[side] = d.exchange(input, j.keys[side], nil)
	}
	j.store = fmt.Sprint("join-", j.id)
}

// aggregate distributes an aggregation. Where it can, it aggregates partially before the exchange: in panes
// below a window, and otherwise directly.
func (d distributor) aggregate(a *aggregate) {
	a.store = fmt.Sprint("groups-", a.id)
	w, _ := a.input.(*window)

	// A pane is an interval whose rows all fall into the same windows. c aggregates each pane before the exchange.
	if c := d.usePanes(a); c != nil {
		d.visit(c.input)
		keys := w.keys
		if w.session {
			w.store = fmt.Sprint("sessions-", w.id)
			notSessionKey := func(key *column) bool { return !slices.ContainsFunc(keys, ref(key, w.span).equal) }
			if !slices.ContainsFunc(c.columns[:len(c.keys)], notSessionKey) {
				// A session has only one group, so it can merge its partial states as they arrive.
				w.state = a.state
				w.calls = a.calls
			}
		} else {
			// Overlapping windows store each pane once, and merge the panes when a window closes.
			if w.slide < w.size && !a.updating {
				w.store = fmt.Sprint("panes-", w.id)
				w.state = a.state
				w.calls = a.calls
			}
			// The exchange is below the window, so it can use only the keys that are not bounds of windows.
			keys = slices.DeleteFunc(slices.Clone(a.keys), func(e *expr) bool {
				return e.col == nil || e.col.owner != c.id
			})
		}
		w.input = d.exchange(c, keys, nil)
		// Watermarks cross an exchange only at commits, so c can keep collecting rows until then.
		c.hold = true
	} else {
		d.visit(a.input)
	}

	// Repartition by the grouping keys, unless an exchange below has already brought each group into one task.
	keys := a.keys
	if slices.Contains(a.stars, true) { // records that differ in NULL fields are one group
		keys = nil
	}
	if colocated(a.input, keys) {
		return
	}
	if a.mergeable() {
		d.useCombine(a).hold = true
	}
	a.input = d.exchange(a.input, a.keys, a.stars)
}

// colocated reports whether rows of n with equal keys are in the same task. Rows that are partitioned by a are also
// colocated by (a, b).
func colocated(n node, keys []*expr) bool {
	by, known := partitioning(n)
	return known && !slices.ContainsFunc(by, func(e *expr) bool { return !slices.ContainsFunc(keys, e.equal) })
}

// partitioning returns expressions that determine the task of each row of n.
func partitioning(n node) (keys []*expr, known bool) {
	switch n := n.(type) {
	case *exchange:
		// Several partitions without keys, as below a union, say nothing about where a row is.
		return n.keys, n.partitions == 1 || len(n.keys) > 0
	case *aggregate:
		// The rows stay partitioned by a key only if the aggregate groups by it, and it then has a new column.
		below, known := partitioning(n.input)
		for _, e := range below {
			i := slices.IndexFunc(n.keys, e.equal)
			if i < 0 {
				return nil, false
			}
			keys = append(keys, ref(n.columns[i], e.span))
		}
		return keys, known
	case *join:
		keys, known = partitioning(n.inputs[left])
		// An unmatched right row has NULL for the left keys, whichever task it is in.
		return keys, known && (len(keys) == 0 || !n.preserved[right])
	case *filter, *project, *unnest, *window, *sort, *latest, *union, *over, *aging, *repeat:
		return partitioning(*inputsOf(n)[0])
	}
	return nil, false
}

// readsTopic reports whether n runs in the task of a scan.
func readsTopic(n node) bool {
	switch n.(type) {
	case *scan:
		return true
	case *exchange, *single:
		return false
	}
	return readsTopic(*inputsOf(n)[0])
}

// stepKey returns expressions that identify a row of a changing result, such as the keys of GROUP BY. They also
// determine the row's task, so that its changes stay in order. selected are the columns of the result.
func stepKey(n node, selected []*column) (keys []*expr, known bool) {
	switch n := n.(type) {
	case *aggregate:
		for i, key := range n.keys {
			c := n.columns[i]
			// Consumers and sinks need the text in the record's key. A text belongs to one group, and so to one task.
			if text := n.textOfKey(key); text != nil && slices.Contains(selected, text) {
				c = text
			}
			keys = append(keys, ref(c, key.span))
		}
		// With DISTINCT *, equal records can differ in their text, so they cannot serve as a record key.
		return keys, !slices.Contains(n.stars, true)
	case *latest:
		return n.keys, true
	case *sort:
		switch {
		case n.ranking == engine.RowNumber && n.limit-n.offset == 1: // one row for each partition
			return n.partition, true
		case n.ranking == engine.RowNumber && slices.Contains(selected, n.rank):
			return append(slices.Clone(n.partition), ref(n.rank, n.span)), true
		}
		// The step repartitions by PARTITION BY, so these expressions must be part of a key that determines the task.
		keys, known = stepKey(n.input, selected)
		_, more := split(n.partition, func(e *expr) bool { return slices.ContainsFunc(keys, e.equal) })
		return slices.Concat(keys, more), known
	case *over:
		keys, known = stepKey(n.input, selected)
		_, more := split(n.partition, func(e *expr) bool { return slices.ContainsFunc(keys, e.equal) })
		return slices.Concat(keys, more), known
	case *filter, *project, *exchange, *aging:
		return stepKey(*inputsOf(n)[0], selected)
	}
	return nil, false
}

// occurrence is the plan node that numbers equal rows, for a view whose rows change but have no key. The whole row and
// its number become the record's key, so that compaction does not merge two equal rows.
type occurrence struct {
	planned
	base
	input  node
	keys   []*expr
	number *column
	from   []*column
}

func (o *occurrence) prune(needed []*column) []*column {
	o.from = o.input.prune(withColumns(o.inherited(needed), o.keys...))
	return append(slices.Clone(o.from), o.number)
}

func (o *occurrence) describe(q *Query) (string, []node) {
	return "Number equal rows" + q.state("each distinct row", "", false), []node{o.input}
}

func (o *occurrence) start(r *run, out sink) {
	var rows arena
	number := func(row value.Row, n int64) value.Row { return rows.extend(row, value.Int(n)) }
	key := r.quietCompiler(o.from).key(o.keys)
	o.input.start(r, engine.Occurrences(r.stateOf(&o.base), key, number, out))
}

func (o *occurrence) stored() (string, fields) {
	return "occurrence", fields{"input": &o.input, "store": &o.store, "keys": &o.keys, "from": &o.from}
}

func (x *exchange) stored() (string, fields) {
	return "repartition", fields{
		"input":      &x.input,
		"topic":      &x.topic,
		"partitions": &x.partitions,
		"keys":       &x.keys,
		"stars":      &x.stars,
		"layout":     &x.layout,
		"rounds":     &x.rounds,
	}
}
