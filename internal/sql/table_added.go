package sql

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/decode"
)

// After ALTER TABLE t ADD COLUMN x int DEFAULT 5, the source database shows 5 in the existing rows, but writes no
// change events for them. Their last records lack x, and NULL would be wrong, so the value is a gap: an unknown value
// that fails the queries that read it (table_gap.go).
//
// But if x was added without a default and got one later, the old rows really are NULL. The newest schema looks the
// same in both cases. So before such a row counts as a gap, this file searches the topic for the first schema that has
// the column.

// columnArrival describes where a column first appears in the records of one partition.
type columnArrival struct {
	lacked  *shape // the last record without the column
	arrived *shape // the first record with the column after that
}

// fieldOf returns the field of a row's schema that a column reads, or nil.
func (s shape) fieldOf(c TableColumn) *decode.Schema {
	i := slices.IndexFunc(s.row.Fields, func(f decode.Field) bool {
		return f.Name == c.Name || !c.Quoted && strings.EqualFold(f.Name, c.Name)
	})
	if i < 0 {
		return nil
	}
	return s.row.Fields[i].Schema
}

// fills reports whether a column of this schema would give older rows a value.
func fills(field *decode.Schema) bool { return field.HasDefault || !field.Optional }

func (s shape) compareTime(other shape) int {
	return cmp.Or(cmp.Compare(s.emitted, other.emitted), cmp.Compare(s.timestamp, other.timestamp))
}

// wasAddedAsNull reports whether a topic shows that a column was nullable and had no default when it was added.
func wasAddedAsNull(ctx context.Context, topic string, c TableColumn, o Options) (bool, error) {
	arrivals, err := readArrivals(ctx, topic, c, o)
	if err != nil {
		return false, fmt.Errorf("cannot read the schemas of topic %s: %w", topic, err)
	}
	var first *shape
	for _, a := range arrivals {
		if a.arrived != nil && (first == nil || a.arrived.compareTime(*first) < 0) {
			first = a.arrived
		}
	}
	// Without evidence of how the column was added, the value stays unknown.
	if first == nil {
		return false, nil
	}
	// A later record without the column means that the column in first was dropped, and that today's column was added
	// afterwards.
	lacksItLater := func(a columnArrival) bool { return a.lacked != nil && a.lacked.compareTime(*first) > 0 }
	return !fills(first.fieldOf(c)) && !slices.ContainsFunc(arrivals, lacksItLater), nil
}

// readArrivals reads the whole topic, and returns the column's arrival in each partition. If every partition starts
// with the column, it stops early and returns nothing.
func readArrivals(ctx context.Context, topic string, c TableColumn, o Options) ([]columnArrival, error) {
	all := func(int32) bool { return true }
	r, err := o.Source.Open(ctx, Request{
		Topic: topic, Partition: all, LastOffset: math.MaxInt64, Since: -1, Tail: wholeTail,
	})
	if err != nil {
		return nil, err
	}
	defer r.Close()

	d := decode.New(o.Registry, topic)
	values := new(decode.Values)
	arrivals := map[int32]columnArrival{}
	isLacking := false
	for _, partitions, remaining := r.Extent(); remaining > 0; {
		fetch, err := r.Poll(ctx)
		if err != nil {
			return nil, err
		}
		remaining = fetch.Remaining
		for _, record := range fetch.Records {
			s, ok, err := shapeOf(d, values, record)
			if err != nil {
				return nil, err
			}
			a := arrivals[record.Partition]
			switch {
			case !ok || s.row == nil || s.isDelete: // a delete may have an outdated schema
			case s.fieldOf(c) == nil:
				arrivals[record.Partition] = columnArrival{lacked: &s}
				isLacking = true
			case a.arrived == nil:
				arrivals[record.Partition] = columnArrival{lacked: a.lacked, arrived: &s}
			}
		}
		if !isLacking && len(arrivals) == partitions {
			return nil, nil
		}
	}
	return slices.Collect(maps.Values(arrivals)), nil
}

// filledColumns returns the columns with a default or NOT NULL that the scan reads. Key columns are left out, because a
// record's Kafka key supplies them.
func (s *scan) filledColumns() []TableColumn {
	if s.table == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.table.Columns), func(c TableColumn) bool {
		isRead := slices.ContainsFunc(s.layout, func(read *column) bool {
			return len(read.path) > 0 && read.path[0].Text == c.Name
		})
		return !isRead || !slices.Contains(s.table.Filled, c.Name) || slices.Contains(s.table.PrimaryKey, c.Name)
	})
}

// verifyFilledColumns removes the columns that were added as NULL from rowFormat.Filled. A persistent query does that
// during planning, because each of its tasks sees only a part of the topic.
func (q *Query) verifyFilledColumns(ctx context.Context) error {
	for _, s := range q.scans {
		for _, c := range s.filledColumns() {
			isNull, err := wasAddedAsNull(ctx, s.topic, c, q.options)
			if err != nil {
				return err
			}
			if isNull {
				isIt := func(name string) bool { return name == c.Name }
				s.table.Filled = slices.DeleteFunc(slices.Clone(s.table.Filled), isIt)
			}
		}
	}
	return nil
}

// falseGaps returns a function that reports, given the cause of a gap, whether the value is NULL after all. It searches
// the topic once for each column, and only when the query meets such a gap.
func (s *scan) falseGaps(r *run) func(cause string) (bool, error) {
	pending := map[string]TableColumn{}
	for _, c := range s.filledColumns() {
		// A gap carries only the text of its cause, so that text identifies the column.
		pending[lackOfFilled(c.Name).Error()] = c
	}
	isNull := map[string]bool{}
	return func(cause string) (_ bool, err error) {
		if c, found := pending[cause]; found {
			delete(pending, cause)
			isNull[cause], err = wasAddedAsNull(r.ctx, s.topic, c, r.Options)
		}
		return isNull[cause], err
	}
}
