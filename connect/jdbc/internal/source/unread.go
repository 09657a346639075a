package source

import (
	"context"
	"fmt"
	"strings"
	"time"

	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// No poll selects a row whose ID or timestamp is null or invalid. A table's NOT NULL constraints rule out the first
// case. This file searches for the rows that no constraint rules out, and rejects them.

// nullCheckInterval is the pause between the searches in a query's result, each of which may run the whole query.
const nullCheckInterval = time.Minute

func (p *poller) checkUnreadRows(ctx context.Context, t *table) error {
	if !t.Bool("validate.non.null") {
		return nil
	}
	if err := p.checkNulls(ctx, t); err != nil {
		return err
	}
	return p.checkTimestamps(ctx, t)
}

func (p *poller) checkNulls(ctx context.Context, t *table) error {
	nullable := t.layout.nullable
	if len(nullable) == 0 || time.Since(t.nullsChecked) < nullCheckInterval {
		return nil
	}
	t.nullsChecked = time.Now()
	sql := "SELECT count(*) FROM " + t.from() + " WHERE " + strings.Join(nullable, " IS NULL OR ") + " IS NULL"
	return p.conn.Query(ctx, sql, nil, func(values []any) error {
		count, err := toInt(values[0], 64)
		if err == nil && count > t.nulls {
			err = p.task.Reject("a row of "+t.label(), fmt.Errorf("its ID or timestamp is null, so it is never read "+
				"(%d such rows); give it a value, or set validate.non.null=false", count))
		}
		t.nulls = count
		return err
	})
}

// checkTimestamps rejects the rows of SQLite whose timestamps are not times.
func (p *poller) checkTimestamps(ctx context.Context, t *table) error {
	if !t.timestamped || t.target.Dialect != database.SQLite {
		return nil
	}
	l := t.layout
	sql := fmt.Sprintf("SELECT count(*), min(quote(%[1]s)) FROM %[2]s WHERE %[1]s IS NOT NULL AND %[3]s IS NULL",
		l.storedTime, t.from(), l.timeColumn)
	return p.conn.Query(ctx, sql, nil, func(values []any) error {
		count, err := toInt(values[0], 64)
		if err == nil && count > t.untimed {
			err = p.task.Reject("a row of "+t.label(), fmt.Errorf("its timestamp %.40q is not ISO 8601, so it is "+
				"never read (%d such rows); give it the current time, or set validate.non.null=false",
				database.Text(values[1]), count))
		}
		t.untimed = count
		return err
	})
}
