package metric

import (
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// NewPart returns an empty registry whose metrics r also exports, in place of those of the previous
// part of that name. It is for a component that is restarted inside a node, and so registers its metrics again.
func (r *Registry) NewPart(name string) *Registry {
	part := &Registry{reg: prometheus.NewRegistry(), bound: r.bound}
	r.parts.Store(name, part)
	return part
}

// RemovePart stops the export of a part's metrics.
func (r *Registry) RemovePart(name string) { r.parts.Delete(name) }

// withParts adds the series of the parts to families, which are sorted by name.
func (r *Registry) withParts(families []*dto.MetricFamily) []*dto.MetricFamily {
	for _, part := range r.parts.Range {
		extra, _ := part.(*Registry).reg.Gather() // the result has every metric that could be collected
		families = merge(families, extra)
	}
	return families
}

// merge adds the series of extra to families, which are sorted by name, except for those that they already have.
func merge(families, extra []*dto.MetricFamily) []*dto.MetricFamily {
	for _, f := range extra {
		at, found := slices.BinarySearchFunc(families, f.GetName(), func(f *dto.MetricFamily, name string) int {
			return strings.Compare(f.GetName(), name)
		})
		if !found {
			families = slices.Insert(families, at, f)
			continue
		}
		for _, m := range f.Metric {
			same := func(other *dto.Metric) bool { return slices.EqualFunc(m.Label, other.Label, sameLabel) }
			if !slices.ContainsFunc(families[at].Metric, same) {
				families[at].Metric = append(families[at].Metric, m)
			}
		}
	}
	return families
}

func sameLabel(a, b *dto.LabelPair) bool {
	return a.GetName() == b.GetName() && a.GetValue() == b.GetValue()
}
