package sql

import (
	"slices"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/value"
)

// latest keeps the last row of each key, and applies tombstones.
type latest struct {
	base
	input   node
	keys    []*expr
	deleted *expr
	local   bool // the key is the record's, so its rows are in one partition
	from    []*column
}

// push passes on only the conditions on the key. Any other could remove the latest row of a key, and so bring
// back an older one.
func (l *latest) push(conds []*expr) node {
	keyed := func(c *column) bool { return slices.ContainsFunc(l.keys, func(e *expr) bool { return e.col == c }) }
	below, above := split(conds, func(e *expr) bool { return e.only(keyed) })
	l.input = l.input.push(below)
	return filtered(l, above)
}

func (*latest) follow(*binder) bool { return true }

// bound lets a window take its time from the records of a view. A change to a row of a closed window is late.
func (l *latest) bound(e *expr, claim bool) (int64, bool) {
	if !l.local {
		return 0, false
	}
	return l.input.bound(e, claim)
}

func (l *latest) prune(needed []*column) []*column {
	l.input = exact(l.input)
	l.from = l.input.prune(withColumns(withColumns(needed, l.keys...), l.deleted))
	return l.from
}

func (l *latest) describe(q *Query) (string, []node) {
	return "Latest row of each key" + q.state("one row for each key", "", false), []node{l.input}
}

func (l *latest) start(r *run, out sink) {
	c := r.compiler(l.from)
	keys := c.all(l.keys)
	l.input.start(r, engine.Latest(r.stateOf(&l.base), engine.Upserts[value.Row]{
		Deleted: c.condition(l.deleted),
		Codec:   value.RowCodec{Width: len(l.from)},
		Key: func(dst []byte, row value.Row) ([]byte, bool) {
			for i, key := range keys {
				v := key(row)
				if v.IsNull() {
					r.problems.report(l.keys[i], errNullKey, rowSkipped)
					return dst, false
				}
				dst = value.AppendKey(dst, v)
			}
			return dst, true
		},
	}, out))
}

func (l *latest) stored() (string, fields) {
	return "latest", fields{
		"input":   &l.input,
		"store":   &l.store,
		"keys":    &l.keys,
		"deleted": &l.deleted,
		"from":    &l.from,
	}
}
