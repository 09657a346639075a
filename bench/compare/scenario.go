package main

import (
	"slices"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/load"
)

// scenario is a load, and what Ottla must make of it.
type scenario struct {
	name       string // of -what, and of the plots' file
	title      string
	kind       load.Kind
	set        func(*load.Load) // what is not as in load.Defaults
	partitions int32            // with a connection each, if set says nothing else
	synced     bool             // Ottla and the floor answer when a record is on disk
	floor      bool             // there is one
	codec      string           // the topic's compression.type; empty: the producer's
	tls        bool
	cold       bool // what is read is not in the page cache
	lagging    bool // beside the load somebody reads another topic, which is cold
	want       []want
}

// of is the scenario's load on a topic.
func (s *scenario) of(topic string) load.Load {
	l := load.Defaults(s.kind)
	l.Topic, l.Connections = topic, int(s.partitions)
	if s.set != nil {
		s.set(&l)
	}
	return l
}

// sides are Ottla, those that it is held against, and the floor.
func (s *scenario) sides() []string {
	all := []string{rig.Ottla}
	for _, other := range []string{rig.Kafka, rig.OneCore, rig.Before} {
		if slices.ContainsFunc(s.want, func(w want) bool { return w.than == other }) {
			all = append(all, other)
		}
	}
	if s.floor {
		all = append(all, floor)
	}
	return all
}

// against is the scenario with each of its figures held against one other side.
func (s *scenario) against(other string) scenario {
	to := *s
	to.floor, to.want = false, nil
	for _, w := range s.want {
		if w = (want{figure: w.figure, than: other}); !slices.Contains(to.want, w) {
			to.want = append(to.want, w)
		}
	}
	return to
}

// bounded tells whether the design wants something of the load.
func (s *scenario) bounded() bool {
	return slices.ContainsFunc(s.want, func(w want) bool { return w.least > 0 || w.most > 0 })
}

// onDisk tells whether the data must not be on a file system in memory. There each new small
// file may have a page of 2 MB, to be filled with zeros.
func (s *scenario) onDisk() bool {
	return s.synced || s.cold || s.kind == load.Latency || s.partitions > 100
}

// want is a figure and its bounds: those of Ottla's ratio to another side, or with none
// of the figure itself. A bound of 0 is none.
type want struct {
	figure      string
	than        string
	least, most float64
}

// Figures of a result.
const (
	throughput = "MB/s"
	perGB      = "broker CPU, s per GB"
	perRequest = "broker CPU, µs per request"
	median     = "p50, ms"
	tail       = "p99, ms"
	requests   = "requests a second"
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
	case requests:
		return float64(r.Requests) / r.Seconds
	case memory:
		return float64(r.Brokers.Memory) / 1e6
	}
	panic("BUG: there is no figure " + name)
}

// What is measured at each start.
var (
	toFirstAck = line{"start", want{"exec to first ack, ms", "", 0, 100}}
	idleMemory = line{"start", want{"memory when idle, MB", "", 0, 30}}
)

// targets are the loads of which the design wants something.
var targets = []scenario{
	{
		name: "1mb", title: "produce, 1 MB batches", kind: load.Produce, partitions: 4, floor: true,
		set:  func(l *load.Load) { l.Batch = 1 << 20 },
		want: []want{{throughput, rig.Kafka, 1.7, 0}, {perGB, rig.Kafka, 0, 0.5}},
	},
	{
		name: "64kb", title: "produce, 64 KB batches", kind: load.Produce, partitions: 4, floor: true,
		want: []want{{throughput, rig.Kafka, 2, 0}, {perGB, rig.Kafka, 0, 0.4}},
	},
	{
		name: "4kb", title: "produce, 4 KB batches", kind: load.Produce, partitions: 4, floor: true,
		set:  func(l *load.Load) { l.Batch = 4 << 10 },
		want: []want{{perRequest, rig.Kafka, 0, 0.25}},
	},
	{
		name: "lz4", title: "produce, 64 KB batches, lz4", kind: load.Produce, partitions: 4, floor: true,
		set:  func(l *load.Load) { l.Compression = "lz4" },
		want: []want{{perRequest, rig.Kafka, 0, 0.5}},
	},
	{
		name: "zstd", title: "produce, 64 KB batches, zstd", kind: load.Produce, partitions: 4, floor: true,
		set:  func(l *load.Load) { l.Compression = "zstd" },
		want: []want{{perRequest, rig.Kafka, 0, 0.5}, {perRequest, floor, 0, 0}},
	},
	{
		name: "fetch", title: "fetch, hot", kind: load.Consume, partitions: 4, floor: true,
		want: []want{{perGB, floor, 0, 1.1}, {perGB, rig.Kafka, 0, 0}, {throughput, rig.Kafka, 0, 0}},
	},
	{
		name: "latency", title: "end to end, 1,000 records/s", kind: load.Latency, partitions: 1, floor: true,
		set:  func(l *load.Load) { l.Batch, l.Record, l.Rate = 1, 100, 1000 },
		want: []want{{median, rig.Kafka, 0, 0.5}, {median, floor, 0, 0}, {tail, rig.Kafka, 0, 0.5}},
	},
	{
		name: "synced", title: "produce, 64 KB batches, synced", kind: load.Produce, partitions: 4, floor: true, synced: true,
		want: []want{{throughput, rig.Kafka, 1, 0}, {throughput, floor, 0.9, 0}}, // one of both
	},
	{
		name: "500", title: "produce, 4 KB batches, 500 connections", kind: load.Produce, partitions: 6,
		set:  func(l *load.Load) { l.Batch, l.Connections = 4<<10, 500 },
		want: []want{{memory, "", 0, 150}, {perRequest, rig.Kafka, 0, 0}},
	},
}
