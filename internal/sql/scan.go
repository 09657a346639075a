package sql

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/text/human"
)

// scan is the plan node that reads a topic. A topic has no schema, so the node gains a column whenever the binder meets
// the name of a field, or of a pseudo-column such as _offset.
//
// Conditions on pseudo-columns reduce what is fetched: WHERE _partition = 2 AND _offset >= 1000 reads one partition
// from that offset. The reader may still return other records, so the conditions also stay in a filter above the scan.
type scan struct {
	base
	topic   string
	columns map[string]*column // the columns named so far, so that a name always gives the same column
	sampled int                // how many of them come from a sample, and not from the statement
	lists   bool               // the query only shows the sampled fields; see noteListing

	// The bounds that push has derived from the conditions, to fetch less.
	partitionConds          []*expr
	firstOffset, lastOffset int64
	since                   int64 // the lowest timestamp; -1 for no bound
	time                    *expr // the event time that the watermark follows; nil if no step waits for a watermark
	layout                  []*column
	upserts                 bool // tombstones delete rows
	// decodes means that keys, envelopes and logical types are decoded. Stored plans of version 1 lack it.
	decodes bool
	tableID string // see Table.ID
	// nestedKinds means that the query reads and writes the kinds of the values in objects and in *.
	nestedKinds bool
	table       *rowFormat   // of a declared table with a key; otherwise nil
	whole       bool         // the topic must still have all rows of its table; see Request.Whole
	view        bool         // the topic belongs to a materialized view
	copies      bool         // an INSERT writes the values that are no objects as they are; see Encoder.keepValues
	showsText   bool         // see Options.ShowText
	keyed       *keyed       // nil unless an index can find the rows
	cacheable   *cachedTable // nil unless a TableCache can hold the rows
	reader      Reader

	shown []TableColumn // see Table.Shown
	// checked means that any value or record that does not fit its operation raises an error; see check.go.
	checked         bool
	guards          []*expr // the conditions that can exclude a bad record; see check_record.go
	skipsTombstones bool

	emptied      *Start          // set if the table has been truncated; see Start
	startOffsets map[int32]int64 // see storeStart
}

func newScan(b base, topic string) *scan {
	return &scan{
		base:        b,
		topic:       topic,
		columns:     map[string]*column{},
		lastOffset:  math.MaxInt64,
		since:       -1,
		decodes:     true,
		nestedKinds: true,
	}
}

func (s *scan) column(key string, c column) *column {
	if s.columns[key] == nil {
		c.owner = s.id
		c.scan = s
		s.columns[key] = &c
	}
	return s.columns[key]
}

// pseudoColumn returns a column such as _key. A pseudo-column hides a field of the same name, which a query can still
// read as _value->'_key'.
func (s *scan) pseudoColumn(name string) *column {
	return s.column(name, column{pseudo: name, typ: pseudoType(name)})
}

// field returns the column for a path such as a.b, or for the whole record if the path is empty.
func (s *scan) field(path []syntax.Name) *column {
	var key []byte
	for _, name := range path {
		key = fmt.Appendf(key, "%t%q", name.Quoted, name.Text)
	}
	return s.column(string(key), column{path: path})
}

// name returns the column of a scan as a query would write it.
func (c *column) name() string {
	switch {
	case c.pseudo == typedKeyColumn:
		return "_key"
	case c.pseudo != "":
		return c.pseudo
	case len(c.path) == 0:
		return "*"
	}
	parts := each(c.path, func(name syntax.Name) string { return syntax.Printable(syntax.Quote(name.Text)) })
	return strings.Join(parts, ".")
}

// push narrows the partitions, offsets and timestamps that are fetched.
func (s *scan) push(conds []*expr) node {
	for _, e := range conds {
		if len(withColumns(nil, e)) == 1 && e.only(func(c *column) bool { return c.pseudo == "_partition" }) {
			s.partitionConds = append(s.partitionConds, e)
		}
		// The limits on v.N keep the increment and the decrement below from overflowing.
		if op, v, ok := e.comparedWith(s.columns["_offset"]); ok && v.Kind == value.Bigint && v.N < math.MaxInt64 {
			first := max(v.N, -1)
			last := first
			switch op {
			case ">":
				first++
			case "<":
				last--
			}
			if op[0] != '<' {
				s.firstOffset = max(s.firstOffset, first)
			}
			if op[0] != '>' {
				s.lastOffset = min(s.lastOffset, last)
			}
		}
		// Only a lower bound of time helps. An upper bound cannot end the scan, because records are not in the order of
		// their timestamps.
		if op, v, ok := e.comparedWith(s.columns["_timestamp"]); ok && op[0] != '<' && !v.IsNumber() {
			if t, ok := value.Cast(v, value.Timestamp); ok {
				s.since = max(s.since, t.N)
			}
		}
	}
	return filtered(s, conds)
}

func (*scan) follow(*binder) bool { return false }

// bound makes the first expression that claims the scan its event time. A scan has only one watermark, so a claim for
// any other expression fails.
func (s *scan) bound(e *expr, claim bool) (int64, bool) {
	if claim && s.time == nil {
		s.time = e
	}
	return 0, claim && s.time.equal(e)
}

