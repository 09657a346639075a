package sql

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
)

// inferView returns the table of a view whose rows change, if the last records of a topic are those of one. The
// records do not show its columns, so it has the fields of a topic.
func inferView(ctx context.Context, topic string, source Source) (t Table, isView bool, _ error) {
	found := false
	visit := func(r *kgo.Record) error {
		found = true
		isView = isView || hasHeader(r, viewHeader)
		return nil
	}
	for _, offsets := range []int64{shortTail, longTail, wholeTail} { // some offsets are those of transactions
		if err := readTail(ctx, source, topic, offsets, visit); err != nil {
			return t, false, fmt.Errorf("cannot read the last records of topic %s: %w", topic, err)
		}
		if found {
			break
		}
	}
	return Table{Name: topic, Topic: topic, View: true, Keyed: true, Columns: []TableColumn{{Star: true}}}, isView, nil
}

// hiddenViews returns inferView for one query, whose user may not be allowed to read the definitions.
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
