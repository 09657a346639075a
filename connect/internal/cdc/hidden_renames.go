package cdc

import (
	"fmt"
	"slices"
)

// The rules that hide columns match names. After ALTER TABLE people RENAME email TO address, or after a rename of the
// table, no rule would match and the clear values would reach a topic. So the offset has the hidden and the clear
// columns of each table that has hidden ones, and each new version of a table is compared with them.

// maxHiddenTables bounds the tables whose columns are part of each offset.
const maxHiddenTables = 1000

// hiddenColumns is the last accepted version of a table.
type hiddenColumns struct {
	storedTable
	Hidden []string `json:"hidden"`
	Clear  []string `json:"clear"`
	// From is the name under which the rules hid the columns, if the table has been renamed since.
	From storedTable `json:"from,omitzero"`
}

func (r *Repairs) hiddenOf(id TableID) hiddenColumns {
	for _, stored := range r.state.Hidden {
		if TableID(stored.storedTable) == id {
			return stored
		}
	}
	return hiddenColumns{}
}

func (r *Repairs) storeHidden(next hiddenColumns) {
	r.state.Hidden = slices.DeleteFunc(r.state.Hidden, func(h hiddenColumns) bool {
		return h.storedTable == next.storedTable
	})
	if len(next.Hidden) > 0 && len(r.state.Hidden) < maxHiddenTables {
		r.state.Hidden = append(r.state.Hidden, next)
	}
	r.changed()
}

// renameHidden expects the hidden columns of a table under its new name too.
func (r *Repairs) renameHidden(former, current TableID) {
	moved := r.hiddenOf(former)
	if moved.Hidden == nil {
		return
	}
	if moved.From == (storedTable{}) {
		moved.From = storedTable(former)
	}
	moved.storedTable = storedTable(current)
	r.storeHidden(moved)
}

// admitHidden returns why the rows of a table must not be written, or "".
func (r *Repairs) admitHidden(t *Table) string {
	h := t.hiding
	if h.exposure != "" || h.isAccepted {
		return h.exposure
	}
	earlier := r.hiddenOf(t.ID)
	next := hiddenColumns{storedTable: storedTable(t.ID), Hidden: h.hidden, Clear: without(h.columns, h.hidden)}
	if exposure := r.emitter.settings.exposureSince(earlier, next); exposure != "" {
		return exposure
	}
	h.isAccepted = true
	isSame := slices.Equal(earlier.Hidden, next.Hidden) && slices.Equal(earlier.Clear, next.Clear) &&
		earlier.From == next.From
	if !isSame && len(earlier.Hidden)+len(next.Hidden) > 0 {
		r.storeHidden(next)
	}
	return ""
}

// exposureSince returns why the next version of a table may reveal values that the earlier one hid, or "".
func (s *Settings) exposureSince(earlier, next hiddenColumns) string {
	id := TableID(next.storedTable)
	former := id
	if earlier.From != (storedTable{}) {
		former = TableID(earlier.From)
	}
	// A user who has removed a column from the rules has accepted its values.
	lost := slices.DeleteFunc(without(earlier.Hidden, next.Hidden), func(name string) bool {
		_, isHidden := s.hidingRuleOf(former, name)
		return !isHidden
	})
	for _, name := range lost {
		if slices.Contains(next.Clear, name) {
			return fmt.Sprintf(
				"table %s was renamed to %s, where its column %s is no longer hidden; add %[2]s.%[3]s to "+
					"the mask or to column.exclude.list", former, id, name)
		}
	}
	// No event says that a column was renamed, so any new clear column may have the values.
	added := without(next.Clear, slices.Concat(earlier.Clear, earlier.Hidden))
	if len(added) > 0 && len(lost) > len(without(next.Hidden, earlier.Hidden)) {
		return fmt.Sprintf(
			"the hidden column %s.%s is gone and column %s is new, as after a rename; in the mask or in "+
				"column.exclude.list, replace the former with the new name, or remove it", former, lost[0], added[0])
	}
	return ""
}

func without(names, removed []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(removed, name) })
}
