package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
)

// This file derives a unique key for the rows of a materialized view, from functional dependencies. In SELECT a.id, b.v
// FROM a JOIN b ON a.k = b.id, the pair of primary keys (a.id, b.id) identifies a row. But a.id determines a.k, which
// equals b.id, so a.id alone is a key. With it, a change of a.k is one update in the view's topic, instead of a
// tombstone and a record with another key. factsOf collects the dependencies from the scans upwards, and chooseKey uses
// them.

// dependency is a functional dependency: rows that are equal in the columns from are also equal in the columns to. NULL
// equals NULL here.
type dependency struct {
	from   []*column
	to     []*column
	owners map[int]bool // the IDs of nodes, all of whose columns are determined too
}

// facts describe the rows of a node once all pending changes have been applied.
type facts struct {
	keyed        bool
	key          []*column // identifies a row, if keyed; empty if there is at most one row
	neverNull    []*column
	dependencies []dependency
	// merged has the two operands of each equality of a full join, if their coalesced values identify a row.
	merged [][2]*column
}

// determine reports whether the given columns determine the wanted columns. It applies dependencies until none adds a
// column.
func (f facts) determine(given, wanted []*column) bool {
	columns := map[*column]bool{}
	owners := map[int]bool{}
	for _, c := range given {
		columns[c] = true
	}
	unknown := func(c *column) bool { return !columns[c] && !owners[c.owner] }
	applied := make([]bool, len(f.dependencies))
	for grown := true; grown; {
		grown = false
		for i, d := range f.dependencies {
			if applied[i] || slices.ContainsFunc(d.from, unknown) {
				continue
			}
			applied[i] = true
			grown = true
			for _, c := range d.to {
				columns[c] = true
			}
			for id := range d.owners {
				owners[id] = true
			}
		}
	}
	return !slices.ContainsFunc(wanted, unknown)
}

func (f facts) identifiedBy(columns []*column) bool { return f.keyed && f.determine(columns, f.key) }

// smallestKey returns a key without a redundant column. It prefers selected columns, then columns of f.key, and then
// earlier columns.
func (f facts) smallestKey(selected []*column) []*column {
	var key []*column
	for _, group := range [][]*column{intersection(f.key, selected), selected, f.key} {
		for _, c := range group {
			if !slices.Contains(key, c) && !f.identifiedBy(key) {
				key = append(key, c)
			}
		}
	}

	// A later column may have made an earlier column redundant. The least preferred columns are removed first.
	for i := len(key) - 1; i >= 0; i-- {
		if rest := slices.Delete(slices.Clone(key), i, i+1); f.identifiedBy(rest) {
			key = rest
		}
	}
	return key
}

func intersection(a, b []*column) []*column {
	return slices.DeleteFunc(slices.Clone(a), func(c *column) bool { return !slices.Contains(b, c) })
}

// depends adds a dependency.
func (f *facts) depends(from []*column, to ...*column) {
	f.dependencies = append(f.dependencies, dependency{from: from, to: to})
}

// setKey sets the key of the rows of n.
func (f *facts) setKey(n node, key []*column) {
	f.keyed = true
	f.key = key
	f.dependencies = append(f.dependencies, dependency{from: key, owners: ownersIn(n)})
}

// plainColumns returns the columns that the expressions are, or false if one of them is computed.
func plainColumns(exprs []*expr) (columns []*column, ok bool) {
	columns = each(exprs, func(e *expr) *column { return e.col })
	return columns, !slices.Contains(columns, nil)
}

// factsOf derives the facts of a node before the plan is distributed. It may add columns to the plan, which cost
// nothing unless a key uses them.
func factsOf(n node) (f facts) {
	switch n := n.(type) {
	case *scan:
		f.setKey(n, []*column{n.pseudoColumn("_partition"), n.pseudoColumn("_offset")})
		f.neverNull = f.key
	case *latest:
		return latestFacts(n)
	case *filter:
		return factsOf(n.input)
	case *project:
		return projectFacts(n)
	case *aggregate:
		return aggregateFacts(n)
	case *sort:
		return sortFacts(n)
	case *join:
		return joinFacts(n)
	case *temporalJoin: // a left row has at most one result
		if f = factsOf(n.inputs[left]); f.keyed {
			f.setKey(n, f.key)
		}
	case *unnest:
		if f = factsOf(n.input); f.keyed {
			// Each row is repeated for its elements, so the coalesced keys of a full join below are no longer unique.
			f.merged = nil
			f.setKey(n, append(slices.Clone(f.key), n.ordinal))
		}
	case *union:
		return unionFacts(n)
	case *over, *aging: // they only add columns to each row
		f = factsOf(*inputsOf(n)[0])
		if f.keyed {
			f.setKey(n, f.key)
		}
	case *repeat:
		f = factsOf(n.input)
		// INTERSECT ALL and EXCEPT ALL emit equal rows, which only the number of the copy distinguishes.
		if f.keyed && !n.distinct {
			f = facts{}
			f.setKey(n, append(withColumns(nil, n.keys...), n.number))
		}
	}
	return f
}

