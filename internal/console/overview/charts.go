package overview

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	dto "github.com/prometheus/client_model/go"

	"ottla.dev/ottla/internal/console/inventory"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
)

const (
	chartPoints   = 150
	latencyWindow = 15 // samples; a node times only some requests, so one interval may have none
)

// sample is the counters of the node at one time.
type sample struct {
	at       time.Time
	in, out  float64
	produces float64
	buckets  map[float64]float64 // cumulative: how many Produce requests took at most so many seconds
}

// history is a snapshot of the charts that come from the node's metrics.
type history struct {
	samples           []sample
	in, out, p50, p99 []ui.Point
}

func newSample(families []*dto.MetricFamily, at time.Time) sample {
	s := sample{at: at, buckets: map[float64]float64{}}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			switch f.GetName() {
			case "ottla_topic_bytes_in_total":
				s.in += m.GetCounter().GetValue()
			case "ottla_topic_bytes_out_total":
				s.out += m.GetCounter().GetValue()
			case "ottla_request_seconds":
				if slices.ContainsFunc(m.GetLabel(), func(l *dto.LabelPair) bool {
					return l.GetName() == "api" && l.GetValue() == "Produce"
				}) {
					s.produces += float64(m.GetHistogram().GetSampleCount())
					for _, b := range m.GetHistogram().GetBucket() {
						s.buckets[b.GetUpperBound()] += float64(b.GetCumulativeCount())
					}
				}
			}
		}
	}
	return s
}

// quantile estimates a quantile, in seconds, of the requests between two samples.
//
// Like histogram_quantile of Prometheus, it interpolates within the bucket. There must have been a
// request in between.
func quantile(q float64, before, now sample) float64 {
	rank := q * (now.produces - before.produces)
	var low, below float64
	for _, bound := range slices.Sorted(maps.Keys(now.buckets)) {
		n := now.buckets[bound] - before.buckets[bound]
		if n >= rank {
			return low + (bound-low)*(rank-below)/(n-below)
		}
		low = bound
		below = n
	}
	return low
}

// add returns a new history with one more sample; h stays as it is for the pages that show it. Byte
// rates cover the last interval, and latencies all samples that are kept.
func (h history) add(s sample) *history {
	if n := len(h.samples); n > 0 {
		last := h.samples[n-1]
		first := h.samples[0]
		extend := func(points *[]ui.Point, v float64) {
			*points = inventory.Extend(*points, ui.Point{At: s.at, Value: max(0, v)}, chartPoints)
		}
		extend(&h.in, (s.in-last.in)/s.at.Sub(last.at).Seconds())
		extend(&h.out, (s.out-last.out)/s.at.Sub(last.at).Seconds())
		if s.produces > first.produces {
			extend(&h.p50, quantile(0.5, first, s))
			extend(&h.p99, quantile(0.99, first, s))
		}
	}
	h.samples = slices.Concat(h.samples[max(0, len(h.samples)-latencyWindow):], []sample{s})
	return &h
}

func charts(r *web.Request, usage *inventory.ClusterUsage) ui.Node {
	records := ui.Card("Records", ui.Muted("All brokers"), ui.Chart{
		Label:  "Records written per second",
		Format: ui.Rate,
		Series: []ui.Series{{Name: "In", Points: usage.Rates}},
	})

	gather, err := r.Metrics()
	var h *history
	if err == nil {
		last := web.State[atomic.Pointer[history]](r, "overview/history")
		const (
			maxAge = 1500 * time.Millisecond
			wait   = 20 * time.Millisecond
		)
		load := func(context.Context) (*history, error) {
			families, err := gather()
			if len(families) == 0 {
				return nil, err
			}
			last.CompareAndSwap(nil, new(history))
			next := last.Load().add(newSample(families, time.Now()))
			last.Store(next)
			return next, nil
		}
		h, err = web.Soon(r, "overview/metrics", maxAge, wait, load)
	}
	if err != nil && !errors.Is(err, web.ErrPending) {
		return ui.Grid(
			records,
			ui.Card(
				"Bytes and latency",
				nil,
				ui.E("p.none", "Not available: ", err, ". The chart of records comes from the partitions' offsets."),
			),
		)
	} else if h == nil {
		h = new(history)
	}

	var latency ui.Node = ui.Chart{
		Label:  "Latency of Produce requests",
		Series: []ui.Series{{Name: "Median", Points: h.p50}, {Name: "99th percentile", Points: h.p99}},
		Format: func(seconds float64) string { return ui.Duration(time.Duration(seconds * float64(time.Second))) },
	}
	if n := len(h.samples); n > 2 && h.samples[n-1].produces == h.samples[0].produces {
		latency = ui.E(".chart.waiting", ui.E("p.none", "No Produce request was timed recently."))
	}
	return ui.Grid(records,
		ui.Card("Bytes", ui.Muted("This node"), ui.Chart{
			Label:  "Bytes per second",
			Format: ui.ByteRate,
			Series: []ui.Series{{Name: "In", Points: h.in}, {Name: "Out", Points: h.out}},
		}),
		ui.Card("Produce latency", ui.Muted("This node"), latency))
}
