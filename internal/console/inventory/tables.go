package inventory

import (
	"maps"
	"slices"

	"ottla.dev/ottla/internal/iceberg/catalog"
)

// TableGaps returns why an Iceberg table may lack changes from before its last commit.
func TableGaps(table catalog.TableReport) (gaps []string) {
	for _, writer := range slices.Sorted(maps.Keys(table.Incomplete)) {
		for _, warning := range table.Incomplete[writer] {
			gaps = append(gaps, "Connector "+writer+" reports that "+warning)
		}
	}
	if slices.ContainsFunc(table.Sources, func(s catalog.Source) bool { return s.RolledBack }) {
		gaps = append(gaps, "It was rolled back; to write the lost records again, reset the connector's offsets")
	}
	return gaps
}
