package wire

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/sys/metric"
)

// stats holds a listener's metrics. Per-request events are atomic adds; connection state is
// collected at scrape time.
type stats struct {
	began    time.Time
	rejected prometheus.Counter
	in, out  prometheus.Counter

	seconds *prometheus.HistogramVec
	sending *prometheus.CounterVec

	// apis holds the stats by API key, created on first use. Kafka's keys are followed by one slot
	// for all other keys and one for follower fetches, which records only latency.
	apis [kmsg.MaxKey + 3]atomic.Pointer[apiStats]
}

const (
	otherKeys     = kmsg.MaxKey + 1
	followerFetch = kmsg.MaxKey + 2
)

// apiStats holds the metrics of one API.
type apiStats struct {
	name    string
	started atomic.Uint64
	seconds prometheus.Observer // from the request's start until its response is written
	sending prometheus.Counter  // the part of that time after the request completed

	throttled atomic.Uint64 // responses that throttled the client
	waits     atomic.Int64  // total throttle time, as a time.Duration

	_ [56]byte // pads to two cache lines to avoid false sharing between APIs
}

// Reading the clock for every request would add more than 1% to the cost of small ones, so latency
// is sampled. The first allTimed requests of each API are timed, so that rare APIs are covered.
// After that, the constant sampled gives the sampling interval.
const (
	allTimed = 1000
	sampled  = 32
)

// buckets are the upper bounds of the request latency histogram, in seconds.
var buckets = []float64{.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30}

func (s *Server) newStats(m *metric.Registry) *stats {
	listener := s.cfg.Name
	bytes := m.Counter("ottla_network_bytes_total",
		"Bytes of request bodies received and of responses sent.", "listener", "direction")
	st := &stats{
		began: time.Now(),
		rejected: m.Counter(
			"ottla_connections_refused_total",
			"Number of connections rejected because their address exceeded its connection limit or connection rate quota.",
			"listener",
		).WithLabelValues(listener),
		in:  bytes.WithLabelValues(listener, "in"),
		out: bytes.WithLabelValues(listener, "out"),
		seconds: m.Histogram(
			"ottla_request_seconds", "Time from the start of a request until its response is written.", buckets,
			"listener", "api",
		).
			MustCurryWith(prometheus.Labels{"listener": listener}).(*prometheus.HistogramVec),
		sending: m.Counter(
			"ottla_request_sending_seconds_total",
			"Part of ottla_request_seconds spent after the response was ready, waiting for earlier responses and for the client to read.",
			"listener",
			"api",
		).
			MustCurryWith(prometheus.Labels{"listener": listener}),
	}
	t := m.NewCollector("listener", listener)
	conns := t.Gauge("ottla_connections", "Open connections.")
	software := t.Gauge("ottla_connections_by_client",
		"Open connections by the client's reported software name and version (KIP-511).", "software", "version")
	requests := t.Counter("ottla_requests_total", "Requests started.", "api")
	open := t.Gauge("ottla_requests_outstanding", "Requests that have started and not yet completed.", "api")
	throttled := t.Counter("ottla_requests_throttled_total",
		"Requests that were throttled because the client exceeded a quota.", "api")
	waits := t.Counter("ottla_request_throttled_seconds_total",
		"Total throttle time imposed on clients that exceeded a quota.", "api")
	t.Register(func(out metric.Scrape) {
		seen := s.survey()
		conns(out, float64(seen.conns))
		clients := m.Largest()
		for name, n := range seen.software {
			clients.Add(float64(n), name[0], name[1])
		}
		clients.Emit(out, software)
		for key := range st.apis[:followerFetch] {
			if a := st.apis[key].Load(); a != nil {
				requests(out, float64(a.started.Load()), a.name)
				open(out, float64(seen.open[key]), a.name)
				throttled(out, float64(a.throttled.Load()), a.name)
				waits(out, time.Duration(a.waits.Load()).Seconds(), a.name)
			}
		}
	})
	return st
}

// api returns the stats for an index of apis, creating them if necessary.
func (s *stats) api(key int) *apiStats {
	if a := s.apis[key].Load(); a != nil {
		return a
	}
	name := kmsg.NameForKey(int16(key))
	switch key {
	case otherKeys:
		name = "other"
	case followerFetch:
		name = "FetchFollower"
	}
	a := &apiStats{name: name, seconds: s.seconds.WithLabelValues(name), sending: s.sending.WithLabelValues(name)}
	if !s.apis[key].CompareAndSwap(nil, a) {
		return s.apis[key].Load()
	}
	return a
}

// apiIndex returns the index in stats.apis for an API key.
func apiIndex(key int16) int {
	if key < 0 || key > kmsg.MaxKey {
		return otherKeys
	}
	return int(key)
}

// request counts a request that is about to be served, and starts timing it if it is sampled.
func (s *stats) request(r *Request) {
	a := s.api(apiIndex(r.Key))
	if n := a.started.Add(1); n <= allTimed || n%sampled == 0 {
		r.timed = a
		r.started = time.Since(s.began)
	}
	s.in.Add(float64(len(r.Body)))
}

// written records the latency of responses that have been written.
func (s *stats) written(list *Request) {
	var now time.Duration
	for r := list; r != nil; r = r.next {
		if r.timed == nil {
			continue
		}
		if now == 0 {
			now = time.Since(s.began)
		}
		r.timed.seconds.Observe((now - r.started).Seconds())
		r.timed.sending.Add((now - r.completed).Seconds())
	}
}

// throttle counts a throttled request and its throttle time.
func (s *stats) throttle(r *Request) {
	a := s.api(apiIndex(r.Key))
	a.throttled.Add(1)
	a.waits.Add(int64(r.mute))
}

// sent counts n bytes written.
func (s *stats) sent(n int) { s.out.Add(float64(n)) }

// survey is a snapshot of the state of all connections.
type survey struct {
	conns    int
	software map[[2]string]int    // connections by name and version
	open     [kmsg.MaxKey + 3]int // outstanding requests, indexed like stats.apis
}

func (s *Server) survey() *survey {
	seen := &survey{software: make(map[[2]string]int)}
	for _, c := range s.list() {
		seen.conns++
		c.mu.Lock()
		seen.software[c.software]++
		for r := c.queue.head; r != nil; r = r.next {
			if !r.done {
				seen.open[apiIndex(r.Key)]++
			}
		}
		c.mu.Unlock()
	}
	return seen
}
