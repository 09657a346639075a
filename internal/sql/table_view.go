package sql

import (
	"context"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A user may be allowed to read the topic of a materialized view, but not the catalog with its definition. Read as a
// plain topic, a count that went from 1 to 2 to 3 would be three rows. So each record of a view whose rows change has a
// header, by which this file recognizes the topic, and the query still gets the last row of each key.

// recordKeyColumn declares the key of a table over a copy of a view's records. Unlike the view's key columns, the key
// of a record is never NULL.
const recordKeyColumn = "_key text PRIMARY KEY"

// checkViewKey returns a fault if the record that t has just read is a view's row with NULL in the table's key. A view
// can have such a group, but a table cannot, and skipping it would make totals wrong.
func (t *tableDecoder) checkViewKey(r *kgo.Record) error {
	if t.hasKey() || r.Value == nil || !hasHeader(r, viewHeader) {
		return nil
	}
	return faultf(malformed, "a view's row has NULL in the primary key (%s), so declare the table with %s instead",
		strings.Join(t.PrimaryKey, ", "), recordKeyColumn)
}

// inferView reports whether the last records of a topic belong to a view whose rows change, and returns a definition
// for it. The records do not show the view's columns, so it has only *.
func inferView(ctx context.Context, topic string, source Source) (t Table, isView bool, _ error) {
	found := false
	visit := func(r *kgo.Record) error {
		found = true
		isView = isView || hasHeader(r, viewHeader)
		return nil
	}
	// The last offsets may hold only transaction markers and aborted records, so read further back until there is a
	// record.
	for _, offsets := range []int64{shortTail, longTail, wholeTail} {
		if err := readTail(ctx, source, topic, offsets, visit); err != nil {
			return t, false, fmt.Errorf("cannot read the last records of topic %s: %w", topic, err)
		}
		if found {
			break
		}
	}
	return Table{Name: topic, Topic: topic, View: true, Keyed: true, Columns: []TableColumn{{Star: true}}}, isView, nil
}

// hiddenViews returns inferView for one query. It reads records only if the catalog is hidden from the query's user.
func hiddenViews(ctx context.Context, o Options) func(topic string) (Table, bool, error) {
	return func(topic string) (Table, bool, error) {
		if o.HidesTables == nil {
			return Table{}, false, nil
		}
		if hidden, err := o.HidesTables(ctx); !hidden || err != nil {
			return Table{}, false, err
		}
		return inferView(ctx, topic, o.Source)
	}
}
