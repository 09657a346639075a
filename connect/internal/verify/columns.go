package verify

import (
	"cmp"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/cdc"
)

// columns tracks how the columns of one table changed, as far as its records show.
//
// After ADD COLUMN n int DEFAULT 5, the table has n=5 in every row, but the database writes no events, so the last
// records of these rows lack n. After DROP COLUMN they still have the column. A direct comparison would report every
// old row. So update first converts an old row to the current columns, as a sink that follows schema changes would.
type columns struct {
	shapes  []*shape
	current *shape // of the latest row
	// announced has the values of cdc.OldValuesHeader, ordered by time.
	announced []announcement
}

// A shape is a list of columns, with the times of the first and the last row that had it.
type shape struct {
	fields      Row // without values
	first, last int64
	// nullable has an optional schema without a default for each field, so that a null stays null.
	nullable map[string]*connect.Schema
}

type announcement struct {
	time   int64
	values *connect.Struct
}

func (s *shape) fits(row Row) bool {
	if len(row) != len(s.fields) {
		return false
	}
	for i := range row {
		if a, b := &s.fields[i], &row[i]; a.Name != b.Name || a.Schema != b.Schema && !a.Schema.Equal(b.Schema) {
			return false
		}
	}
	return true
}

// observe records the columns of a row that was written at a time.
func (c *columns) observe(row Row, time int64) {
	s := c.current
	if s == nil || !s.fits(row) {
		s = c.shapeOf(row, time)
	}
	s.first = min(s.first, time)
	s.last = max(s.last, time)
	// Partitions are read one after another, so rows do not arrive in the order of time.
	if c.current == nil || time >= c.current.last {
		c.current = s
	}
}

func (c *columns) shapeOf(row Row, time int64) *shape {
	if i := slices.IndexFunc(c.shapes, func(s *shape) bool { return s.fits(row) }); i >= 0 {
		return c.shapes[i]
	}
	s := &shape{first: time, last: time, nullable: map[string]*connect.Schema{}}
	for _, f := range row {
		s.fields = append(s.fields, Field{Name: f.Name, Schema: f.Schema})
		if f.Schema != nil {
			schema := f.Schema.Clone()
			schema.Optional = true
			schema.Default = nil
			s.nullable[f.Name] = schema
		}
	}
	c.shapes = append(c.shapes, s)
	return s
}

// announce records the value of a cdc.OldValuesHeader, in which the source states the values of added columns. Like the
// sinks, it ignores an invalid header.
func (c *columns) announce(header any, time int64) {
	if values, err := cdc.ParseOldValues(header); err == nil {
		c.announced = append(c.announced, announcement{time, values})
		slices.SortStableFunc(c.announced, func(a, b announcement) int { return cmp.Compare(a.time, b.time) })
	}
}

// update converts a row that was written at the given time to the current columns.
func (c *columns) update(row Row, time int64) Row {
	if c.current == nil || (len(c.shapes) == 1 && c.current.fits(row)) {
		return row
	}
	updated := make(Row, len(c.current.fields))
	for i, column := range c.current.fields {
		// If the column was dropped and added again after the row was written, the row's value no longer applies.
		droppedAt := c.lastWithout(column.Name, i)
		if f := row.find(column.Name, i); f != nil && time >= droppedAt {
			updated[i] = *f
		} else {
			updated[i] = c.oldValue(column, max(time, droppedAt))
		}
	}
	return updated
}

// lastWithout returns the time of the last row that lacked a current column, or 0.
func (c *columns) lastWithout(name string, hint int) (time int64) {
	for _, s := range c.shapes {
		if s.fields.find(name, hint) == nil {
			time = max(time, s.last)
		}
	}
	return time
}

// oldValue returns the value of older rows in a column that was added after addedAfter. It is the value that the source
// announced, or else the column's first default, or else null.
func (c *columns) oldValue(column Field, addedAfter int64) Field {
	column.Schema = c.current.nullable[column.Name]
	for _, a := range c.announced {
		if old := cdc.OldValueOf(a.values, column.Name); old.Announced && a.time >= addedAfter {
			return announcedField(column, old)
		}
	}
	earliest := c.current
	for _, s := range c.shapes {
		if s.last >= addedAfter && s.first < earliest.first && s.fields.find(column.Name, 0) != nil {
			earliest = s
		}
	}
	if schema := earliest.fields.find(column.Name, 0).Schema; schema != nil && schema.Default != nil {
		return Field{Name: column.Name, Schema: schema, Value: schema.Default}
	}
	return column
}

func announcedField(column Field, old cdc.OldValue) Field {
	switch {
	case old.Value == nil:
		column.Unknown = !old.Known
	case column.Schema != nil:
		column.Schema = old.Schema
		column.Value = old.Value
	default: // the topic has JSON without schemas
		text, err := convert.AppendJSON(nil, old.Schema, old.Value)
		if err == nil {
			column.Value, err = convert.ParseJSON(text)
		}
		column.Unknown = err != nil
	}
	return column
}
