package sql

import (
	"slices"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/pgcatalog"
)

// A client finds the columns of one table with a query such as
//
//	SELECT attname FROM pg_attribute a JOIN pg_class c ON a.attrelid = c.oid WHERE c.relname = 'orders'
//
// The rows of pg_attribute are costly, because the columns of a topic come from a sample of its records, and no
// condition names pg_attribute alone. A plain join would sample every topic in the cluster. So an observer node records
// the join keys of the cheap side, which runs first, and the costly scan skips the tables that match none of them.

// maxObservedKeys limits the values that an observer keeps of one key. With more, that key rejects nothing.
const maxObservedKeys = 1 << 16

// narrowCatalogScans adds an observer to the other side of each join above a costly catalog scan. It must run after
// push, which finds the keys of the joins.
func narrowCatalogScans(root node) {
	walk(root, func(n node) {
		j, ok := n.(*join)
		if !ok {
			return
		}
		for side := range j.inputs {
			scans := costlyScans(j.inputs[side])
			if j.preserved[side] || len(scans) == 0 { // an outer side keeps the rows that match nothing
				continue
			}
			other := &observer{input: j.inputs[1-side], keys: j.keys[1-side]}
			j.inputs[1-side] = other
			for _, s := range scans {
				columns := each(j.keys[side], func(key *expr) int {
					// Only the columns that are known without a sample can rule out a table.
					if !s.isShared(key.col) {
						return -1
					}
					return slices.Index(s.columns, key.col)
				})
				s.partners = append(s.partners, joinPartner{other, columns})
			}
		}
	})
}

// costlyScans returns the catalog scans below n that may read records. It stops at steps such as an aggregate or a
// limit, where removing one row could change other results.
func costlyScans(n node) (scans []*catalogScan) {
	switch n := n.(type) {
	case *catalogScan:
		if n.relation.Cost > pgcatalog.ListsTables {
			return []*catalogScan{n}
		}
	case *filter, *project, *join, *unnest, *observer:
		for _, input := range inputsOf(n) {
			scans = append(scans, costlyScans(*input)...)
		}
	}
	return scans
}

// joinPartner is the other side of a join, as a scan sees it.
type joinPartner struct {
	*observer
	columns []int // for each key, the shared column of the scan that must equal it, or -1
}

func (p joinPartner) isEmpty() bool { return p.ended && !p.hadRows }

// rejects reports whether a row certainly has no partner. That is known only after the other side has ended.
func (p joinPartner) rejects(row value.Row) bool {
	for i, column := range p.columns {
		if p.ended && column >= 0 && p.seen[i] != nil && !p.seen[i][string(value.AppendKey(nil, row[column]))] {
			return true
		}
	}
	return false
}

// observer passes on the rows of one side of a join, and notes their keys.
type observer struct {
	input  node
	keys   []*expr
	layout []*column

	// These describe the current run.
	seen           []map[string]bool // for each key; nil if it has too many values
	hadRows, ended bool
}

func (o *observer) push(conds []*expr) node                 { return filtered(o, conds) }
func (o *observer) follow(b *binder) bool                   { return o.input.follow(b) }
func (o *observer) bound(e *expr, claim bool) (int64, bool) { return o.input.bound(e, claim) }
func (o *observer) describe(*Query) (string, []node)        { return "", []node{o.input} }
func (o *observer) stored() (string, fields)                { return "observer", fields{"input": &o.input} }

func (o *observer) prune(needed []*column) []*column {
	o.layout = o.input.prune(withColumns(needed, o.keys...))
	return o.layout
}

func (o *observer) start(r *run, out sink) {
	// A subquery's plan runs again for each outer row, so forget the previous run.
	o.seen = each(o.keys, func(*expr) map[string]bool { return map[string]bool{} })
	o.hadRows = false
	o.ended = false
	// The join evaluates the same keys and reports their problems, so the observer does not.
	o.input.start(r, observingSink{out, o, r.quietCompiler(o.layout).all(o.keys)})
}

type observingSink struct {
	sink
	observer *observer
	keys     []eval
}

func (s observingSink) Push(batch []Change) error {
	o := s.observer
	for _, c := range batch {
		o.hadRows = true
		for i, key := range s.keys {
			if len(o.seen[i]) == maxObservedKeys {
				o.seen[i] = nil
			}
			if o.seen[i] != nil {
				o.seen[i][string(value.AppendKey(nil, key(c.Value)))] = true
			}
		}
	}
	return s.sink.Push(batch)
}

func (s observingSink) Advance(watermark int64) error {
	s.observer.ended = watermark == engine.End
	return s.sink.Advance(watermark)
}
