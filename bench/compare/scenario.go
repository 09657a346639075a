package main

import (
	"slices"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/client/load"
)

// scenario is a workload and the metrics to report for it.
type scenario struct {
	name       string // the value for -what
	title      string
	kind       load.Kind
	set        func(*load.Load) // changes to load.Defaults
	partitions int32            // also the number of connections, unless set overrides it
	synced     bool             // Ottla and the baseline server sync before they respond
	baseline   bool             // also run the baseline server
	codec      string           // the topic's compression.type; if empty, the producer's codec is kept
	tls        bool
	cold       bool // the data is evicted from the page cache while it is read
	newTopics  bool // each measured run of a durable row has a new topic, and no warm-up
	want       []want
}

// workload returns the scenario's workload for a topic.
func (s *scenario) workload(topic string) load.Load {
	l := load.Defaults(s.kind)
	l.Topic = topic
	l.Connections = int(s.partitions)
	if s.set != nil {
		s.set(&l)
	}
	return l
}

// sides returns the systems under test in a scenario: Ottla, those that it is compared with, and
// the baseline server if the scenario uses it.
func (s *scenario) sides() []string {
	all := []string{rig.Ottla}
	for _, other := range []string{rig.Kafka, rig.OneCore, rig.Before} {
		if slices.ContainsFunc(s.want, func(w want) bool { return w.than == other }) {
			all = append(all, other)
		}
	}
	if s.baseline {
		all = append(all, baseline)
	}
	return all
}

// against returns a copy of the scenario in which every metric is compared only with other.
func (s *scenario) against(other string) scenario {
	to := *s
	to.baseline = false
	to.want = nil
	for _, w := range s.want {
		if w = (want{figure: w.figure, than: other}); !slices.Contains(to.want, w) {
			to.want = append(to.want, w)
		}
	}
	return to
}

// onDisk reports whether the scenario's data must be on a disk rather than a tmpfs. On a tmpfs with
// huge pages, each new file can cost the zeroing of a 2 MB page.
func (s *scenario) onDisk() bool {
	return s.synced || s.cold || s.kind == load.Latency || s.partitions > 100
}

// want is a metric to report. The table has the ratio of Ottla's result to that of the system
// named in the field than. The durable rows leave that field empty, and compare all their sides.
type want struct {
	figure string
	than   string
}

// The metrics of a result.
const (
	throughput = "MB/s"
	perGB      = "broker CPU, s per GB"
	perRequest = "broker CPU, µs per request"
	median     = "p50, ms"
	longest    = "longest wait, ms"
	tail       = "p99, ms"
	requests   = "requests per second"
	memory     = "memory under load, MB"
)

func figure(name string, r *load.Result) float64 {
	switch name {
	case throughput:
		return r.Throughput()
	case perGB:
		return r.Brokers.PerGB
	case perRequest:
		return r.Brokers.PerRequest
	case median:
		return r.Latency.P50
	case tail:
		return r.Latency.P99
	case longest:
		return r.Latency.Max
	case requests:
		return float64(r.Requests) / r.Seconds
	case memory:
		return float64(r.Brokers.Memory) / 1e6
	}
	panic("BUG: unknown metric " + name)
}

// unsynced lists the main workloads without fsync, which show the cost of the broker's own code.
var unsynced = []scenario{
	{
		name: "1mb", title: "produce, 1 MB batches", kind: load.Produce, partitions: 4, baseline: true,
		set:  func(l *load.Load) { l.Batch = 1 << 20 },
		want: []want{{throughput, rig.Kafka}, {perGB, rig.Kafka}},
	},
	{
		name: "64kb", title: "produce, 64 KB batches", kind: load.Produce, partitions: 4, baseline: true,
		want: []want{{throughput, rig.Kafka}, {perGB, rig.Kafka}},
	},
	{
		name: "4kb", title: "produce, 4 KB batches", kind: load.Produce, partitions: 4, baseline: true,
		set:  func(l *load.Load) { l.Batch = 4 << 10 },
		want: []want{{perRequest, rig.Kafka}},
	},
	{
		name: "lz4", title: "produce, 64 KB batches, lz4", kind: load.Produce, partitions: 4, baseline: true,
		set:  func(l *load.Load) { l.Compression = "lz4" },
		want: []want{{perRequest, rig.Kafka}},
	},
	{
		name: "zstd", title: "produce, 64 KB batches, zstd", kind: load.Produce, partitions: 4, baseline: true,
		set:  func(l *load.Load) { l.Compression = "zstd" },
		want: []want{{perRequest, rig.Kafka}, {perRequest, baseline}},
	},
	{
		name: "fetch", title: "fetch, hot", kind: load.Consume, partitions: 4, baseline: true,
		want: []want{{perGB, baseline}, {perGB, rig.Kafka}, {throughput, rig.Kafka}},
	},
	{
		name: "latency", title: "end to end, 1,000 records/s", kind: load.Latency, partitions: 1, baseline: true,
		set: func(l *load.Load) {
			l.Batch = 1
			l.Record = 100
			l.Rate = 1000
		},
		want: []want{{median, rig.Kafka}, {median, baseline}, {tail, rig.Kafka}},
	},
	{
		name: "500", title: "produce, 4 KB batches, 500 connections", kind: load.Produce, partitions: 6,
		set: func(l *load.Load) {
			l.Batch = 4 << 10
			l.Connections = 500
		},
		want: []want{{memory, rig.Kafka}, {perRequest, rig.Kafka}},
	},
}
