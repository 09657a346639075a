package sql

import "slices"

// In SELECT sum(i.price) FROM orders o, unnest(o.items) i, nothing can see the other members of the items. This file
// finds such arrays in a query that ends, so that a scan of Avro or Protobuf converts only the named members of their
// elements; see decode.Path.Members.

// narrowElements sets column.members for the fields that are only unnested, and whose elements are only searched for
// members with constant names. It follows prune.
func (q *Query) narrowElements() {
	unnests := nodesOf[*unnest](q.root)
	if q.options.Follow || len(unnests) == 0 {
		return
	}
	uses := columnUses{whole: map[*column]int{}, members: map[*column][]string{}}
	for _, n := range nodesOf[node](q.root) {
		switch n.(type) {
		case *scan, *limit, *latest, *single: // these read no columns beyond their stored expressions either
		default:
			if hasHiddenInput(n) {
				return
			}
		}
		uses.addStep(n)
	}
	for _, u := range unnests {
		c := u.array.col
		if c != nil && c.isField() && !c.spelled.Known() && uses.whole[c] == 1 && uses.members[c] == nil &&
			uses.whole[u.element] == 0 {
			c.members = append([]string{}, uses.members[u.element]...)
		}
	}
}

// columnUses tells how the expressions of a plan use each column.
type columnUses struct {
	whole   map[*column]int      // the number of uses of the whole value
	members map[*column][]string // the names that its other uses select
}

func (u columnUses) addStep(n node) {
	_, all := n.stored()
	for _, field := range all {
		switch p := field.(type) {
		case **expr:
			u.add(*p)
		case *[]*expr:
			u.add(*p...)
		case *[][]*expr:
			u.add(slices.Concat(*p...)...)
		}
	}
}

func (u columnUses) add(exprs ...*expr) {
	isParam := func(e *expr) bool { return e.param != 0 } // Query.Reopen may change it
	for _, e := range exprs {
		if e == nil {
			continue
		}
		if e.col != nil {
			u.whole[e.col]++
		} else if path, ok := memberPathOf(e); ok && e.args[0].col != nil && !slices.ContainsFunc(e.args, isParam) {
			u.members[e.args[0].col] = append(u.members[e.args[0].col], path.Names[0])
		} else {
			u.add(e.args...)
		}
	}
}
