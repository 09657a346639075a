package sqlcmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
)

// maxColumns limits the columns of a table, which * adds as it finds fields.
const maxColumns = 1600

// maxRemembered limits the names that JSON output remembers for several *.
const maxRemembered = 100_000

// columns gives unique names to the columns of a result. Those of * appear with the rows.
type columns struct {
	selected []sql.Column
	all      []heading        // in the order of their appearance
	indexes  []int            // in all, of each selected column that is not *
	fields   []map[string]int // in all, of the fields of each *
	previous [][]placedField  // for each *, the fields of the last record in their order
	taken    map[string]bool
	stars    int
}

type heading struct {
	name     string
	selected int    // its place in the select list
	label    string // the name as JSON, and a colon; "" for a field of *
}

// placedField is a field of *, and its index in columns.all.
type placedField struct {
	name  string
	index int
}

func newColumns(selected []sql.Column) *columns {
	c := &columns{
		selected: selected,
		indexes:  make([]int, len(selected)),
		fields:   make([]map[string]int, len(selected)),
		previous: make([][]placedField, len(selected)),
		taken:    map[string]bool{},
	}
	for _, s := range selected { // so that a suffix does not take the name of a later column
		c.taken[s.Name] = !s.Star
	}
	for i, s := range selected {
		sameName := func(other sql.Column) bool { return !other.Star && other.Name == s.Name }
		switch {
		case s.Star:
			c.fields[i] = map[string]int{}
			c.stars = c.stars + 1
		case slices.IndexFunc(selected, sameName) == i:
			c.indexes[i] = len(c.all)
			c.all = append(c.all, heading{name: s.Name, selected: i})
		default:
			c.indexes[i] = c.add(s.Name, i)
		}
	}
	for i, h := range c.all {
		c.all[i].label = string(value.AppendQuoted(nil, h.name)) + ":"
	}
	return c
}

// add adds a column, with a suffix such as _2 if its name is taken.
func (c *columns) add(name string, selected int) int {
	unique := name
	for n := 2; c.taken[unique]; n++ {
		unique = fmt.Sprintf("%s_%d", name, n)
	}
	c.taken[unique] = true
	c.all = append(c.all, heading{name: unique, selected: selected})
	return len(c.all) - 1
}

// field returns the index of a field of the * at a place in the select list.
func (c *columns) field(selected int, name string) int {
	i, known := c.fields[selected][name]
	if !known {
		name = strings.Clone(name)
		i = c.add(name, selected)
		c.fields[selected][name] = i
	}
	return i
}

// fieldAt is field for the member at a position in a record. It spares the lookup if the last record had it there too.
func (c *columns) fieldAt(selected, position int, name string) int {
	previous := c.previous[selected]
	if position < len(previous) && previous[position].name == name {
		return previous[position].index
	}
	f := placedField{name, c.field(selected, name)}
	if position < len(previous) {
		previous[position] = f
	} else if position < maxColumns {
		c.previous[selected] = append(previous, f)
	}
	return f.index
}

// fieldName returns the unique name of a record's field, and remembers it only if there are several *.
func (c *columns) fieldName(selected int, record value.Value, name string) string {
	if _, known := c.fields[selected][name]; c.stars > 1 && (known || len(c.all) < maxRemembered) {
		i := c.field(selected, name)
		return c.all[i].name
	} else if c.stars > 1 { // the names are data, such as IDs
		return fmt.Sprintf("%s_%d", name, selected+1)
	}
	unique := name
	for n, taken := 2, c.taken[name]; taken; n++ {
		unique = fmt.Sprintf("%s_%d", name, n)
		_, own := record.Member(unique, true)
		taken = own || c.taken[unique]
	}
	return unique
}

// spread appends a value for each of c.all to cells, which must be empty.
func (c *columns) spread(cells, row value.Row) (value.Row, error) {
	cells = append(cells, make(value.Row, len(c.all))...)
	for i, v := range row {
		if !c.selected[i].Star {
			cells[c.indexes[i]] = v
		} else if v.Kind == value.Object {
			for it, position := v.Items(), 0; it.Next(); position++ {
				index := c.fieldAt(i, position, it.Name())
				if index >= maxColumns {
					return nil, fmt.Errorf(
						"too many columns: the records have more than %d different fields; name the columns, or use -o json",
						maxColumns)
				}
				if index == len(cells) {
					cells = append(cells, value.Value{})
				}
				cells[index] = it.Value().AsWritten()
			}
		} else if !v.IsNull() {
			index := c.field(i, sql.TextColumn)
			if index == len(cells) {
				cells = append(cells, value.Value{})
			}
			cells[index] = v
		}
	}
	return cells, nil
}

// order returns the indexes of c.all in the order of the select list.
func (c *columns) order() []int {
	order := make([]int, len(c.all))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(c.all[a].selected, c.all[b].selected) })
	return order
}
