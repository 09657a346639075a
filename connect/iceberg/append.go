package iceberg

import (
	"context"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/iceberg"
)

// An appender is the mode in which each record becomes a row.
type appender struct {
	table *table
	files []iceberg.DataFile // of the last prepare
}

func (a *appender) add(ctx context.Context, r *connect.SinkRecord, at position) error {
	if r.Value == nil {
		return nil
	}
	row, err := a.table.encode(ctx, r.ValueSchema, r.Value)
	if err != nil {
		return err
	}
	if err := a.table.rows.add(a.table.layout, row, at, nil); err != nil {
		return err
	}
	if field := a.table.omittedField(); field != "" {
		a.table.awaitColumn(untypedRow{at: at, value: r.Value, field: field}, len(row))
	}
	return nil
}

func (a *appender) prepare(ctx context.Context, live func(position) bool, same bool) (iceberg.Change, error) {
	if !same {
		// Earlier files are left to the removal of orphans: a commit whose reply was lost may have added them.
		keep := func(at position, tag []byte) bool { return live(at) && a.table.untyped.isCurrent(at, tag) }
		files, err := a.table.writeRows(ctx, keep, nil)
		if err != nil {
			return iceberg.Change{}, err
		}
		a.files = files
	}
	return iceberg.Change{Add: a.files}, nil
}

func (a *appender) finish(context.Context, bool) error {
	a.files = nil
	a.table.rows.reset()
	a.table.untyped = untypedRows{}
	return nil
}

func (a *appender) close() error { return nil }
