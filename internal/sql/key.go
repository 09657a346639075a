package sql

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/text/errcode"
)

// A materialized view whose rows change is a compacted topic, so each row needs a record key. This file chooses the
// key, and keeps the changes of each key in order.
//
// SELECT a.id, b.v FROM a JOIN b ON a.k = b.id gets the key id, but its join is partitioned by k. If k changes from 7
// to 8, one task retracts the old row and another adds the new row. If both wrote to the view, the tombstone could
// arrive last and delete the row. So such a plan is repartitioned by the view's key, and ends with a keyOwner.

// keyOption is the option that declares the key of a view.
const keyOption = "key"

// declaredKey returns the columns that the statement declares as the key of the view, if any.
func (b *binder) declaredKey(s syntax.Statement, outputs []output) (key []*column) {
	names := s.Key
	for _, o := range s.Options {
		if !strings.EqualFold(o.Name.Text, keyOption) {
			continue
		}
		if len(s.Key) > 0 {
			b.failAs(sqlstate.InvalidTableDefinition, o.Name.Span,
				"the key is declared twice: use either PRIMARY KEY or the option key")
		}
		for text := range strings.SplitSeq(o.Value.Text, ",") {
			text = strings.TrimSpace(text)
			unquoted := strings.Trim(text, `"`)
			names = append(names, syntax.Name{Text: unquoted, Quoted: unquoted != text, Span: o.Value.Span})
		}
	}
	for _, name := range names {
		found := named(outputs, name, func(o output) string { return o.name })
		switch {
		case len(found) != 1 || found[0].star:
			b.failAs(sqlstate.UndefinedColumn, name.Span,
				"unknown column %q in the key: the query must select it by name", name.Text)
		case slices.Contains(key, found[0].col):
			b.failAs(sqlstate.DuplicateColumn, name.Span, "duplicate column %q in the key", name.Text)
		default:
			key = append(key, found[0].col)
		}
	}
	return key
}

// chooseKey returns the key of a view whose rows change. known is false if the rows have no key. ordered means that the
// last stateful step has this key, so a single task emits all changes of a key, in order. chooseKey must run before the
// repartitions are added.
func chooseKey(root node, declared []*column, outputs []output) (keys []*expr, ordered, known bool) {
	var selected []*column
	for _, o := range outputs {
		if !o.star {
			selected = append(selected, o.col)
		}
	}

	// own is the key of the last stateful step, such as the keys of GROUP BY. It is the cheapest choice. ordered is
	// false if the step has no such key, as for a join.
	own, ordered := stepKey(root, selected)
	ownColumns, allColumns := plainColumns(own)
	key := declared
	if key == nil {
		// Derive a key from the primary keys and equalities of the plan. If that fails, own is the only candidate, so a
		// key is known exactly if own exists.
		f := factsOf(root)
		if !f.keyed {
			return own, ordered, ordered
		}
		// Make own the starting point, so that smallestKey can shorten it: GROUP BY b.id, b.v needs only b.id. The
		// derivation knows only columns, so it cannot start from an expression, as in DISTINCT ON (lower(name)).
		if ordered && allColumns {
			f.setKey(root, ownColumns)
		}
		key = f.smallestKey(selected)
		shown := len(intersection(key, selected)) == len(key)
		// Another key costs a further stateful step. That pays if the view shows all its columns, so that readers can
		// use it, or if it is a shorter form of own. If own has an expression, the derived key is not a form of own but
		// a key of the step's input, such as the table's id, so its length is no reason to switch.
		if ordered && !shown && (!allColumns || len(key) >= len(own)) {
			return own, true, true
		}
	}

	// The declared or derived key has the same columns as own, so its changes are in order already.
	if ordered && len(key) == len(own) && len(intersection(key, ownColumns)) == len(key) {
		return own, true, true
	}
	// A declared key may have duplicates, which only a keyOwner notices.
	ordered = declared == nil && changesInOneTask(root)
	return each(key, func(c *column) *expr { return ref(c, syntax.Span{}) }), ordered, true
}

