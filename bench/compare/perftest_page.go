package main

import (
	"fmt"
	"strings"
)

const perfTestIntroduction = `# Kafka's producer benchmark

` + "`kafka-producer-perf-test`" + ` writes %.1f GB in records of 1 KB to 100 partitions of one node, as fast as it can. The tool, the topic and
the brokers have their defaults, so Ottla syncs before every acknowledgement and Apache Kafka does not. The latencies include the wait in
the producer's buffer. Figures are the median and range of alternating runs, and ratios are computed within each pair of runs. See the
[method](../README.md#benchcompare--what-perftest-kafkas-own-tool).

`

var perfTestFigures = []struct {
	name string
	of   func(perfTestRun) float64
}{
	{"Rate, MB/s", func(r perfTestRun) float64 { return r.megabytesPerSecond }},
	{"Produce p50, ms", func(r perfTestRun) float64 { return r.p50 }},
	{"Produce p99, ms", func(r perfTestRun) float64 { return r.p99 }},
	{"Disk bytes per byte", func(r perfTestRun) float64 { return r.diskBytesPerByte }},
	{"Cores used by the broker", func(r perfTestRun) float64 { return r.brokerCores }},
	{"Cores used by the tool", func(r perfTestRun) float64 { return r.toolCores }},
}

// perfTestPage returns a table with a figure for each side, and its ratio to the figure of the first side.
func perfTestPage(origin string, records int, sides []string, results map[string][]perfTestRun) string {
	var page strings.Builder
	fmt.Fprintf(&page, perfTestIntroduction, float64(records)*recordBytes/1e9)
	reference := sides[0]
	header := []string{"Result"}
	for _, side := range sides {
		header = append(header, fmt.Sprintf("%s (runs: %d)", column{side: side}.title(), len(results[side])))
	}
	for _, side := range sides[1:] {
		header = append(header, column{side: side}.title()+" / "+column{side: reference}.title())
	}
	fmt.Fprintf(&page, "| %s |\n|%s\n", strings.Join(header, " | "), strings.Repeat("---|", len(header)))

	for _, figure := range perfTestFigures {
		var cells, ratioCells []string
		for _, side := range sides {
			var values, ratios []float64
			for i, run := range results[side] {
				values = append(values, figure.of(run))
				if base := figure.of(results[reference][i]); base > 0 { // the tool rounds latencies to milliseconds
					ratios = append(ratios, figure.of(run)/base)
				}
			}
			cells = append(cells, summary(values))
			ratioCells = append(ratioCells, summary(ratios))
		}
		fmt.Fprintf(&page, "| %s | %s |\n", figure.name, strings.Join(append(cells, ratioCells[1:]...), " | "))
	}
	fmt.Fprintf(&page, "\n%s\n", origin)
	return page.String()
}
