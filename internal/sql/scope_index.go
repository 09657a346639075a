package sql

import (
	"slices"

	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/text/rawjson"
)

// A query may name each of a table's 1,500 columns. The indexes in this file keep the planner from comparing each name
// or expression with all others.

// fewItems is the length up to which searching a list is cheaper than building an index.
const fewItems = 32

// outputList identifies the outputs of a relation, which copies of the relation share.
type outputList struct {
	first  *output
	length int
}

// outputsNamed returns the outputs of a scope that a name refers to.
func (b *binder) outputsNamed(s scope, name syntax.Name) []output {
	var candidates []output
	for _, r := range s {
		switch {
		case r.covered:
		case len(r.outputs) <= fewItems:
			candidates = append(candidates, r.outputs...)
		default:
			for _, i := range b.indexOf(r.outputs)[foldedName(name.Text)] {
				candidates = append(candidates, r.outputs[i])
			}
		}
	}
	return named(candidates, name, output.nameOf)
}

// indexOf returns the positions of outputs by foldedName. Code that renames outputs must clear b.outputIndexes.
func (b *binder) indexOf(outputs []output) map[string][]int {
	key := outputList{&outputs[0], len(outputs)}
	if b.outputIndexes[key] == nil {
		index := make(map[string][]int, len(outputs))
		for i, o := range outputs {
			folded := foldedName(o.name)
			index[folded] = append(index[folded], i)
		}
		if b.outputIndexes == nil {
			b.outputIndexes = map[outputList]map[string][]int{}
		}
		b.outputIndexes[key] = index
	}
	return b.outputIndexes[key]
}

func foldedName(name string) string { return string(rawjson.AppendFolded(nil, name)) }

// exprIndex finds expressions in a list that grows at its end. The zero value is ready for use.
type exprIndex struct {
	byColumn map[*column][]int // by firstColumn
	indexed  int
}

// find returns the position of the first expression that equals e, or -1.
func (x *exprIndex) find(all []*expr, e *expr) int {
	if len(all) <= fewItems {
		return slices.IndexFunc(all, e.equal)
	}
	if x.byColumn == nil || x.indexed > len(all) {
		*x = exprIndex{byColumn: map[*column][]int{}}
	}
	for ; x.indexed < len(all); x.indexed++ {
		c := firstColumn(all[x.indexed])
		x.byColumn[c] = append(x.byColumn[c], x.indexed)
	}
	for _, i := range x.byColumn[firstColumn(e)] {
		if i < len(all) && e.equal(all[i]) {
			return i
		}
	}
	return -1
}

// positionsIn returns slices.Index for a list of columns that is searched many times.
func positionsIn(columns []*column) func(*column) int {
	if len(columns) <= fewItems {
		return func(c *column) int { return slices.Index(columns, c) }
	}
	positions := make(map[*column]int, len(columns))
	for i, c := range slices.Backward(columns) {
		positions[c] = i + 1
	}
	return func(c *column) int { return positions[c] - 1 }
}