func latestFacts(l *latest) (f facts) {
	// The key of a view can be NULL, as for a group of NULLs. A primary key cannot.
	if l.viewKey != nil {
		f.setKey(l, l.viewKey)
	} else if key, ok := plainColumns(l.keys); ok {
		f.setKey(l, key)
		f.neverNull = key
	}
	return f
}

func projectFacts(p *project) facts {
	f := factsOf(p.input)
	for i, e := range p.exprs {
		f.depends(withColumns(nil, e), p.columns[i])
		if e.op == "coalesce" && len(e.args) == 1 && e.args[0].col != nil { // it only has another type; see using
			f.depends(p.columns[i:i+1], e.args[0].col)
		}
	}

	// Above a full join on both keys, coalesce(a.id, b.id) identifies a row; see facts.merged.
	var merged []*column
	for _, pair := range f.merged {
		i := slices.IndexFunc(p.exprs, func(e *expr) bool {
			operands, _ := plainColumns(e.args)
			return e.op == "coalesce" && len(operands) == len(pair) && len(intersection(pair[:], operands)) == len(pair)
		})
		if i >= 0 {
			merged = append(merged, p.columns[i])
		}
	}
	if len(merged) > 0 && len(merged) == len(f.merged) {
		f.setKey(p, merged)
	}
	return f
}

// aggregateFacts keeps the dependencies of the input, by which one grouping column may determine another.
func aggregateFacts(a *aggregate) (f facts) {
	// With DISTINCT *, equal records can differ in their text, so they cannot serve as a record key.
	if slices.Contains(a.stars, true) {
		return f
	}
	input := factsOf(a.input)
	f.dependencies = input.dependencies
	for i, e := range a.keys {
		f.depends(withColumns(nil, e), a.columns[i])
		if e.col != nil {
			f.depends(a.columns[i:i+1], e.col)
		}
		if slices.Contains(input.neverNull, e.col) {
			f.neverNull = append(f.neverNull, a.columns[i])
		}
	}
	if len(a.keys) > 0 && a.keys[0].op == opExactKey { // it is made of the other keys; see domain
		f.depends(a.columns[:1], a.columns[:len(a.keys)]...)
	}
	f.setKey(a, a.columns[:len(a.keys)])
	return f
}

func sortFacts(s *sort) facts {
	f := factsOf(s.input)
	if f.keyed {
		f.setKey(s, f.key)
	}
	partition, plain := plainColumns(s.partition)
	// A row number is unique within its partition. If only one row of each partition remains, the partition is a key.
	switch {
	case !plain || s.ranking != engine.RowNumber:
	case s.limit-s.offset == 1:
		f.setKey(s, partition)
	case s.rank != nil && f.keyed:
		f.depends(append(partition, s.rank), f.key...)
	case s.rank != nil:
		f.setKey(s, append(partition, s.rank))
	}
	return f
}

func joinFacts(j *join) (f facts) {
	sides := [2]facts{factsOf(j.inputs[left]), factsOf(j.inputs[right])}
	for side, own := range sides {
		other := 1 - side
		// An outer join can replace this side's columns with NULL, which may break their dependencies. They still hold
		// among the results of one row of the other side, which are either all pairs, or one padded row. So they also
		// require the other side's key.
		var given []*column
		if j.preserved[other] {
			if !sides[other].keyed || j.preserved[side] {
				continue
			}
			given = sides[other].key
		} else {
			f.neverNull = append(f.neverNull, own.neverNull...)
		}
		for _, d := range own.dependencies {
			d.from = slices.Concat(given, d.from)
			f.dependencies = append(f.dependencies, d)
		}
		// Each equality lets the other side's operand determine this side's column.
		var compared []*column
		for i, e := range j.keys[side] {
			if e.col != nil && !j.preserved[side] { // an unmatched row equals nothing of the other side
				compared = append(compared, e.col)
				f.depends(withColumns(given, j.keys[other][i]), e.col)
			}
		}
		if len(j.conds) == 0 && !j.preserved[side] && own.identifiedBy(compared) { // a lookup by the side's whole key
			lookup := dependency{from: withColumns(nil, j.keys[other]...), owners: ownersIn(j.inputs[side])}
			f.dependencies = append(f.dependencies, lookup)
		}
	}
	if !sides[left].keyed || !sides[right].keyed {
		return f
	}

	// The keys of both sides together always identify a pair.
	key := slices.Concat(sides[left].key, sides[right].key)
	// smallestKey prefers early columns, so the key of the side whose rows the join keeps comes first.
	if j.preserved[right] && !j.preserved[left] {
		key = slices.Concat(sides[right].key, sides[left].key)
	}
	if j.preserved[left] && j.preserved[right] {
		// If all key columns can be NULL, an unmatched left row and an unmatched right row could have the same key.
		if len(intersection(key, slices.Concat(sides[left].neverNull, sides[right].neverNull))) == 0 {
			key = append(key, j.markRight())
		}
		f.merged = mergedKey(j, sides)
	}
	f.setKey(j, key)
	f.key = f.smallestKey(nil)
	return f
}

