package load

import (
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Result holds the measurements of a run. Latencies are in milliseconds.
type Result struct {
	Load    Load      `json:"load"`
	Began   time.Time `json:"began"`
	Seconds float64   `json:"seconds"` // duration of the measurement

	// Requests is the number of requests completed during the measurement; with franz-go, the
	// number of batches.
	Requests int64 `json:"requests"`
	Records  int64 `json:"records"`
	Bytes    int64 `json:"bytes"` // record batch bytes on the wire
	// Unanswered is the number of requests that were scheduled during the measurement but had no
	// response ten seconds after its end, which means that the rate was not sustained. Their
	// latency is recorded as the time that they had waited by then.
	Unanswered int64 `json:"unanswered"`

	Latency Percentiles `json:"latency_ms"`
	// Series has the records and bytes of each second after the warm-up.
	Series []Second `json:"series"`

	Client  Cost  `json:"client"`
	Brokers *Cost `json:"brokers,omitempty"` // nil if no broker process was specified

	hist *hdrhistogram.Histogram
}

// Second is the data transferred in one second of a run.
type Second struct {
	Records int64 `json:"records"`
	Bytes   int64 `json:"bytes"`
}

// Percentiles summarizes latencies, in milliseconds. All fields are zero if no latency was
// recorded.
type Percentiles struct {
	Count int64   `json:"count"`
	Mean  float64 `json:"mean"`
	P50   float64 `json:"p50"`
	P90   float64 `json:"p90"`
	P99   float64 `json:"p99"`
	P999  float64 `json:"p999"`
	P9999 float64 `json:"p9999"`
	Max   float64 `json:"max"`
}

// Cost is the CPU time and memory that a set of processes used during a run.
type Cost struct {
	CPU        float64 `json:"cpu_seconds"`
	PerGB      float64 `json:"cpu_seconds_per_gb"`
	PerRequest float64 `json:"cpu_microseconds_per_request"`
	Memory     int64   `json:"memory_bytes"` // peak resident memory, sampled once per second
}

func (t *recorder) result(l *Load, usage [2]Usage, brokers bool) *Result {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := &Result{
		Load:       *l,
		Began:      t.started.Add(t.from),
		Seconds:    (t.to - t.from).Seconds(),
		Requests:   t.responses,
		Records:    t.total.records,
		Bytes:      t.total.bytes,
		Unanswered: t.unanswered,
		hist:       t.latency,
	}
	for i := int((t.from + time.Second - 1) / time.Second); i < int(t.to/time.Second); i++ {
		r.Series = append(r.Series, Second{t.series[i].records, t.series[i].bytes})
	}
	ms := func(us int64) float64 { return float64(us) / 1000 }
	at := func(q float64) float64 { return ms(t.latency.ValueAtPercentile(q)) }
	if n := t.latency.TotalCount(); n > 0 {
		r.Latency = Percentiles{
			n, t.latency.Mean() / 1000, at(50), at(90), at(99), at(99.9), at(99.99), ms(t.latency.Max()),
		}
	}
	r.Client = r.cost(usage[0])
	if brokers {
		c := r.cost(usage[1])
		r.Brokers = &c
	}
	return r
}

func (r *Result) cost(u Usage) Cost {
	c := Cost{CPU: u.CPU.Seconds(), Memory: u.Memory}
	if r.Bytes > 0 {
		c.PerGB = c.CPU / float64(r.Bytes) * 1e9
	}
	if r.Requests > 0 {
		c.PerRequest = c.CPU / float64(r.Requests) * 1e6
	}
	return c
}

// Throughput returns the throughput in megabytes per second.
func (r *Result) Throughput() float64 { return float64(r.Bytes) / 1e6 / r.Seconds }

// Curve returns the latency, in milliseconds, at each of the percentiles.
func (r *Result) Curve(percentiles []float64) []float64 {
	out := make([]float64, len(percentiles))
	for i, q := range percentiles {
		out[i] = float64(r.hist.ValueAtPercentile(q)) / 1000
	}
	return out
}
