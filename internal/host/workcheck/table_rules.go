package workcheck

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/iceberg"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/text/finding"
)

// isIcebergSink accepts the full and the short names of the class.
func isIcebergSink(config map[string]string) bool {
	class := strings.TrimSuffix(strings.TrimSpace(config["connector.class"]), "Connector")
	return class[strings.LastIndexByte(class, '.')+1:] == "IcebergSink"
}

// withoutTableWarnings returns a task's warnings, except the warnings about tables, which judgeTables reports.
func withoutTableWarnings(d connectstatus.Details) []string {
	return slices.DeleteFunc(slices.Clone(d.Warnings), func(warning string) bool {
		return slices.ContainsFunc(d.Findings, func(f finding.Finding) bool {
			return iceberg.TableWarning(f) == warning
		})
	})
}

// judgeTables returns the assessments of the tables that a connector writes. units has the assessments of the connector
// and its tasks. A table that only records name, and not the config, is assessed only while the table has a warning.
func judgeTables(
	connector string, config map[string]string, units []assessment, warnings []finding.Finding,
) []assessment {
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
		f := working(condition.Table, w.Subject)
		fix := fmt.Sprintf("see %s", finding.Ottla("connect status %s", connector))
		if w.Level == finding.Bad {
			found = append(found, f.failedAfter(restartGrace, w.What, fix))
		} else {
			found = append(found, f.with(condition.Degraded, w.What, fix))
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
