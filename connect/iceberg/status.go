package iceberg

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"ottla.dev/ottla/connect"
)

// maxWarnings keeps the status of a task with many tables small.
const maxWarnings = 10

// The causes of a table's warnings. Each has at most one.
const (
	warnRetry       = "retry"
	warnMaintenance = "maintenance"
	warnRollback    = "rollback"
	warnLateStart   = "late start"
)

// report publishes the task's gauges and warnings.
func (s *sink) report() {
	s.lastReport = time.Now()
	gauges := map[string]float64{"buffered_records": 0, "unrouted_records": float64(s.unrouted)}
	progress := connect.Progress{Gauges: gauges}
	for _, name := range slices.Sorted(maps.Keys(s.tables)) {
		t := s.tables[name]
		t.addGauges(gauges)
		for _, cause := range slices.Sorted(maps.Keys(t.warnings)) {
			if len(progress.Warnings) < maxWarnings {
				progress.Warnings = append(progress.Warnings, fmt.Sprintf("table %s: %s", name, t.warnings[cause]))
			}
		}
	}
	s.env.Host.Report(progress)
}

func (t *table) addGauges(gauges map[string]float64) {
	gauges["buffered_records"] += float64(t.buffered)
	gauges["duplicate_records"] += float64(t.duplicates)
	if t.meta == nil {
		return
	}
	head := t.meta.Metadata.Head(t.settings.branch)
	if head == nil {
		return
	}
	total := func(name string) float64 {
		n, _ := strconv.ParseFloat(head.Summary[name], 64) // another engine may have left it out
		return n
	}
	gauges["last_commit_ms"] = max(gauges["last_commit_ms"], float64(t.offsets.TimeMs))
	gauges["table_rows"] += total("total-records") - total("total-position-deletes")
	gauges["table_bytes"] += total("total-files-size")
}

// warnOfRollback also covers partitions without new records, for which no task fails.
func (t *table) warnOfRollback() {
	for _, m := range t.offsets.Partitions {
		if m.RolledBack {
			t.warn(
				warnRollback,
				"the table was rolled back, and lacks records until the connector's offsets are reset; "+
					"to continue without them, remove the table property "+t.offsetsProperty,
			)
			return
		}
	}
	delete(t.warnings, warnRollback)
}

// warn logs a condition when it starts, and shows it in the status until it is deleted from t.warnings.
func (t *table) warn(cause, message string) {
	if t.warnings[cause] == "" {
		t.env.Log.Warn(message, "table", t.settings.name.String())
	}
	t.warnings[cause] = message
}
