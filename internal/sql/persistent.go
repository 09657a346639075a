package sql

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sql/value"
)

// Settings are the options of a persistent query, in the form in which the catalog stores them.
type Settings struct {
	Partitions        int32 `json:"partitions"`
	ReplicationFactor int16 `json:"replication_factor,omitempty"` // 0 for the broker's default
	Grace             int64 `json:"grace_ms"`
	Idle              int64 `json:"idle_ms"`
	Retention         int64 `json:"retention_ms,omitempty"` // of an append-only view; 0 for no limit
}

// maxPartitions limits the partitions of a persistent query.
const maxPartitions = 10000

// options calls the function of each option with its value.
func (b *binder) options(given []syntax.Option, known map[string]func(syntax.Name)) {
	seen := map[string]bool{}
	for _, o := range given {
		switch name := strings.ToLower(o.Name.Text); {
		case known[name] == nil:
			b.fail(o.Name.Span, "unknown option %q: expected one of %s",
				o.Name.Text, strings.Join(slices.Sorted(maps.Keys(known)), ", "))
		case seen[name]:
			b.fail(o.Name.Span, "duplicate option %q", o.Name.Text)
		default:
			seen[name] = true
			known[name](o.Value)
		}
	}
}

func (b *binder) settings(given []syntax.Option, grace, idle time.Duration) Settings {
	s := Settings{Grace: grace.Milliseconds(), Idle: idle.Milliseconds()}
	count := func(v syntax.Name, most int) int {
		n, err := strconv.Atoi(v.Text)
		if err != nil || n < 1 || n > most {
			b.fail(v.Span, "invalid number %q: expected an integer from 1 to %d", v.Text, most)
		}
		return n
	}
	duration := func(into *int64, least int64) func(syntax.Name) {
		return func(v syntax.Name) {
			d, ok := value.Cast(value.String(v.Text), value.Interval)
			*into = d.N
			if v.Text == "0" && least == 0 {
				*into = 0
				return
			}
			_, err := strconv.ParseFloat(v.Text, 64)
			lacksUnit := err == nil                                  // the cast would read it as seconds
			overflows := d.N > math.MaxInt64/int64(time.Millisecond) // as a time.Duration
			if !ok || d.N < least || lacksUnit || overflows {
				b.fail(v.Span, "invalid interval %q: expected a time such as '5 seconds'", v.Text)
			}
		}
	}
	b.options(given, map[string]func(syntax.Name){
		"partitions":         func(v syntax.Name) { s.Partitions = int32(count(v, maxPartitions)) },
		"replication_factor": func(v syntax.Name) { s.ReplicationFactor = int16(count(v, math.MaxInt16)) },
		"grace":              duration(&s.Grace, 0),
		"idle":               duration(&s.Idle, 0),
		"retention":          duration(&s.Retention, 1),
	})
	return s
}

// checkWritable rejects a select list that cannot become the fields of records.
func (b *binder) checkWritable(s syntax.Statement, outputs []output) {
	stars := 0
	for i, o := range outputs {
		switch {
		case o.star:
			stars++
		case o.name == unnamed:
			b.fail(s.Name.Span, "column %d has no name; give it an alias with AS", i+1)
		case slices.ContainsFunc(outputs[:i], func(other output) bool { return other.name == o.name }):
			b.fail(s.Name.Span, "duplicate column %q; give each column its own alias with AS", o.name)
		}
	}
	if stars > 1 {
		b.fail(s.Name.Span,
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

	d := distributor{b, int64(q.Settings.Partitions)}
	d.visit(q.root)
	switch {
	case !q.Retracts:
		return nil
	case s.Kind == syntax.Insert:
		b.fail(s.Name.Span, "with --follow, INSERT INTO cannot write rows that change; use CREATE MATERIALIZED VIEW, or group by a window")
	case q.Settings.Retention > 0:
		b.fail(s.Name.Span, "the option retention applies only to a view whose rows do not change")
	}

	// The rows change, so each needs a key under which the compacted topic keeps its latest version.
	var selected []*column
	for _, o := range outputs {
		selected = append(selected, o.col)
	}
	keys, known := identity(q.root, selected)
	if !known {
		o := &occurrence{base: b.base(s.Name.Span), keys: itemsOf(outputs, s.Name.Span).exprs()}
		o.input = d.by(q.root, o.keys)
		o.number = o.newColumn()
		o.store = fmt.Sprint("counts-", o.id)
		q.root = o
		keys = append(slices.Clone(o.keys), ref(o.number, o.span))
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

// Inputs returns the topics that the query reads, in order.
func (q *Query) Inputs() (topics []string) {
	for _, s := range q.scans {
		topics = append(topics, s.topic)
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}

// TimedInputs returns the topics whose rows can be late, in order.
func (q *Query) TimedInputs() []string {
	return slices.DeleteFunc(q.Inputs(), func(topic string) bool {
		return !slices.ContainsFunc(q.scans, func(s *scan) bool { return s.topic == topic && s.time != nil })
	})
}

// Table describes the topic that the query writes.
func (q *Query) Table() Table {
	t := Table{Name: q.Target, Topic: q.Target, Keyed: q.Retracts}
	for _, c := range q.Columns {
		t.Columns = append(t.Columns, TableColumn{Name: c.Name, Star: c.Star})
	}
	return t
}

// describeTarget returns the first line of EXPLAIN for a query that writes a topic.
func (q *Query) describeTarget() string {
	switch {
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
		found = found || ok && j.unbounded && !(j.retracts[left] && j.retracts[right])
	})
	return found
}
