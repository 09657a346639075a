package source

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

// conditions builds a WHERE clause.
type conditions struct {
	dialect database.Dialect
	parts   []string
	args    []any
}

// bind returns the placeholder of a new parameter.
func (c *conditions) bind(v any) string {
	c.args = append(c.args, v)
	if _, isID := v.(int64); isID && c.dialect == database.Postgres { // or else it would take the column's type, which may be too small
		return c.dialect.Placeholder(len(c.args)) + "::bigint"
	}
	return c.dialect.Placeholder(len(c.args))
}

func (c *conditions) add(sql string) { c.parts = append(c.parts, sql) }

func (c *conditions) sql() string { return " WHERE " + strings.Join(c.parts, " AND ") }

func (t *table) suffix() string { return "\n" + t.String("query.suffix") }

// bulkQuery returns the query for all rows.
func (t *table) bulkQuery() string {
	if t.query != "" {
		return t.query + t.suffix()
	}
	return "SELECT * FROM " + t.from() + t.suffix()
}

// queryAfter returns the query for the rows between a cursor and a time, or "" if there are none. Its columns
// are the table's, then the parts of the cursor.
func (t *table) queryAfter(
	ctx context.Context, conn *database.Conn, from cursor, end time.Time,
) (sql string, args []any, err error) {
	suffix := t.suffix()
	where := t.after(from, end)
	order := strings.Join(t.layout.order(), ", ")
	if hasLimit(suffix) { // it could separate rows with equal cursors, so it only chooses the last cursor
		var last cursor
		err := conn.Query(ctx, "SELECT "+order+" FROM "+t.from()+where.sql()+" ORDER BY "+order+suffix,
			where.args, func(values []any) (err error) {
				last, err = t.decodeCursor(values)
				return err
			})
		if err != nil || last == (cursor{}) {
			return "", nil, err
		}
		t.upTo(where, last)
		suffix = ""
	}
	return "SELECT q.*, " + order + " FROM " + t.from() + where.sql() + " ORDER BY " + order + suffix, where.args, nil
}

// selectGroups returns the first groups that meet some conditions, or with descending the last.
func (t *table) selectGroups(
	ctx context.Context, conn *database.Conn, where *conditions, descending bool, limit int,
) (groups []group, err error) {
	parts := t.layout.order()
	columns := strings.Join(parts, ", ")
	order := columns
	if descending {
		order = strings.Join(parts, " DESC, ") + " DESC"
	}
	sql := fmt.Sprintf("SELECT %s, count(*) FROM %s%s GROUP BY %[1]s ORDER BY %[4]s LIMIT %d",
		columns, t.from(), where.sql(), order, limit)
	err = conn.Query(ctx, sql, where.args, func(values []any) error {
		c, err := t.decodeCursor(values)
		if err != nil {
			return err
		}
		rows, err := toInt(values[len(parts)], 64)
		groups = append(groups, group{mark: c.mark(), rows: rows})
		return err
	})
	return groups, err
}

// after selects the rows after a cursor. Unless end is zero, their timestamps must be before it.
func (t *table) after(c cursor, end time.Time) *conditions {
	l := t.layout
	where := &conditions{dialect: t.target.Dialect}
	if !end.IsZero() {
		where.add(l.timeColumn + " < " + where.bind(t.bound(end)))
	}
	switch {
	case !t.incrementing:
		where.add(l.timeColumn + " > " + where.bind(t.bound(c.time)))
	case !t.timestamped && c.hasID:
		where.add(l.idColumn + " > " + where.bind(c.id))
	case !t.timestamped:
		where.add(l.idColumn + " IS NOT NULL")
	default:
		where.add(l.idColumn + " IS NOT NULL")
		where.add(l.timeColumn + " >= " + where.bind(t.bound(c.time)))
		if c.hasID {
			where.add("(" + l.timeColumn + " > " + where.bind(t.bound(c.time)) + " OR " + l.idColumn + " > " +
				where.bind(c.id) + ")")
		}
	}
	return where
}

func hasLimit(suffix string) bool {
	words := strings.FieldsFunc(strings.ToUpper(suffix), func(r rune) bool { return r < 'A' || r > 'Z' })
	return slices.Contains(words, "LIMIT") || slices.Contains(words, "FETCH")
}

