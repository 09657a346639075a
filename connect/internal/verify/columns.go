package verify

import (
	"cmp"
	"slices"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/internal/cdc"
)

// columns is what the records of one captured table have shown about its columns. A database writes no events for its
// rows when a column is added or dropped, so their last records lack the one and still have the other.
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
	// nullable has the schemas of its fields for a null that is not replaced by a default.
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

// observe adds the columns of a row.
func (c *columns) observe(row Row, time int64) {
	s := c.current
	if s == nil || !s.fits(row) {
		s = c.shapeOf(row, time)
	}
	s.first = min(s.first, time)
	s.last = max(s.last, time)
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

// announce adds the value of a cdc.OldValuesHeader. Like the sinks, it goes on without an invalid one.
func (c *columns) announce(header any, time int64) {
	if values, err := cdc.ParseOldValues(header); err == nil {
		c.announced = append(c.announced, announcement{time, values})
		slices.SortStableFunc(c.announced, func(a, b announcement) int { return cmp.Compare(a.time, b.time) })
	}
}

// update returns a row that was written at some time with the current columns, as a copy holds it now.
func (c *columns) update(row Row, time int64) Row {
	if c.current == nil || (len(c.shapes) == 1 && c.current.fits(row)) {
		return row
	}
	updated := make(Row, len(c.current.fields))
	for i, column := range c.current.fields {
		// The value of a column that has been dropped since is outdated, although the column is back.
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

// oldValue returns the value that older rows have in a column that was added after some time: the one that the source
// has announced, or else the default that the column had at first.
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
