package sql

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql/syntax"
)

// This file finishes the plan of a persistent query: a materialized view, or an INSERT with --follow, which the
// cluster's SQL runners keep running. The main decision is the form of the output topic. SELECT * FROM clicks WHERE
// paid only adds rows, which are appended. SELECT k, count(*) … GROUP BY k changes its rows, so its topic is compacted,
// with k as the record key. The file also has the methods that tell callers what a query reads and writes.

// checkWritable rejects a select list that cannot become the fields of records.
func (b *binder) checkWritable(s syntax.Statement, outputs []output) {
	stars := 0
	for i, o := range outputs {
		switch {
		case o.star:
			stars++
		// A plain view writes no records, so it may have an unnamed column, and several stars.
		case o.name == unnamed && s.Kind != syntax.CreatePlainView:
			b.failAs(sqlstate.InvalidTableDefinition, s.Name.Span,
				"column %d has no name; give it an alias with AS", i+1)
		case slices.ContainsFunc(outputs[:i], func(other output) bool { return other.name == o.name }):
			b.failAs(sqlstate.DuplicateColumn, s.Name.Span,
				"duplicate column %q; give each column its own alias with AS", o.name)
		}
	}
	if stars > 1 && s.Kind != syntax.CreatePlainView {
		b.failAs(sqlstate.FeatureNotSupported, s.Name.Span,
			"* can be written to a topic from only one table, "+
				"because fields of several could have the same name; name the columns")
	}
}

// distribute prepares the plan for runners, and returns the expressions of the records' keys.
func (q *Query) distribute(b *binder, s syntax.Statement, outputs []output) (keys []*expr) {
	if q.Settings.Partitions == 0 { // the default is the highest count among the inputs
		q.Settings.Partitions = 1
		for _, s := range q.scans {
			_, n, _ := s.reader.Extent()
			q.Settings.Partitions = max(q.Settings.Partitions, int32(min(n, maxPartitions)))
		}
	}

	declared := b.declaredKey(s, outputs)
	q.Retracts = q.Retracts || declared != nil // a declared key makes a table even of rows that do not change
	// known means that the rows have a key, and ordered that one task already emits all changes of each key.
	var ordered, known bool
	if q.Retracts {
		keys, ordered, known = chooseKey(q.root, declared, outputs)
	}

	d := distributor{b, int64(q.Settings.Partitions)}
	d.visit(q.root)
	switch {
	case !q.Retracts:
		return nil
	case s.Kind == syntax.Insert:
		b.failAs(sqlstate.FeatureNotSupported, s.Name.Span,
			"with --follow, INSERT INTO cannot write rows that change; use CREATE MATERIALIZED VIEW, or group by a window")
	case q.Settings.Retention > 0:
		b.failAs(sqlstate.InvalidParameterValue, s.Name.Span,
			"the option retention applies only to a view whose rows do not change")
	}

	// The rows change, so each needs a key under which the compacted topic keeps its latest version.
	selected := each(outputs, func(o output) *column { return o.col })
	// Without any key, the whole row is the key, with a number that keeps equal rows apart.
	if !known {
		o := &occurrence{base: b.base(s.Name.Span), keys: itemsOf(outputs, s.Name.Span).exprs()}
		o.input = d.by(q.root, o.keys)
		o.number = o.newColumn()
		o.store = fmt.Sprint("counts-", o.id)
		q.root = o
		keys = append(slices.Clone(o.keys), ref(o.number, o.span))
	} else if !ordered || splitsUpdates(q.root) {
		// The changes of one key may come from several tasks, or apart from each other, so a last step orders them.
		q.root = d.addKeyOwner(q.root, keys, ordered)
	}
	for i, key := range keys {
		name := fmt.Sprint("_", i+1) // for a part of the key that the query does not select
		if at := slices.Index(selected, key.col); at >= 0 && !outputs[at].star {
			name = outputs[at].name
		}
		q.keyNames = append(q.keyNames, name)
	}
	return keys
}

// Inputs returns the sorted names of the topics that the query reads.
func (q *Query) Inputs() []string {
	topics := each(q.scans, func(s *scan) string { return s.topic })
	slices.Sort(topics)
	return slices.Compact(topics)
}

// WholeInputs returns the sorted topics of change events that must still have all rows of their tables; see
// Request.Whole.
func (q *Query) WholeInputs() []string { return q.inputsWhere(func(s *scan) bool { return s.whole }) }

// Views returns the materialized views that the query reads, in order.
func (q *Query) Views() []string { return q.inputsWhere(func(s *scan) bool { return s.view }) }

// PlainTopics returns the topics that the query reads without a view or a declared table, in order.
func (q *Query) PlainTopics() []string {
	return q.inputsWhere(func(s *scan) bool { return s.tableID == "" })
}

// ViewID returns Table.ID of a view that the query reads, or "".
func (q *Query) ViewID(name string) string {
	for _, s := range q.scans {
		if s.view && s.topic == name {
			return s.tableID
		}
	}
	return ""
}

// TimedInputs returns the topics whose rows can be late, in order.
func (q *Query) TimedInputs() []string {
	return q.inputsWhere(func(s *scan) bool { return s.time != nil })
}

func (q *Query) inputsWhere(matches func(*scan) bool) []string {
	return slices.DeleteFunc(q.Inputs(), func(topic string) bool {
		return !slices.ContainsFunc(q.scans, func(s *scan) bool { return s.topic == topic && matches(s) })
	})
}

// Table describes the topic that the query writes.
func (q *Query) Table() Table {
	t := Table{Name: q.Target, Topic: q.Target, Keyed: q.Retracts, Columns: StoredColumns(q.Columns)}
	hidden := func(name string) bool {
		return !slices.ContainsFunc(q.Columns, func(c Column) bool { return c.Name == name })
	}
	// A reader of the view can use its key only if all parts of the key are columns.
	if !slices.ContainsFunc(q.keyNames, hidden) {
		t.ViewKey = q.keyNames
	}
	return t
}

// StoredColumns returns the columns of a view's result in the form in which the catalog stores them.
func StoredColumns(columns []Column) []TableColumn {
	return each(columns, func(c Column) TableColumn {
		return TableColumn{Name: c.Name, Star: c.Star, Result: c.Type.String()}
	})
}

// describeTarget returns the first line of EXPLAIN for a query that writes a topic.
func (q *Query) describeTarget() string {
	switch {
	case q.change.Kind == syntax.Update, q.change.Kind == syntax.Delete:
		return "Change rows of " + q.Target
	case !q.Retracts:
		return "Append to " + q.Target
	case len(q.keyNames) == 0:
		return fmt.Sprintf("Update %s; compacted, with one key", q.Target)
	}
	return fmt.Sprintf("Update %s; compacted, with the key %s", q.Target, strings.Join(q.keyNames, ", "))
}

// HasUnboundedJoin reports whether a join of a persistent query keeps its rows forever.
func (q *Query) HasUnboundedJoin() (found bool) {
	walk(q.root, func(n node) {
		j, ok := n.(*join)
		// If both sides retract, the state is only the current rows of two tables, and shrinks with them.
		found = found || ok && j.unbounded && !(j.retracts[left] && j.retracts[right])
		if temporal, ok := n.(*temporalJoin); ok && temporal.unbounded {
			found = true
		}
	})
	return found
}
