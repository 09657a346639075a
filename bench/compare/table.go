package main

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/text/plot"
)

// line identifies a table row: a workload and a metric.
type line struct {
	load string
	want
}

// table holds the measurements by row and system under test, with one value per run.
type table struct {
	lines []line
	all   map[line]map[string][]float64
}

func (t *table) add(l line, side string, figure float64) {
	if t.all == nil {
		t.all = map[line]map[string][]float64{}
	}
	if t.all[l] == nil {
		t.lines = append(t.lines, l)
		t.all[l] = map[string][]float64{}
	}
	t.all[l][side] = append(t.all[l][side], figure)
}

// addResults adds a scenario's metrics from the results of each side.
func (t *table) addResults(s scenario, sides []*side) {
	for _, w := range s.want {
		for _, side := range sides {
			for _, r := range side.results {
				t.add(line{s.title, w}, side.name, figure(w.figure, r))
			}
		}
	}
}

var names = map[string]string{
	rig.Ottla:     "Ottla",
	rig.Kafka:     "Apache Kafka",
	kafkaSynced:   "Apache Kafka with fsync",
	ottlaUnsynced: "Ottla without fsync",
	rig.OneCore:   "Ottla on one core",
	rig.Before:    "the earlier binary",
	baseline:      "the baseline",
}

// manyRuns is the number of runs from which a confidence interval replaces the minimum and maximum,
// which would only show noise.
const manyRuns = 30

// ratio returns the median and range of the per-run ratios of Ottla's results to those of the
// row's reference system. With manyRuns or more, the range is the 95 % confidence interval of the
// median, from the sign test.
func (t *table) ratio(l line) plot.Range {
	var all []float64
	for i, own := range t.all[l][rig.Ottla] {
		all = append(all, own/t.all[l][l.than][i])
	}
	slices.Sort(all)
	outside := 0 // values excluded at each end
	if n := float64(len(all)); n >= manyRuns {
		outside = int((n-1.96*math.Sqrt(n))/2) - 1
	}
	return plot.Range{
		Name: l.load + ": " + l.figure,
		Low:  all[outside],
		Mid:  all[len(all)/2],
		High: all[len(all)-1-outside],
	}
}

// markdown formats the table as Markdown.
func (t *table) markdown() string {
	var b strings.Builder
	b.WriteString("| workload | metric | Ottla | Apache Kafka | baseline | ratio |\n|---|---|---|---|---|---|\n")
	for _, l := range t.lines {
		fmt.Fprintf(&b, "| %s | %s |", l.load, l.figure)
		for _, side := range []string{rig.Ottla, rig.Kafka, baseline} {
			figure := "–"
			if all := slices.Sorted(slices.Values(t.all[l][side])); len(all) > 0 {
				figure = short(all[len(all)/2])
			}
			fmt.Fprintf(&b, " %s |", figure)
		}
		fmt.Fprintf(&b, " %s of %s |\n", spread(t.ratio(l)), names[l.than])
	}
	return b.String()
}

func spread(r plot.Range) string {
	return fmt.Sprintf("%s (%s to %s)", short(r.Mid), short(r.Low), short(r.High))
}

// short formats f with three significant digits, or as an integer if it is larger.
func short(f float64) string {
	switch {
	case f >= 100:
		return fmt.Sprintf("%.0f", f)
	case f >= 10:
		return fmt.Sprintf("%.1f", f)
	}
	return fmt.Sprintf("%.3g", f)
}

// page writes the table of the results so far, and the plot of all ratios.
func (b *bench) page() error {
	fmt.Printf("\n%s", b.table.markdown())
	if b.out == "" {
		return nil
	}
	var ratios []plot.Range
	for _, l := range b.table.lines {
		if l.than == rig.Kafka {
			ratios = append(ratios, b.table.ratio(l))
		}
	}
	page := fmt.Sprintf("# Without fsync\n\n%s; Apache Kafka with -Xmx%s\n\n%s\n"+
		"Figures are medians, and ratios are the median and range of the ratios within each run. "+
		"Unless its name has \"synced\", a workload runs without fsync, which is not Ottla's default.\n\n"+
		"![ratios](ratios.svg)\n",
		b.origin(), b.rig.Heap, b.table.markdown())
	if b.runs >= manyRuns {
		page += "\nEach range is the 95 % confidence interval of the median.\n"
	}
	return errors.Join(
		b.file("unsynced.md", []byte(page)),
		b.file("ratios.svg", plot.Ranges("Ratio of Ottla to Apache Kafka", ratios...)),
	)
}

// origin returns the date, machine and command line for the top of a results page.
func (b *bench) origin() string {
	return fmt.Sprintf("%s, %d cores, %s/%s, %s, congestion control %s; `go run ./bench/compare %s`",
		time.Now().Format(time.DateOnly), runtime.NumCPU(), runtime.GOOS, runtime.GOARCH, runtime.Version(),
		cmp.Or(congestion(), "unknown"), strings.Join(os.Args[1:], " "))
}

func (b *bench) file(name string, text []byte) error {
	return errors.Join(os.MkdirAll(b.out, 0o755), os.WriteFile(filepath.Join(b.out, name), text, 0o644))
}
