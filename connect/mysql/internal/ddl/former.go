package ddl

import (
	"slices"
	"strings"

	"ottla.dev/ottla/connect/internal/cdc"
)

// This file remembers the names that tables and columns used to have, because a topic outlives them. After DROP TABLE t
// and CREATE TABLE t, the new table is empty, but its topic still has the old rows. The catalog keeps the dropped
// definition and returns it as Change.Old, so that the connector can correct the topic. Likewise, after a column n is
// dropped and added again, the rows have NULL while older records still have values under that name.

// maxFormer bounds the definitions that a catalog keeps of dropped and renamed tables, and the former
// columns of a table.
const maxFormer = 1000

// releaseName removes a dropped or renamed table, and remembers it until another table takes its name.
func (c *Catalog) releaseName(id cdc.TableID) {
	t := c.Table(id)
	if t == nil {
		return
	}
	c.Remove(id)
	// At the limit, the oldest entry is forgotten.
	c.former = append(c.former[max(0, len(c.former)+1-maxFormer):], t)
}

// takeName returns the table that has a name or last had it, or nil. It forgets a former table, because the caller is
// about to give the name to a new table.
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
		// Tables are immutable, so replace the table with a copy.
		written := t.copyAs(t.ID)
		written.Unwritten = false
		c.Put(written)
	}
}

// noteFormerColumns updates FormerColumns with the names that the statement drops or renames. names has the new name of
// each old column.
func (e *edit) noteFormerColumns(names []string) {
	t := e.table
	for i, c := range e.old.Columns {
		// A table that never had rows has no records with the old name.
		if !e.old.Unwritten && !strings.EqualFold(names[i], c.Name) {
			t.FormerColumns = append(t.FormerColumns, c.Name)
		}
	}
	// A name that is in use again leaves the list. changedValues has already reported its reuse.
	t.FormerColumns = slices.DeleteFunc(t.FormerColumns, func(name string) bool { return t.Index(name) >= 0 })
	t.FormerColumns = t.FormerColumns[max(0, len(t.FormerColumns)-maxFormer):]
}
