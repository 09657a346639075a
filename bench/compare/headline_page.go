package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/text/plot"
)

// sustained is the fraction of the requested rate below which a broker has not kept up with it.
const sustained = 0.95

// perfMetric selects one figure of a result.
type perfMetric func(perfResult) float64

func rateOf(r perfResult) float64 { return r.rate }
func p50Of(r perfResult) float64  { return r.p50 }
func p99Of(r perfResult) float64  { return r.p99 }

func medianAndRange(values []float64) plot.Range {
	sorted := slices.Sorted(slices.Values(values))
	return plot.Range{Low: sorted[0], Mid: sorted[len(sorted)/2], High: sorted[len(sorted)-1]}
}

// values returns a broker's figure in each run.
func (c comparison) values(kind string, metric perfMetric) (values []float64) {
	for _, result := range c.results[kind] {
		values = append(values, metric(result))
	}
	return values
}

func (c comparison) median(kind string, metric perfMetric) float64 {
	return medianAndRange(c.values(kind, metric)).Mid
}

// cell formats a broker's figure, and marks it if the broker did not reach the requested rate.
func (c comparison) cell(kind string, metric perfMetric) string {
	r := medianAndRange(c.values(kind, metric))
	text := fmt.Sprintf("%.0f (%.0f to %.0f)", r.Mid, r.Low, r.High)
	if reached := c.median(kind, rateOf); reached < sustained*float64(c.run.throttle) {
		text += fmt.Sprintf(", **at only %.0f records/s**", reached)
	}
	return text
}

// cells formats the figures of both brokers and their ratio.
func (c comparison) cells(metric perfMetric) string {
	ratios := c.values(rig.Ottla, metric)
	for i, kafka := range c.values(rig.Kafka, metric) {
		ratios[i] /= kafka
	}
	return c.cell(rig.Ottla, metric) + " | " + c.cell(rig.Kafka, metric) + " | " + spread(medianAndRange(ratios))
}

// report prints the results page, and saves it with its picture if -out is set.
func (h *headline) report() error {
	var page strings.Builder
	h.writeTable(&page)
	h.writeCurve(&page)
	h.writeWarmup(&page)
	h.writeCommands(&page)
	fmt.Printf("\n%s", &page)
	if h.bench.out == "" {
		return nil
	}
	return errors.Join(
		h.bench.file("headline.md", []byte(page.String())),
		h.bench.file("headline.svg", plot.SVG(h.chart("p99", p99Of), h.chart("p50", p50Of))),
	)
}

func (h *headline) writeTable(page io.Writer) {
	fmt.Fprintf(page, `# One node under kafka-producer-perf-test

%s; Apache Kafka with -Xmx%s

One Java producer writes 1 KB records to %d partitions with acks=all, on the same machine as the broker. Each broker has its default
durability: Ottla syncs every record before it acknowledges it, and Apache Kafka does not. Figures are the median and range of
%d alternating runs, and ratios are computed within each run. The tool reports latency in whole milliseconds. See the
[method](../README.md#benchcompare--what-headline-kafkas-own-tool).

| Producer settings | Metric | Ottla | Apache Kafka | Ottla/Kafka |
|---|---|---|---|---|
`, h.bench.origin(), h.bench.rig.Heap, headlinePartitions, h.bench.runs)
	for _, p := range h.profiles {
		fmt.Fprintf(page, "| %s | peak throughput, records/s | %s |\n", p.name, p.peak.cells(rateOf))
		fmt.Fprintf(page, "| %s | p99 at a third of Kafka's peak, ms | %s |\n", p.name, p.throttled.cells(p99Of))
	}
}

