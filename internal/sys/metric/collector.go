package metric

import (
	"cmp"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

// Other is the label value under which values without their own series are aggregated. It is not a
// valid topic name; a group with this name is included in the aggregate.
const Other = "(other)"

// Collector is a set of metrics whose values a function computes at scrape time.
//
//	c := r.NewCollector()
//	size := c.Gauge("ottla_size_bytes", "Size.", "topic")
//	c.Register(func(s metric.Scrape) { size(s, 12, "a") })
type Collector struct {
	r       *Registry
	fixed   prometheus.Labels
	descs   []*prometheus.Desc
	collect func(Scrape)
}

// Scrape represents one Prometheus scrape while its samples are being collected.
type Scrape struct{ out chan<- prometheus.Metric }

// Emit reports one sample, with the metric's label values in order. Within a Scrape, each
// combination of label values may be emitted only once.
type Emit func(s Scrape, value float64, labels ...string)

// NewCollector returns an empty Collector. fixed lists constant labels for all of its metrics, as
// alternating names and values, so that several instances of a component can export the same
// metrics.
func (r *Registry) NewCollector(fixed ...string) *Collector {
	t := &Collector{r: r, fixed: prometheus.Labels{}}
	for i := 0; i < len(fixed); i += 2 {
		t.fixed[fixed[i]] = fixed[i+1]
	}
	return t
}

// Gauge adds a gauge to the set.
func (t *Collector) Gauge(name, help string, labels ...string) Emit {
	return t.add(prometheus.GaugeValue, name, help, labels)
}

// Counter adds a counter to the set.
func (t *Collector) Counter(name, help string, labels ...string) Emit {
	return t.add(prometheus.CounterValue, name, help, labels)
}

func (t *Collector) add(kind prometheus.ValueType, name, help string, labels []string) Emit {
	check(name)
	d := prometheus.NewDesc(name, help, labels, t.fixed)
	t.descs = append(t.descs, d)
	return func(s Scrape, value float64, labels ...string) {
		for i, l := range labels {
			labels[i] = strings.ToValidUTF8(l, "\uFFFD") // Prometheus requires valid UTF-8
		}
		s.out <- prometheus.MustNewConstMetric(d, kind, value, labels...)
	}
}

// Register registers the collector. f emits its samples at each scrape, and may be called
// concurrently from any goroutine.
func (t *Collector) Register(f func(Scrape)) {
	t.collect = f
	t.r.Collector(t)
}

// Describe implements prometheus.Collector.
func (t *Collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range t.descs {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (t *Collector) Collect(out chan<- prometheus.Metric) { t.collect(Scrape{out}) }

// Largest selects the largest values of a gauge to get their own series, and sums the rest. Its
// memory is about twice the number of selected values, however many are added.
type Largest struct {
	most    int
	all     []labelled
	rest    float64
	hasRest bool // at least one value has been added to the sum of unselected values (rest)

	width int // number of labels per value
}

type labelled struct {
	value  float64
	labels []string
}

// Largest returns a Largest that selects up to Bound values.
func (r *Registry) Largest() *Largest { return &Largest{most: r.Bound()} }

// Add adds a value with the label values of its metric.
func (l *Largest) Add(value float64, labels ...string) {
	l.width = len(labels)
	if l.all = append(l.all, labelled{value, labels}); len(l.all) >= 2*l.most+16 {
		l.trim()
	}
}

// trim adds all but the largest values to rest. Ties are broken by label, so that every scrape
// selects the same series.
func (l *Largest) trim() {
	slices.SortFunc(l.all, func(a, b labelled) int {
		return cmp.Or(cmp.Compare(b.value, a.value), slices.Compare(a.labels, b.labels))
	})
	for len(l.all) > l.most {
		last := len(l.all) - 1
		l.rest = l.rest + l.all[last].value
		l.hasRest = true
		l.all = l.all[:last]
	}
}

// Emit emits the selected values, and the sum of the rest under Other. It returns the label values
// of the selected series.
func (l *Largest) Emit(s Scrape, emit Emit) (picked [][]string) {
	l.trim()
	for _, v := range l.all {
		if v.labels[0] == Other {
			l.rest = l.rest + v.value
			l.hasRest = true
			continue
		}
		emit(s, v.value, v.labels...)
		picked = append(picked, v.labels)
	}
	if l.hasRest {
		emit(s, l.rest, slices.Repeat([]string{Other}, l.width)...)
	}
	return picked
}
