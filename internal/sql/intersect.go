package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/syntax"
)

// intersect turns the union of two inputs into their INTERSECT or EXCEPT. It groups by all columns, and counts each
// row's occurrences in either input. A row that occurs 3 times in the first input and once in the second is then
// emitted min(3, 1) times for INTERSECT ALL, and 3 - 1 times for EXCEPT ALL. Unlike a join, a grouping treats NULLs as
// equal, as set operations require.
func (b *binder) intersect(q *syntax.Query, u *union, outputs []output) plan {
	at := q.Span
	// Tag each row with the input that it comes from.
	fromFirst := u.newColumn()
	u.columns = append(u.columns, fromFirst)
	for i, input := range u.inputs {
		p := &project{base: b.base(at), input: input}
		u.inputs[i] = p
		u.exprs[i] = append(u.exprs[i], ref(p.compute(boolean(i == 0, at)), at))
	}

	g := b.distinctColumns(u, outputs, at)
	countIf := func(filter *expr) *expr {
		return operation(b.functions, "count", at).with([]*expr{boolean(true, at), filter})
	}
	counts := b.grouped(g, "", countIf(ref(fromFirst, at)), countIf(b.apply("not", at, ref(fromFirst, at))))

	least := func(x, y *expr) *expr { return b.apply("case", at, b.apply("<", at, x, y), x, y) }
	first := counts[0]
	// Without ALL, the first input counts at most once, so for EXCEPT any occurrence in the second input removes the
	// row.
	if q.Distinct {
		first = least(first, integer(1, at))
	}
	r := &repeat{base: b.base(at), input: g, group: g, distinct: q.Distinct}
	r.number = r.newColumn()
	for i, o := range outputs {
		if o.col != g.columns[i] {
			r.texts = append(r.texts, ref(o.col, at))
		}
	}
	if q.Operation == syntax.Intersect {
		r.count = least(first, counts[1])
	} else {
		// The difference may be negative, and the row is then not emitted.
		r.count = b.apply("-", at, first, counts[1])
	}
	return plan{r, outputs}
}

// repeat is the plan node that emits the keys of each group count times. When a live query updates a group, the node
// adds or retracts only the difference.
type repeat struct {
	base
	input    node
	group    *aggregate // the input, as it was bound
	keys     []*expr
	texts    []*expr // of the groups whose keys are collation keys; push adds them to keys
	count    *expr
	distinct bool    // the count is at most 1
	number   *column // of the copy, from 1
	from     []*column
}

func (r *repeat) push(conds []*expr) node {
	// The keys are complete only after binding, because an enclosing query can add keys; see distinctRows.
	r.keys = append(r.group.keyColumns(), r.texts...)
	r.input = r.input.push(nil)
	return filtered(r, conds)
}

func (r *repeat) follow(b *binder) bool { return r.input.follow(b) }

func (r *repeat) bound(e *expr, claim bool) (int64, bool) { return r.input.bound(e, claim) }

func (r *repeat) prune([]*column) []*column {
	keys := withColumns(nil, r.keys...)
	r.from = r.input.prune(withColumns(keys, r.count))
	return append(keys, r.number)
}

func (r *repeat) describe(*Query) (string, []node) {
	return "Keep the rows that the set operation leaves", []node{r.input}
}

func (r *repeat) start(run *run, out sink) {
	c := run.compiler(r.from)
	keys := c.all(r.keys)
	count := c.compile(r.count)
	var rows arena
	r.input.start(run, engine.Repeat(run.env, engine.Repetition[value.Row]{
		Count: func(row value.Row) int64 { return count(row).N },
		Same: func(a, b value.Row) bool {
			return !slices.ContainsFunc(keys, func(key eval) bool { return key(a) != key(b) })
		},
		Copy: func(row value.Row, number int64) value.Row {
			result := rows.new(len(keys) + 1)
			for i, key := range keys {
				result[i] = key(row)
			}
			result[len(keys)] = value.Int(number)
			return result
		},
	}, run.interruptible(out)))
}

func (r *repeat) stored() (string, fields) {
	return "repeat", fields{"input": &r.input, "keys": &r.keys, "count": &r.count, "from": &r.from}
}