// upTo excludes the rows after a cursor.
func (t *table) upTo(where *conditions, c cursor) {
	l := t.layout
	if !t.timestamped {
		where.add(l.idColumn + " <= " + where.bind(c.id))
		return
	}
	where.add(l.timeColumn + " <= " + where.bind(t.bound(c.time)))
	if t.incrementing {
		where.add("(" + l.timeColumn + " < " + where.bind(t.bound(c.time)) + " OR " + l.idColumn + " <= " +
			where.bind(c.id) + ")")
	}
}

// clock returns the database's time if the mode needs it. MySQL's is the session's local time, like
// the values that it generates, so there is a warning if db.timezone is another zone.
func (s *settings) clock(ctx context.Context, conn *database.Conn) (now time.Time, warnings []string, err error) {
	if !s.timestamped {
		return now, nil, nil
	}
	err = conn.Query(ctx, [...]string{
		database.Postgres: "SELECT CURRENT_TIMESTAMP(6)",
		database.MySQL:    "SELECT CURRENT_TIMESTAMP(6), UTC_TIMESTAMP(6)",
		database.SQLite:   "SELECT CAST(unixepoch('subsec') * 1000 AS INTEGER)",
	}[conn.Dialect], nil, func(values []any) (err error) {
		if now, err = s.instant(values[0], s.zone); err != nil || len(values) == 1 {
			return err
		}
		utc, err := s.instant(values[1], time.UTC)
		if utc.In(s.zone).Format(time.DateTime) == now.In(s.zone).Format(time.DateTime) {
			now = utc // a local time in the repeated hour has been taken for the later of its two instants
		}
		if ahead := now.Sub(utc).Round(time.Minute); ahead != 0 {
			warnings = []string{
				fmt.Sprintf(
					"the session's time zone differs from db.timezone by %v, so rows can be late, missed or have wrong timestamps; "+
						"correct db.timezone, or set time_zone in the URL's sessionVariables", ahead.Abs()),
			}
		}
		return err
	})
	return now, warnings, err
}

// end returns the timestamp before which rows are read, and sets the cursor if there is none. It is
// a whole second by the database's clock, so that a column without fractions cannot receive an
// earlier value later. It is zero if the mode has no timestamps.
func (t *table) end(ctx context.Context, task connect.SourceTask, now time.Time) (end time.Time, err error) {
	switch initial := t.Int("timestamp.initial"); {
	case !t.timestamped:
		return time.Time{}, nil
	case t.cursor.hasTime:
	case initial == -1:
		// It is stored at once, or else a restart would skip the rows in between.
		t.cursor = cursor{hasTime: true, time: t.settled(now).Add(-time.Millisecond)}
		task.Advance(connect.Position{Partition: t.partition, Offset: t.cursor})
		err = task.Commit(ctx)
	case t.IsSet("timestamp.initial"):
		t.cursor = cursor{hasTime: true, time: time.UnixMilli(initial).UTC()}
	default:
		const firstYear = 1000 // of MySQL's DATETIME
		t.cursor = cursor{hasTime: true, time: time.Date(firstYear, time.January, 1, 0, 0, 0, 0, time.UTC)}
	}
	if t.window.rows == 0 {
		t.window.floor = t.cursor
	}
	return t.settled(now.Add(-t.Millis("timestamp.delay.interval.ms"))), err
}

// settled returns the time before which the timestamp column gets no new values after now. When daylight saving time
// ends, a column without a zone gets the values of one hour twice, so that hour is read only after its second pass.
func (t *table) settled(now time.Time) time.Time {
	now = now.Truncate(time.Second)
	if !t.layout.localTime {
		return now
	}
	previous, next := now.In(t.zone).ZoneBounds()
	for _, change := range []time.Time{previous, next} {
		_, before := change.Add(-time.Second).Zone()
		_, after := change.Zone()
		repeated := time.Duration(before-after) * time.Second
		if first := change.Add(-repeated); !now.Before(first) && now.Before(change.Add(repeated)) {
			return first.UTC()
		}
	}
	return now
}

// bound returns a timestamp as a parameter.
func (t *table) bound(at time.Time) any {
	switch t.target.Dialect {
	case database.Postgres:
		return database.FormatTime(at.In(t.zone), database.ZonedLayout)
	case database.MySQL:
		return database.FormatTime(at.In(t.zone), database.LocalLayout)
	}
	return at.UnixMilli()
}
