package metric

import (
	"slices"
	"strings"

	dto "github.com/prometheus/client_model/go"
)

// The metric label that identifies a log directory is "log_dir". Metrics that were released with
// the older label "folder" must keep it, so they are served with both.
const (
	logDirLabel           = "log_dir"
	deprecatedLogDirLabel = "folder"
	// deprecatedLogDirPrefix starts the names of metrics that ottla_log_dir_* replaces.
	deprecatedLogDirPrefix = "ottla_log_folder_"
)

// gather collects all metrics and adds the label "log_dir" to those that have the deprecated label
// "folder".
func (r *Registry) gather() ([]*dto.MetricFamily, error) {
	families, err := r.reg.Gather()
	families = r.withParts(families)
	for _, f := range families {
		if strings.HasPrefix(f.GetName(), deprecatedLogDirPrefix) {
			continue
		}
		for _, m := range f.Metric {
			m.Label = withLogDir(m.Label)
		}
	}
	return families, err
}

// withLogDir returns the labels, sorted by name, with a "log_dir" label that has the value of the
// "folder" label. It does not modify its argument, which the metric shares between scrapes.
func withLogDir(labels []*dto.LabelPair) []*dto.LabelPair {
	byName := func(l *dto.LabelPair, name string) int { return strings.Compare(l.GetName(), name) }
	old, hasOld := slices.BinarySearchFunc(labels, deprecatedLogDirLabel, byName)
	at, hasNew := slices.BinarySearchFunc(labels, logDirLabel, byName)
	if !hasOld || hasNew {
		return labels
	}
	return slices.Insert(slices.Clone(labels), at, &dto.LabelPair{Name: new(logDirLabel), Value: labels[old].Value})
}
