package metric

import (
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// NewPart returns an empty registry whose metrics r also exports, in place of those of the previous
// part. It is for a component that is restarted inside a node, and so registers its metrics again.
func (r *Registry) NewPart() *Registry {
	part := &Registry{reg: prometheus.NewRegistry(), bound: r.bound}
	r.part.Store(part)
	return part
}

// withPart adds the series of the part, except for those that the families already have.
func (r *Registry) withPart(families []*dto.MetricFamily) []*dto.MetricFamily {
	part := r.part.Load()
	if part == nil {
		return families
	}
	extra, _ := part.reg.Gather() // the result has every metric that could be collected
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
