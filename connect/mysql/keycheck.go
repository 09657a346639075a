package mysql

import (
	"fmt"
	"slices"
	"strings"
)

// checkKey warns if several rows of a table can have the same record key, so that they would overwrite each other in a
// compacted topic or a sink. newTable calls it for every table version that the task converts rows with.
//
// Package ddl never chooses such a key, but the task can inherit it from a stored schema history, such as one of
// Debezium. There, the key may be a unique index on a nullable column, in which many rows may be NULL, or an index that
// has since been dropped.
func (t *task) checkKey(table *table) {
	d := table.definition
	// The definition's key does not matter if message.key.columns has replaced it.
	inUse := slices.EqualFunc(table.KeyColumns, d.Key, func(i int, name string) bool { return d.Index(name) == i })
	if len(d.Key) > 0 && inUse && !d.HasUniqueKey() {
		t.warn(fmt.Sprintf("rows of %s can share the key (%s), which is nullable or no longer unique; "+
			"set message.key.columns, or %s", d.ID, strings.Join(d.Key, ", "), reloadingSteps))
	}
}