// markRight adds a column that is NULL only in the rows without a right side. It separates an unmatched left row
// from an unmatched right row if the keys of both are NULL.
func (j *join) markRight() *column {
	marker := &project{base: base{id: j.id, span: j.span}, input: j.inputs[right]}
	j.inputs[right] = marker
	return marker.compute(constant(value.Bool(true), j.span))
}

// mergedKey returns facts.merged for a full join, or nil if the coalesced operands are not unique. Two unmatched rows
// have the same coalesced values if a further condition kept them apart, or if both have a NULL.
func mergedKey(j *join, sides [2]facts) (pairs [][2]*column) {
	var compared [2][]*column
	complete := false
	for side, f := range sides {
		var plain bool
		compared[side], plain = plainColumns(j.keys[side])
		if !plain || len(j.conds) > 0 || !f.identifiedBy(compared[side]) {
			return nil
		}
		// It is enough that one side has no NULL, because then only the other side can have a row with a NULL key.
		complete = complete || len(intersection(compared[side], f.neverNull)) == len(compared[side])
	}
	for i := 0; complete && i < len(j.equalities); i++ {
		pairs = append(pairs, [2]*column{compared[left][i], compared[right][i]})
	}
	return pairs
}

// unionFacts identifies a row by the number of its input, and by its key there.
func unionFacts(u *union) (f facts) {
	keys := make([][]*column, len(u.inputs))
	width := 0
	for i, input := range u.inputs {
		below := factsOf(input)
		if !below.keyed {
			return f
		}
		selected, _ := plainColumns(u.exprs[i])
		keys[i] = below.smallestKey(slices.DeleteFunc(selected, func(c *column) bool { return c == nil }))
		width = max(width, len(keys[i]))
	}

	// The keys of the inputs share columns, and a shorter key is padded with NULL.
	key := []*column{u.columnOf(func(i int) *expr { return constant(value.Int(int64(i+1)), u.span) })}
	for part := range width {
		key = append(key, u.columnOf(func(i int) *expr {
			if part < len(keys[i]) {
				return ref(keys[i][part], u.span)
			}
			return constant(value.Value{}, u.span)
		}))
	}
	for at, c := range u.columns {
		if u.isLabel(at) {
			f.depends([]*column{c}, key[0])
		}
	}
	f.neverNull = key[:1]
	f.setKey(u, key)
	return f
}

// columnOf returns the column that has the value of an expression of each input, and adds it if there is none.
func (u *union) columnOf(of func(input int) *expr) *column {
	for at, c := range u.columns {
		same := true
		for i := range u.inputs {
			same = same && u.exprs[i][at].equal(of(i))
		}
		if same {
			return c
		}
	}
	for i := range u.inputs {
		u.exprs[i] = append(u.exprs[i], of(i))
	}
	u.columns = append(u.columns, u.newColumn())
	return u.columns[len(u.columns)-1]
}

// isLabel reports whether a column is a different constant in each input, as in SELECT 'a' AS source … UNION ALL SELECT
// 'b' …. It can then replace the number of the input in a key.
func (u *union) isLabel(at int) bool {
	labels := map[string]bool{}
	for i, input := range u.inputs {
		p, ok := input.(*project)
		if !ok {
			return false
		}
		if e := u.exprs[i][at].substitute(p.columns, p.exprs); e.op == opConst {
			labels[string(value.AppendKey(nil, e.val))] = true
		}
	}
	return len(labels) == len(u.inputs)
}