// splitsUpdates reports whether a step may separate the retraction of a row from its replacement.
func splitsUpdates(root node) (found bool) {
	walk(root, func(n node) {
		switch n := n.(type) {
		case *join:
			// If an update changes a row's join key, its old and new pairs are computed separately.
			found = found || n.updating
		// Keep is positive for a ranking within time windows that late rows can correct. That operator applies a
		// retraction in an open window only after it has emitted the replacement.
		case *sort:
			found = found || (n.retracts && n.correction.Keep > 0)
		}
	})
	return found
}

// keyOwner is the last step of a view whose changes may arrive out of order. It gets all changes of a key, and emits
// one current row for it. It also notices if several rows have the same declared key.
type keyOwner struct {
	planned
	base
	input node
	keys  []*expr
	from  []*column
}

// addKeyOwner adds a keyOwner to a distributed plan. When a retraction arrives alone, the keyOwner must know whether
// the row was deleted, or its replacement is still in another task. So the repartition topics also carry notices that
// mark the start and the end of the upstream commit, called a round; see round.go.
func (d distributor) addKeyOwner(root node, keys []*expr, ordered bool) node {
	o := &keyOwner{base: d.base(d.querySpan), input: root, keys: keys}
	o.store = fmt.Sprint("keys-", o.id)
	if !ordered {
		o.input = d.by(root, keys)
	}
	for _, x := range nodesOf[*exchange](o) {
		x.rounds = true
	}
	return o
}

func (o *keyOwner) prune(needed []*column) []*column {
	o.input = exactLayout(o.input)
	o.from = o.input.prune(withColumns(needed, o.keys...))
	return o.from
}

func (o *keyOwner) describe(q *Query) (string, []node) {
	return "Order the changes of each key" + q.state("one row for each key", "", false), []node{o.input}
}

func (o *keyOwner) start(r *run, out sink) {
	// The steps below have evaluated the keys and reported their problems, so this compiler reports none.
	c := r.quietCompiler(o.from)
	keys := c.all(o.keys)
	duplicate := func(row value.Row, rows uint64) error {
		values := each(keys, func(key eval) string { return key(row).Describe() })
		return errcode.Errorf(errcode.DuplicateKey,
			"duplicate key: %d rows have the key (%s), and the view shows only one of them; "+
				"correct the input, or create the view with another key",
			rows, syntax.Printable(strings.Join(values, ", ")))
	}
	unique := engine.NewUnique(r.stateOf(&o.base), engine.Uniqueness[value.Row]{
		Key:       c.key(o.keys),
		Codec:     value.RowCodec{Width: len(o.from)},
		Duplicate: func(row value.Row, rows uint64) { r.task.ctx.Bad(duplicate(row, rows)) },
	}, out)
	// The view counts as failed for as long as a duplicate key hides a row.
	r.task.duplicateKeyError = func() error {
		row, rows, err := unique.FirstDuplicate()
		if err != nil || rows == 0 {
			return err
		}
		return duplicate(row, rows)
	}
	r.task.onRoundNotice = unique.Notice
	o.input.start(r, unique)
}

func (o *keyOwner) stored() (string, fields) {
	return "key", fields{"input": &o.input, "store": &o.store, "keys": &o.keys, "from": &o.from}
}

// noteViewKey tells the step that reads a view which of its columns are its key.
func noteViewKey(n node, t Table, outputs []output) {
	l, ok := n.(*latest)
	if !ok || t.ViewKey == nil {
		return
	}
	key := []*column{}
	for _, name := range t.ViewKey {
		i := slices.IndexFunc(outputs, func(o output) bool { return o.name == name && !o.star })
		if i < 0 {
			return
		}
		key = append(key, outputs[i].col)
	}
	l.viewKey = key
}
