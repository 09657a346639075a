package mysql

import (
	"fmt"
	"slices"
	"strings"
)

// checkKey warns about a key from the history of Debezium or of an earlier release, which took a
// nullable column for one and kept it after its index was dropped.
func (t *task) checkKey(table *table) {
	d := table.definition
	inUse := slices.EqualFunc(table.KeyColumns, d.Key, func(i int, name string) bool { return d.Index(name) == i })
	if len(d.Key) > 0 && inUse && !d.HasUniqueKey() {
		t.warn(fmt.Sprintf("rows of %s can share the key (%s), which is nullable or no longer unique; "+
			"set message.key.columns, or %s", d.ID, strings.Join(d.Key, ", "), reloadingSteps))
	}
}
