package ddl

import (
	"slices"
	"strings"

	"ottla.dev/ottla/connect/internal/cdc"
)

// maxFormer bounds the definitions that a catalog keeps of dropped and renamed tables, and the former
// columns of a table.
const maxFormer = 1000

// vacate removes a table, and remembers it for the next one that takes its name.
func (c *Catalog) releaseName(id cdc.TableID) {
	t := c.Table(id)
	if t == nil {
		return
	}
	c.Remove(id)
	c.former = append(c.former[max(0, len(c.former)+1-maxFormer):], t)
}

// takeName returns the table that has a name or last had it, or nil.
func (c *Catalog) takeName(id cdc.TableID) *Table {
	i := slices.IndexFunc(c.former, func(t *Table) bool { return c.Key(t.ID) == c.Key(id) })
	if i < 0 {
		return c.Table(id)
	}
	t := c.former[i]
	c.former = slices.Delete(c.former, i, i+1)
	return t
}

// MarkWritten notes that a table may have rows.
func (c *Catalog) MarkWritten(id cdc.TableID) {
	if t := c.Table(id); t != nil && t.Unwritten {
		written := t.copyAs(t.ID)
		written.Unwritten = false
		c.Put(written)
	}
}

// noteFormerColumns remembers the names that the table's columns have lost. names are their new ones.
func (e *edit) noteFormerColumns(names []string) {
	t := e.table
	for i, c := range e.old.Columns {
		if !e.old.Unwritten && !strings.EqualFold(names[i], c.Name) {
			t.FormerColumns = append(t.FormerColumns, c.Name)
		}
	}
	t.FormerColumns = slices.DeleteFunc(t.FormerColumns, func(name string) bool { return t.Index(name) >= 0 })
	t.FormerColumns = t.FormerColumns[max(0, len(t.FormerColumns)-maxFormer):]
}
