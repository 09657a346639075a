package metric

import (
	"maps"
	"math"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// Distribution is the sum of some series of a histogram at one time. The zero value has no observations.
type Distribution struct {
	count   float64
	buckets map[float64]float64 // cumulative counts, by upper bound
}

// DistributionOf sums the series of a histogram in which a label has the given value.
func DistributionOf(series []*dto.Metric, label, value string) Distribution {
	d := Distribution{buckets: make(map[float64]float64)}
	for _, m := range series {
		if Label(m, label) != value {
			continue
		}
		d.count += float64(m.GetHistogram().GetSampleCount())
		for _, b := range m.GetHistogram().GetBucket() {
			d.buckets[b.GetUpperBound()] += float64(b.GetCumulativeCount())
		}
	}
	return d
}

// QuantileSince estimates a quantile of the observations since an earlier time, or returns NaN if there were none.
// Like histogram_quantile of Prometheus, it interpolates within the bucket.
func (d Distribution) QuantileSince(before Distribution, q float64) float64 {
	if d.count <= before.count {
		return math.NaN()
	}
	rank := q * (d.count - before.count)
	var low, below float64
	for _, bound := range slices.Sorted(maps.Keys(d.buckets)) {
		n := d.buckets[bound] - before.buckets[bound]
		if n >= rank {
			return low + (bound-low)*(rank-below)/(n-below)
		}
		low = bound
		below = n
	}
	return low
}

// Label returns the value of a label of a series, or "".
func Label(series *dto.Metric, name string) string {
	for _, l := range series.GetLabel() {
		if l.GetName() == name {
			return l.GetValue()
		}
	}
	return ""
}

// GatherHistogram returns the series of one histogram. Unlike Gather it runs no Collector, so its cost does not grow
// with the number of partitions.
func (r *Registry) GatherHistogram(name string) (series []*dto.Metric) {
	histogram, ok := r.histograms.Load(name)
	if !ok {
		return nil
	}
	collected := make(chan prometheus.Metric)
	go func() {
		defer close(collected)
		histogram.(prometheus.Collector).Collect(collected)
	}()
	for m := range collected {
		if written := new(dto.Metric); m.Write(written) == nil {
			series = append(series, written)
		}
	}
	return series
}
