package main

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/text/plot"
)

// durableSides lists the sides of the durable rows, in the order of the table's columns.
var durableSides = []string{rig.Ottla, rig.Kafka, kafkaSynced, perFile, shared, rig.Before}

const durableHeader = "| workload | nodes | metric | Ottla | Apache Kafka | Apache Kafka, " +
	"flush.messages=1 | minimal, sync per file | minimal, journal | earlier binary | " +
	"Ottla/Kafka | Ottla/Kafka with flush.messages=1 | Ottla/better minimal | Ottla/earlier |\n" +
	"|---|---|---|---|---|---|---|---|---|---|---|---|---|\n"

// reportDurable adds a row's results to the table, and prints and saves the table.
func (b *bench) reportDurable(s scenario, sides []*durableSide, nodes int) error {
	for _, w := range s.want {
		runs := map[string][]float64{}
		for _, d := range sides {
			for _, r := range d.results {
				runs[d.name] = append(runs[d.name], figure(w.figure, r))
			}
		}
		fmt.Fprintf(&b.durable, "| %s | %d | %s | %s |\n",
			s.title, nodes, w.figure, strings.Join(durableCells(w, runs), " | "))
	}
	fmt.Printf("\n%s%s", durableHeader, &b.durable)
	if b.out == "" {
		return nil
	}
	return b.file("durable.md", fmt.Appendf(nil, "# Small and large batches, with the defaults\n\n"+
		"%s; Apache Kafka with -Xmx%s\n\n%s%s\n"+
		"The data is on a disk, and the replication factor is the number of nodes. "+
		"Ottla and the minimal server sync each record before they acknowledge it; "+
		"Apache Kafka does so only with flush.messages=1. Figures are medians, "+
		"and ratios are the median and range of the ratios within each run.\n",
		b.origin(), b.rig.Heap, durableHeader, &b.durable))
}

// durableCells returns the cells after a row's metric. runs has each side's results.
func durableCells(w want, runs map[string][]float64) (cells []string) {
	mid := func(all []float64) float64 { return slices.Sorted(slices.Values(all))[len(all)/2] }
	for _, side := range durableSides {
		cells = append(cells, "–")
		if runs[side] != nil {
			cells[len(cells)-1] = short(mid(runs[side]))
		}
	}
	best := perFile
	if runs[best] == nil || runs[shared] != nil && mid(runs[shared]) > mid(runs[perFile]) == (w.figure == throughput) {
		best = shared
	}
	ratio := func(of, to string) (r plot.Range, ok bool) {
		if runs[of] == nil || runs[to] == nil {
			return r, false
		}
		all := slices.Clone(runs[of])
		for i := range all {
			all[i] /= runs[to][i]
		}
		return plot.Range{Low: slices.Min(all), Mid: mid(all), High: slices.Max(all)}, true
	}
	for _, side := range []string{rig.Kafka, kafkaSynced, best, rig.Before} {
		cells = append(cells, "–")
		if r, ok := ratio(rig.Ottla, side); ok {
			cells[len(cells)-1] = spread(r)
		}
	}
	return cells
}
