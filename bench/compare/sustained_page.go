package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/text/plot"
)

// This file makes the page and the picture of the sustained benchmark from its results alone.

const sustainedIntroduction = `# Sustained load

One producer writes 1 KB records to 100 partitions while a consumer group reads them. Each broker has its default durability: Ottla syncs
every record on every replica before it acknowledges it, and Apache Kafka does not sync. The clients are Apache Kafka's Java producer and
consumer. [A small class](../compare/Sustained.java) drives them, because none of Kafka's tools measures end-to-end latency under load.
All brokers and clients share one machine and one disk; the group that catches up gets only idle CPU time.
The steady rate is a third of Kafka's highest, unless the command has ` + "`-rate`" + `.
Figures are the median and range of alternating runs, and ratios are computed within each pair of runs. See the
[method](../README.md#benchcompare--what-sustained-producers-and-consumers-for-minutes).

![Throughput over time, and end-to-end latency by percentile](sustained.svg)
`

// report prints the page, and saves it with its picture if -out is set.
func (s *sustained) report() error {
	page := sustainedPage(s.done)
	fmt.Printf("\n%s", page)
	if s.out == "" {
		return nil
	}
	return errors.Join(
		s.file("sustained.md", []byte(page)),
		s.file("sustained.svg", plot.SVG(sustainedCharts(s.done)...)),
	)
}

// column holds the runs of one side in one set-up.
type column struct {
	side string
	runs []runResult
}

func (c column) title() string {
	kind, properties := parseSide(c.side)
	return strings.Join(append([]string{names[kind]}, properties...), ", ")
}

// columnsOf returns the sides that have run in a set-up. The last is the reference for ratios: Apache Kafka
// if it has run, or else the side that ran first.
func columnsOf(all []runResult, setup string) (columns []column) {
	for _, r := range all {
		known := slices.ContainsFunc(columns, func(c column) bool { return c.side == r.Side })
		if r.Setup == setup && !known {
			columns = append(columns, column{side: r.Side, runs: resultsOf(all, setup, r.Side)})
		}
	}
	if len(columns) == 0 {
		return nil
	}
	i := max(0, slices.IndexFunc(columns, func(c column) bool { return c.side == rig.Kafka }))
	reference := columns[i]
	return append(slices.Delete(columns, i, i+1), reference)
}

func sustainedPage(all []runResult) string {
	var page strings.Builder
	page.WriteString(sustainedIntroduction)
	for _, setup := range setups {
		columns := columnsOf(all, setup.name)
		if columns == nil {
			continue
		}
		fmt.Fprintf(&page, "\n## %s\n\n", setup.title)
		writeMetrics(&page, "Result", mainMetrics, columns)
		fmt.Fprintln(&page)
		writeMetrics(&page, "Condition", conditionMetrics, columns)
		for _, c := range columns {
			for i, r := range c.runs {
				if warnings := r.warnings(); len(warnings) > 0 {
					fmt.Fprintf(&page, "\n**Run %d of %s:** %s.\n", i+1, c.title(), strings.Join(warnings, "; "))
				}
			}
		}
	}

	page.WriteString("\n## Commands\n\n")
	var origins []string
	for _, r := range all {
		if !slices.Contains(origins, r.Origin) {
			origins = append(origins, r.Origin)
			fmt.Fprintln(&page, "-", r.Origin)
		}
	}
	return page.String()
}

// writeMetrics writes a table with a figure for each side, and its ratio to that of the last side.
func writeMetrics(page io.Writer, heading string, metrics []metric, columns []column) {
	compared := columns[:len(columns)-1]
	reference := columns[len(columns)-1]
	header := []string{heading}
	for _, c := range columns {
		header = append(header, fmt.Sprintf("%s (runs: %d)", c.title(), len(c.runs)))
	}
	for _, c := range compared {
		header = append(header, c.title()+" / "+reference.title())
	}
	fmt.Fprintf(page, "| %s |\n|%s\n", strings.Join(header, " | "), strings.Repeat("---|", len(header)))

	for _, m := range metrics {
		var cells []string
		for _, c := range columns {
			cells = append(cells, summary(m.values(c.runs)))
		}
		if !slices.ContainsFunc(cells, func(cell string) bool { return cell != noFigure }) {
			continue
		}
		for _, c := range compared {
			cells = append(cells, summary(m.ratios(c.runs, reference.runs)))
		}
		fmt.Fprintf(page, "| %s | %s |\n", m.name, strings.Join(cells, " | "))
	}
}

// ratios returns the ratio within each pair of runs that has one.
func (m metric) ratios(runs, references []runResult) (ratios []float64) {
	for i := range min(len(runs), len(references)) {
		ratio := m.of(runs[i]) / m.of(references[i])
		if !math.IsNaN(ratio) && !math.IsInf(ratio, 0) {
			ratios = append(ratios, ratio)
		}
	}
	return ratios
}

const noFigure = "–"

// summary formats the median and range of a figure.
func summary(values []float64) string {
	switch len(values) {
	case 0:
		return noFigure
	case 1:
		return short(values[0])
	}
	return spread(medianAndRange(values))
}

func medianAndRange(values []float64) plot.Range {
	sorted := slices.Sorted(slices.Values(values))
	last := len(sorted) - 1
	return plot.Range{Low: sorted[0], Mid: (sorted[last/2] + sorted[(last+1)/2]) / 2, High: sorted[last]}
}

// sustainedCharts returns two charts for each set-up: the rate over time, and the latency by percentile.
func sustainedCharts(all []runResult) (charts []plot.Chart) {
	for _, setup := range setups {
		rate := plot.Chart{Title: setup.title + ": highest rate", X: "seconds, including the ramp", Y: "MB/s"}
		latency := plot.Chart{
			Title: setup.title + ": latency at the steady rate",
			X:     "percentile",
			Y:     "end to end, ms",
			LogY:  true,
			Ticks: []plot.Tick{{At: 0, Name: "50"}, {At: 1, Name: "99"}, {At: 2, Name: "99.9"}},
		}
		for _, c := range columnsOf(all, setup.name) {
			if line := c.rateLine(); len(line.X) > 0 {
				rate.Lines = append(rate.Lines, line)
			}
			if line := c.latencyLine(); len(line.X) > 0 {
				latency.Lines = append(latency.Lines, line)
			}
		}
		charts = append(charts, rate, latency)
	}
	return slices.DeleteFunc(charts, func(c plot.Chart) bool { return len(c.Lines) == 0 })
}

// rateLine returns the median rate of the runs at each time.
func (c column) rateLine() plot.Line {
	var rates [][]float64 // by point, then run
	for _, r := range c.runs {
		for i, p := range slices.Concat(r.Ramp.Series, cmp.Or(r.Peak, &phase{}).Series) {
			if i == len(rates) {
				rates = append(rates, nil)
			}
			rates[i] = append(rates[i], p.MegabytesPerSecond)
		}
	}
	line := plot.Line{Name: c.title()}
	for i, values := range rates {
		line.X = append(line.X, float64(i+1)*seriesInterval.Seconds())
		line.Y = append(line.Y, medianAndRange(values).Mid)
	}
	return line
}

// latencyLine returns the median of the runs for each percentile.
func (c column) latencyLine() plot.Line {
	line := plot.Line{Name: c.title()}
	for i, m := range []metric{endToEndP50, endToEndP99, endToEndP999} {
		if values := m.values(c.runs); len(values) > 0 {
			line.X = append(line.X, float64(i))
			line.Y = append(line.Y, medianAndRange(values).Mid)
		}
	}
	return line
}
