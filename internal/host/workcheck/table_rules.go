package workcheck

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/text/finding"
)

// A tableWarning is a warning of an Iceberg sink about one of its tables.
type tableWarning struct{ table, text string }

// isIcebergSink accepts the full and the short names of the class.
func isIcebergSink(config map[string]string) bool {
	class := strings.TrimSuffix(strings.TrimSpace(config["connector.class"]), "Connector")
	return class[strings.LastIndexByte(class, '.')+1:] == "IcebergSink"
}

// cutTableWarnings separates the warnings about tables from the others.
func cutTableWarnings(warnings []string) (ofTables []tableWarning, others []string) {
	for _, warning := range warnings {
		if table, text, ok := iceberg.ParseTableWarning(warning); ok {
			ofTables = append(ofTables, tableWarning{table, text})
		} else {
			others = append(others, warning)
		}
	}
	return ofTables, others
}

// judgeTables returns the assessments of the tables that a connector writes. units are those of the connector and its
// tasks. A table that is named only by records is known while it has a warning.
func judgeTables(connector string, config map[string]string, units []assessment, warnings []tableWarning) []assessment {
	if !isIcebergSink(config) {
		return nil
	}
	var found []assessment
	for name := range strings.SplitSeq(config["iceberg.tables"], ",") {
		if name = strings.TrimSpace(name); name != "" {
			found = append(found, judgeWriters(name, connector, units))
		}
	}
	for _, w := range warnings {
		f := working(condition.Table, w.table)
		fix := fmt.Sprintf("see %s", finding.Ottla("connect status %s", connector))
		if iceberg.IsFailureWarning(w.text) {
			found = append(found, f.failedAfter(restartGrace, w.text, fix))
		} else {
			found = append(found, f.with(condition.Degraded, w.text, fix))
		}
	}
	return worstOfEach(found)
}

// judgeWriters returns what the state of a sink means for a table. The sink's own warnings are not the table's.
func judgeWriters(table, connector string, units []assessment) assessment {
	f := working(condition.Table, table)
	for _, unit := range units {
		f.crashes += unit.crashes
		if unit.crashes > 0 {
			f.lastError = unit.lastError
		}
	}
	switch worst := slices.MinFunc(units, worstFirst); worst.State {
	case condition.Paused:
		return f.with(condition.Paused, worst.Cause, "")
	case condition.Failed:
		f.crashed = worst.crashed
		return f.failedAfter(worst.grace, "connector "+connector+" does not write it: "+worst.Cause, worst.Fix)
	}
	return f
}
