package mysql

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/connect/internal/cdc"
)

// maxListed bounds the names in one warning.
const maxListed = 20

// enumerate joins at most maxListed names.
func enumerate(names []string) string {
	if len(names) > maxListed {
		return strings.Join(names[:maxListed], ", ") + " and more"
	}
	return strings.Join(names, ", ")
}

// checkCascades warns about the tables whose rows a foreign key changes. The storage engine does that
// without row events, except in MySQL from 9.6 on, unless innodb_native_foreign_keys is set.
func (in *inspection) checkCascades() {
	native, _ := in.conn.queryMap("SHOW GLOBAL VARIABLES LIKE 'innodb_native_foreign_keys'") // checkTables reports a failure
	if in.mode == "initial_only" || native["innodb_native_foreign_keys"] == "OFF" {
		return
	}
	rows, _ := in.conn.query(
		"SELECT DISTINCT constraint_schema, table_name FROM information_schema.referential_constraints " +
			"WHERE delete_rule IN ('CASCADE', 'SET NULL') OR update_rule IN ('CASCADE', 'SET NULL') ORDER BY 1, 2",
	)
	var names []string
	for _, row := range rows {
		if id := (cdc.TableID{Namespace: row[0], Name: row[1]}); in.captures(id) {
			names = append(names, id.String())
		}
	}
	if names != nil && in.cfg.String(divergenceProperty) != "ignore" {
		in.warn(
			divergenceProperty,
			"the changes that CASCADE or SET NULL of a foreign key makes to %s are not captured, "+
				"because this server does not log them; change those rows explicitly, or use MySQL 9.6 or later",
			enumerate(names),
		)
	}
}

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
