package main

import (
	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/client/load"
)

// survey lists further workloads. Each exercises a code path that those in unsynced do not, to find
// slow paths.
var survey = []scenario{
	{
		name: "single", title: "produce, single records, one at a time", kind: load.Produce, partitions: 1,
		set: func(l *load.Load) {
			l.Batch = 1
			l.Record = 100
			l.Depth = 1
		},
		want: versusKafka(requests, perRequest),
	},
	{
		name: "acks0", title: "produce, 16 KB batches, 10 connections, acks=0", kind: load.Produce, partitions: 6,
		set: func(l *load.Load) {
			l.Batch = 16 << 10
			l.Connections = 10
			l.Acks = 0
		},
		want: versusKafka(throughput, perGB),
	},
	{
		name: "acks1", title: "produce, 16 KB batches, 10 connections, acks=1", kind: load.Produce, partitions: 6,
		set: func(l *load.Load) {
			l.Batch = 16 << 10
			l.Connections = 10
			l.Acks = 1
		},
		want: versusKafka(throughput, perGB),
	},
	{
		name: "100", title: "produce, 16 KB batches, 100 partitions", kind: load.Produce, partitions: 100,
		set: func(l *load.Load) {
			l.Batch = 16 << 10
			l.Connections = 4
		},
		want: versusKafka(throughput, perGB),
	},
	{
		name: "1000", title: "produce, single records, 1,000 partitions", kind: load.Produce, partitions: 1000,
		set: func(l *load.Load) {
			l.Batch = 1
			l.Record = 100
			l.Connections = 10
		},
		want: append(versusKafka(requests, perRequest), want{figure: requests, than: rig.OneCore}),
	},
	{
		name:       "1000-synced",
		title:      "produce, single records, 1,000 partitions, synced",
		kind:       load.Produce,
		partitions: 1000,
		synced:     true,
		set: func(l *load.Load) {
			l.Batch = 1
			l.Record = 100
			l.Connections = 10
		},
		want: versusKafka(requests, perRequest),
	},
	{
		name: "gzip", title: "produce, 64 KB batches, gzip", kind: load.Produce, partitions: 4,
		set:  func(l *load.Load) { l.Compression = "gzip" },
		want: append(versusKafka(perRequest), want{figure: requests, than: rig.OneCore}),
	},
	{
		name: "snappy", title: "produce, 64 KB batches, snappy", kind: load.Produce, partitions: 4,
		set:  func(l *load.Load) { l.Compression = "snappy" },
		want: versusKafka(perRequest),
	},
	recompressed("gzip"), recompressed("snappy"), recompressed("lz4"), recompressed("zstd"),
	{
		name: "tls", title: "produce, 64 KB batches, TLS", kind: load.Produce, partitions: 4, tls: true,
		want: versusKafka(throughput, perGB),
	},
	{
		name: "transactions", title: "transactions of one record, 10 producers", kind: load.Produce, partitions: 6,
		set: func(l *load.Load) {
			l.Client = load.Real
			l.Record = 100
			l.Transaction = 1
			l.Connections = 10
		},
		want: versusKafka(requests, perRequest, tail),
	},
	{
		name: "fetch-tls", title: "fetch, hot, TLS", kind: load.Consume, partitions: 4, tls: true,
		want: versusKafka(throughput, perGB),
	},
	{
		name: "fetch-cold", title: "fetch, cold", kind: load.Consume, partitions: 4, cold: true,
		want: versusKafka(throughput, perGB),
	},
	{
		name: "fetch-1000", title: "fetch, 16 KB of each of 1,000 partitions", kind: load.Consume, partitions: 1000,
		set: func(l *load.Load) {
			l.Batch = 16 << 10
			l.Fetch = 16 << 10
			l.Connections = 2
		},
		want: versusKafka(throughput, perGB, memory),
	},
	{
		name: "100-rate", title: "end to end, 100 partitions, 30 MB/s", kind: load.Latency, partitions: 100,
		set: func(l *load.Load) {
			l.Batch = 16 << 10
			l.Connections = 4
			l.Rate = 30_000
		},
		want: versusKafka(median, tail, perGB),
	},
	{
		name: "1000-rate", title: "end to end, 1,000 partitions, 1,000 records/s", kind: load.Latency, partitions: 1000,
		set: func(l *load.Load) {
			l.Batch = 1
			l.Record = 100
			l.Rate = 1000
			l.Connections = 4
		},
		want: versusKafka(median, tail, perRequest),
	},
	{
		name: "10-consumers", title: "end to end, 10 consumers, 500 records/s", kind: load.Latency, partitions: 1,
		set: func(l *load.Load) {
			l.Batch = 1
			l.Record = 100
			l.Rate = 500
			l.Consumers = 10
		},
		want: versusKafka(median, tail, perRequest),
	},
	{
		name: "1000-consumers", title: "end to end, 1,000 consumers, 5 records/s", kind: load.Latency, partitions: 1,
		set: func(l *load.Load) {
			l.Batch = 1
			l.Record = 100
			l.Rate = 5
			l.Consumers = 1000
		},
		want: versusKafka(median, tail, perRequest),
	},
}

// recompressed returns a scenario that produces uncompressed batches to a topic whose
// compression.type is codec.
func recompressed(codec string) scenario {
	return scenario{
		name:       "to-" + codec,
		title:      "produce, 64 KB batches, recompressed to " + codec,
		kind:       load.Produce,
		partitions: 4,
		codec:      codec,
		want:       versusKafka(perRequest),
	}
}

// versusKafka returns metrics that are compared with Apache Kafka.
func versusKafka(figures ...string) (all []want) {
	for _, f := range figures {
		all = append(all, want{figure: f, than: rig.Kafka})
	}
	return all
}
