package overview

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	dto "github.com/prometheus/client_model/go"

	"ottla.dev/ottla/internal/console/inventory"
	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/metadata/samples"
	"ottla.dev/ottla/internal/sys/metric"
)

const (
	chartPoints   = 150
	latencyWindow = 15 // samples; a node times only some requests, so one interval may have none
)

// sample is the counters of the node at one time.
type sample struct {
	at       time.Time
	in, out  float64
	produces metric.Distribution // of the latency, in seconds
}

// history is a snapshot of the charts that come from the node's metrics.
type history struct {
	samples           []sample
	in, out, p50, p99 []ui.Point
}

func newSample(families []*dto.MetricFamily, at time.Time) sample {
	s := sample{at: at}
	for _, f := range families {
		if f.GetName() == "ottla_request_seconds" {
			s.produces = metric.DistributionOf(f.GetMetric(), "api", "Produce")
		}
		for _, m := range f.GetMetric() {
			switch f.GetName() {
			case "ottla_topic_bytes_in_total":
				s.in += m.GetCounter().GetValue()
			case "ottla_topic_bytes_out_total":
				s.out += m.GetCounter().GetValue()
			}
		}
	}
	return s
}

// add returns a new history with one more sample; h stays as it is for the pages that show it. Byte
// rates cover the last interval, and latencies all samples that are kept.
func (h history) add(s sample) *history {
	if n := len(h.samples); n > 0 && inventory.IsPause(h.samples[n-1].at, s.at) {
		h = history{}
	}
	if n := len(h.samples); n > 0 {
		last := h.samples[n-1]
		first := h.samples[0]
		extend := func(points *[]ui.Point, v float64) {
			*points = inventory.Extend(*points, ui.Point{At: s.at, Value: max(0, v)}, chartPoints)
		}
		extend(&h.in, (s.in-last.in)/s.at.Sub(last.at).Seconds())
		extend(&h.out, (s.out-last.out)/s.at.Sub(last.at).Seconds())
		extend(&h.p50, s.produces.QuantileSince(first.produces, 0.5))
		extend(&h.p99, s.produces.QuantileSince(first.produces, 0.99))
	}
	h.samples = slices.Concat(h.samples[max(0, len(h.samples)-latencyWindow):], []sample{s})
	return &h
}

func charts(r *web.Request, usage *inventory.ClusterUsage) ui.Node {
	past := inventory.ReadPast(r,
		samples.Key{Kind: samples.BytesIn}, samples.Key{Kind: samples.BytesOut},
		samples.Key{Kind: samples.ProduceMedian}, samples.Key{Kind: samples.ProduceP99},
	)
	records := ui.Card("Records", ui.Muted("All brokers"), ui.Chart{
		Label:  "Records written per second",
		Format: ui.Rate,
		Series: past.Sum("In", samples.Key{Kind: samples.RecordsIn}, usage.Rates),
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
				ui.E("p.none", "Not available: ", err, "."),
			),
		)
	} else if h == nil {
		h = new(history)
	}

	line := func(name string, kind samples.Kind, live []ui.Point) ui.Series {
		return ui.Series{Name: name, Points: past.OfBroker(r.NodeID(), samples.Key{Kind: kind}, live)}
	}
	latency := ui.Chart{
		Label: "Latency of Produce requests",
		Series: []ui.Series{
			line("Median", samples.ProduceMedian, h.p50),
			line("99th percentile", samples.ProduceP99, h.p99),
		},
		Format: func(seconds float64) string { return ui.Duration(time.Duration(seconds * float64(time.Second))) },
	}
	if len(h.samples) > 2 {
		latency.Empty = "No Produce request was timed recently."
	}
	return ui.Grid(records,
		ui.Card("Bytes", ui.Muted("This node"), ui.Chart{
			Label:  "Bytes per second",
			Format: ui.ByteRate,
			Series: []ui.Series{line("In", samples.BytesIn, h.in), line("Out", samples.BytesOut, h.out)},
		}),
		ui.Card("Produce latency", ui.Muted("This node"), latency))
}