func (s *scan) prune(needed []*column) []*column {
	s.layout = needed
	// The watermark needs the event time even if no step above reads its columns.
	if s.time != nil {
		s.layout = withColumns(needed, s.time)
	}
	if s.table != nil && !s.isCached() {
		// Only a query that reads such a column needs these fields in its plan.
		isDocument := func(c *column) bool { return c.pseudo == "" && c.typ.IsJSON() }
		s.table.Documents = s.table.Debezium && slices.ContainsFunc(s.layout, isDocument)
		s.table.Spelled = s.table.Debezium && s.readsSpelling()
		isJSONArray := func(c *column) bool { return c.spelled.Kind == value.Array }
		s.table.SpelledElements = s.table.Debezium && slices.ContainsFunc(s.layout, isJSONArray)
		s.layout = withColumns(s.layout, ref(s.pseudoColumn(faultColumn), s.span))
	}
	return s.layout
}

// clearBounds removes the bounds that push has derived, because a runner reads whole topics.
func (s *scan) clearBounds() {
	s.partitionConds = nil
	s.firstOffset = 0
	s.lastOffset = math.MaxInt64
	s.since = -1
}

func (s *scan) partitionTest(q *Query) func(int32) bool {
	if len(s.partitionConds) == 0 {
		return func(int32) bool { return true }
	}
	// A partition for which a condition has a problem is read, so that the filter reports it.
	found := &problems{source: q.source, byKey: map[problemKey]*problem{}}
	found.callLimits = callLimits{maxBuilt: maxFoldedCost, maxSteps: maxFoldedCost}
	matches := compiler{functions: q.functions, layout: []*column{s.columns["_partition"]}, problems: found}.
		condition(s.partitionConds...)
	return func(p int32) bool {
		found.reset()
		return matches(value.Row{value.Int(int64(p))}) || found.hasAny()
	}
}

func (s *scan) request(q *Query) Request {
	return Request{
		Topic:       s.topic,
		Partition:   s.partitionTest(q),
		FirstOffset: s.firstOffset,
		LastOffset:  s.lastOffset,
		Start:       s.emptied,
		Since:       s.since,
		Follow:      q.options.Follow,
		Lookup:      s.lookup(q),
		Snapshot:    q.options.Snapshot,
		Whole:       s.whole,
		// A view's tasks nearly always have a transaction open. What these hold back is part of the view's delay.
		Stable: s.view,
		// For a table, the reader may read beyond the end to find a key that compaction has moved there, unless the
		// query has set an upper offset.
		Latest: s.upserts && s.lastOffset == math.MaxInt64,
	}
}

func (s *scan) isLookup() bool {
	_, ok := s.reader.(IndexReader)
	return ok
}

func (s *scan) describe(q *Query) (string, []node) {
	selected, partitions, offsets := s.reader.Extent()
	parts := []string{fmt.Sprintf("%d of %s", selected, human.Count(partitions, "partition", "partitions"))}
	if s.firstOffset > 0 {
		parts = append(parts, fmt.Sprintf("from offset %d", s.firstOffset))
	}
	if s.lastOffset != math.MaxInt64 && !q.options.Follow {
		parts = append(parts, fmt.Sprintf("to offset %d", s.lastOffset))
	}
	if s.since >= 0 {
		parts = append(parts, "from "+human.Time(s.since))
	}
	parts = append(parts, "up to "+human.Count(offsets, "record", "records"))
	if q.options.Follow {
		parts = append(parts, "then new ones")
	}
	text := fmt.Sprintf("Scan %s: %s", s.topic, strings.Join(parts, ", "))
	if s.isLookup() {
		text = fmt.Sprintf("Look up %s by %s: %s",
			s.topic, strings.Join(s.keyed.names, ", "), human.Count(offsets, "record", "records"))
	}
	// List the decoded columns, without the hidden columns that a query cannot name.
	var names []string
	for _, c := range s.layout {
		if !slices.Contains([]string{deletedColumn, eventColumn, faultColumn}, c.pseudo) {
			names = append(names, c.name())
		}
	}
	slices.Sort(names)
	if len(names) > 0 {
		text += "; columns: " + strings.Join(slices.Compact(names), ", ")
	}
	if s.time != nil {
		text += "; watermark: " + q.text("", []*expr{s.time})
	}
	return text, nil
}

func (s *scan) start(r *run, out sink) {
	if s.table != nil && !s.isCached() {
		out = s.reportFaults(r, out)
	}
	if r.task != nil {
		r.task.readTopic(s, out)
	} else {
		r.inputs = append(r.inputs, newInput(r, s, out))
	}
}

func (s *scan) stored() (string, fields) {
	return "scan", fields{
		"topic":        &s.topic,
		"layout":       &s.layout,
		"time":         &s.time,
		"upserts":      &s.upserts,
		"decodes":      &s.decodes,
		"table":        &s.table,
		"nested_kinds": &s.nestedKinds,
		"start":        &s.startOffsets,
		"copies":       &s.copies,
		"checked":      &s.checked,
		"guards":       &s.guards,
		"skips_null":   &s.skipsTombstones,
	}
}