func (h *headline) writeCurve(page io.Writer) {
	fmt.Fprintf(page, `
## Latency against load

![Produce latency against load for Ottla and Apache Kafka](headline.svg)

The curve uses only the producer's %s. Each point is the median of the number of runs shown.

| Requested records/s | Runs | Ottla, p50 in ms | Kafka, p50 in ms | Ottla, p99 in ms | Kafka, p99 in ms |
|--:|--:|---|---|---|---|
`, h.profiles[0].name)
	for _, c := range h.curve {
		fmt.Fprintf(page, "| %d | %d |", c.run.throttle, len(c.results[rig.Ottla]))
		for _, metric := range []perfMetric{p50Of, p99Of} {
			fmt.Fprintf(page, " %s | %s |", c.cell(rig.Ottla, metric), c.cell(rig.Kafka, metric))
		}
		fmt.Fprintln(page)
	}
}

func (h *headline) writeWarmup(page io.Writer) {
	fmt.Fprint(page, `
## Warm-up

These are Apache Kafka's records per second in all its unthrottled runs, in order. They should stop rising before the measured runs.

| Producer settings | Warm-up runs | Measured runs |
|---|---|---|
`)
	list := func(rates []float64) string {
		var figures []string
		for _, rate := range rates {
			figures = append(figures, short(rate))
		}
		return strings.Join(figures, ", ")
	}
	for _, p := range h.profiles {
		measured := p.peak.values(rig.Kafka, rateOf)
		fmt.Fprintf(page, "| %s | %s | %s |\n", p.name, list(p.warmupRates[rig.Kafka]), list(measured))
	}
	const stillRising = 1.1 // a smaller increase may be noise
	for _, p := range h.profiles {
		if p.peak.median(rig.Kafka, rateOf) > stillRising*slices.Max(p.warmupRates[rig.Kafka]) {
			fmt.Fprintf(page, "\n**%s: Apache Kafka was still getting faster. Repeat with a longer -warm.**\n", p.name)
		}
	}
}

func (h *headline) writeCommands(page io.Writer) {
	const addr = "localhost:9092"
	fmt.Fprint(page, `
## Commands

The tool ran with these arguments, except for the address. All runs shared one warm JVM; throughput is from the summary of the whole run,
and latency from the "steady state" line. The script starts a new JVM, so multiply both counts by 30 when you use it, and read the "steady state" line.
Such a run can write tens of gigabytes.

`+"```sh\n")
	fmt.Fprintf(page, "printf %%0%dd 0 > %s\n", recordBytes, payloadFile)
	fmt.Fprintf(page, "kafka-topics.sh --bootstrap-server %s --create --topic %s --partitions %d\n",
		addr, topic, headlinePartitions)
	write := func(comment string, comparisons ...comparison) {
		fmt.Fprintln(page, "#", comment)
		for _, c := range comparisons {
			fmt.Fprintln(page, "kafka-producer-perf-test.sh", c.run.arguments(addr))
		}
	}
	for _, p := range h.profiles {
		write(p.name+": peak throughput, then latency", p.peak, p.throttled)
	}
	write("latency against load", h.curve...)
	fmt.Fprintln(page, "```")
}

// chart plots one percentile of the curve, with a tick at each measured load.
func (h *headline) chart(percentile string, metric perfMetric) plot.Chart {
	chart := plot.Chart{
		Title: fmt.Sprintf("Produce latency, %s: one node, 1 KB records, producer %s", percentile, h.profiles[0].name),
		X:     "requested load, thousands of records per second",
		Y:     "ms",
		LogY:  true,
	}
	ottla := plot.Line{Name: "Ottla, with fsync"}
	kafka := plot.Line{Name: "Apache Kafka, without fsync"}
	for _, c := range h.curve {
		thousands := float64(c.run.throttle) / 1000
		chart.Ticks = append(chart.Ticks, plot.Tick{At: thousands, Name: short(thousands)})
		ottla.X = append(ottla.X, thousands)
		ottla.Y = append(ottla.Y, c.median(rig.Ottla, metric))
		kafka.X = append(kafka.X, thousands)
		kafka.Y = append(kafka.Y, c.median(rig.Kafka, metric))
	}
	chart.Lines = []plot.Line{ottla, kafka}
	return chart
}
