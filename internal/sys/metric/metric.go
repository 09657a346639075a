// Package metric provides a node's Prometheus metrics, with one Registry per node. A package that
// exports metrics takes a *Registry in its Config, creates its metrics once and keeps them in
// fields. There is no global state, so nodes in one process have separate metrics.
//
// A nil *Registry is valid: its metrics work but are not exported, so tests and tools can pass nil.
// Names start with "ottla_". Registering a name again with the same help and labels returns the
// existing metric, which lets components with many instances (log directories, listeners) share
// one.
//
// Values that already exist as state are not counted a second time. A Collector reads them at
// scrape time, at no cost to the hot path. The number of series for labels that clients control,
// such as topic or group names, is limited by Bound.
//
// All methods are safe for concurrent use.
package metric

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"
)

// prefix is the prefix of all of Ottla's own metric names.
const prefix = "ottla_"

// Registry holds the metrics of one node.
type Registry struct {
	reg    *prometheus.Registry
	bound  int
	derive func([]*dto.MetricFamily) []*dto.MetricFamily // see Derive; may be nil
	parts  sync.Map                                      // of *Registry, by name; see NewPart

	histograms sync.Map // of *prometheus.HistogramVec, by name; see GatherHistogram
}

// defaultBound is the default maximum number of series of a per-topic, per-partition, per-group or
// per-client metric.
const defaultBound = 1000

// New returns a registry with only the Go runtime and process metrics.
func New() *Registry {
	r := &Registry{reg: prometheus.NewRegistry(), bound: defaultBound}
	r.reg.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	return r
}

// SetBound sets the limit that Bound returns. It must be called before the registry is used.
func (r *Registry) SetBound(n int) { r.bound = n }

// Derive makes Handler also serve the metrics that f computes from the registry's own. Their names need no prefix.
// It must be called before the registry is used.
func (r *Registry) Derive(f func(own []*dto.MetricFamily) []*dto.MetricFamily) { r.derive = f }

// Bound returns the maximum number of series of a per-topic, per-partition, per-group or per-client
// metric. Any further values are aggregated under the label value Other.
func (r *Registry) Bound() int {
	if r == nil {
		return 0
	}
	return r.bound
}

// Counter returns a counter. By Prometheus convention, its name ends in "_total".
func (r *Registry) Counter(name, help string, labels ...string) *prometheus.CounterVec {
	check(name)
	return register(r, prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels))
}

// Gauge returns a gauge.
func (r *Registry) Gauge(name, help string, labels ...string) *prometheus.GaugeVec {
	check(name)
	return register(r, prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, labels))
}

// Histogram returns a histogram. buckets are the upper bounds, in ascending order and in the
// metric's unit; nil means Prometheus's default buckets for seconds.
func (r *Registry) Histogram(name, help string, buckets []float64, labels ...string) *prometheus.HistogramVec {
	check(name)
	histogram := register(r,
		prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets}, labels))
	if r != nil {
		r.histograms.Store(name, histogram)
	}
	return histogram
}

// GaugeFunc registers a gauge whose value f returns at each scrape. f may be called from any
// goroutine and must not block. Registering a name twice panics.
func (r *Registry) GaugeFunc(name, help string, f func() float64) {
	check(name)
	r.Collector(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, f))
}

// Collector registers a Prometheus collector, for values that are already counted elsewhere or
// whose label values change.
func (r *Registry) Collector(c prometheus.Collector) {
	if r == nil {
		return
	}
	if err := r.reg.Register(c); err != nil {
		panic(fmt.Sprintf("BUG: metric: %v", err))
	}
}

// Handler serves the metrics in Prometheus's exposition formats. If one collector fails, the others
// are still served.
func (r *Registry) Handler() http.Handler {
	if r == nil {
		return promhttp.HandlerFor(prometheus.NewRegistry(), promhttp.HandlerOpts{})
	}
	return promhttp.HandlerFor(prometheus.GathererFunc(r.gatherWithDerived),
		promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError})
}

func (r *Registry) gatherWithDerived() ([]*dto.MetricFamily, error) {
	families, err := r.Gather()
	if r.derive != nil {
		families = merge(families, r.derive(families))
	}
	return families, err
}

// Gather returns the current value of every metric, except the derived ones.
func (r *Registry) Gather() ([]*dto.MetricFamily, error) {
	families, err := r.reg.Gather()
	return r.withParts(families), err
}

// check panics if a name lacks Ottla's prefix. Names are literals, so this is a programming error.
func check(name string) {
	if !strings.HasPrefix(name, prefix) {
		panic(fmt.Sprintf("BUG: metric %q does not start with %q", name, prefix))
	}
}

// register registers c, or returns the equal one that is registered already.
func register[C prometheus.Collector](r *Registry, c C) C {
	if r == nil {
		return c
	}
	err := r.reg.Register(c)
	var there prometheus.AlreadyRegisteredError
	if errors.As(err, &there) {
		if old, ok := there.ExistingCollector.(C); ok {
			return old
		}
	}
	if err != nil {
		panic(fmt.Sprintf("BUG: metric: %v", err))
	}
	return c
}
