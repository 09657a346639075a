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

// nextQuery returns the query for the rows after the cursor, or "" if there are none. Its columns
// are the table's, then the parts of the cursor.
func (t *table) nextQuery(
	ctx context.Context, conn *database.Conn, task connect.SourceTask, now time.Time,
) (sql string, args []any, err error) {
	l := t.layout
	suffix := "\n" + t.String("query.suffix")
	switch {
	case !t.incrementing && !t.timestamped && t.query != "":
		return t.query + suffix, nil, nil
	case !t.incrementing && !t.timestamped:
		return "SELECT * FROM " + t.from() + suffix, nil, nil
	}
	where := &conditions{dialect: conn.Dialect}
	order := strings.Join(l.order(), ", ")
	if t.timestamped {
		end, err := t.end(ctx, task, now)
		if err != nil {
			return "", nil, err
		}
		where.add(l.timeColumn + " < " + where.bind(t.bound(end)))
	}
	t.afterCursor(where)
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

func (t *table) afterCursor(where *conditions) {
	l := t.layout
	c := t.cursor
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
// earlier value later.
func (t *table) end(ctx context.Context, task connect.SourceTask, now time.Time) (end time.Time, err error) {
	if initial := t.Int("timestamp.initial"); !t.cursor.hasTime && initial == -1 {
		// It is stored at once, or else a restart would skip the rows in between.
		t.cursor = cursor{hasTime: true, time: t.settled(now).Add(-time.Millisecond)}
		task.Advance(connect.Position{Partition: t.partition, Offset: t.cursor})
		err = task.Commit(ctx)
	} else if !t.cursor.hasTime {
		t.cursor = cursor{hasTime: true, time: time.UnixMilli(initial).UTC()}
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
