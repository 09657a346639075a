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
	"ottla.dev/ottla/internal/load"
	"ottla.dev/ottla/internal/plot"
)

// line is one of the table: a figure of a load, and what is wanted of it.
type line struct {
	load string
	want
}

// table has what was measured by line and side, a figure for each turn.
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

// take adds what is wanted of a scenario's results.
func (t *table) take(s scenario, sides []*side) {
	for _, w := range s.want {
		for _, side := range sides {
			for _, r := range side.results {
				t.add(line{s.title, w}, side.name, figure(w.figure, r))
			}
		}
	}
}

var names = map[string]string{rig.Ottla: "Ottla", rig.Kafka: "Apache Kafka", rig.OneCore: "Ottla on one core", rig.Before: "the program before", floor: "the floor"}

// manyTurns is from how many on their least and their most tell only of the machine's moods.
const manyTurns = 30

// ratio is the least, the median and the most of what is judged: of each turn a side's
// figure by that of the line's other. Of many turns the range is that in which the true median
// lies with 95 % confidence, by the sign test.
func (t *table) ratio(l line, side string) plot.Range {
	var all []float64
	for i, own := range t.all[l][side] {
		if l.than != "" {
			own /= t.all[l][l.than][i]
		}
		all = append(all, own)
	}
	slices.Sort(all)
	outside := 0 // at each end
	if n := float64(len(all)); n >= manyTurns {
		outside = int((n-1.96*math.Sqrt(n))/2) - 1
	}
	return plot.Range{Name: l.load + ": " + l.figure, Low: all[outside], Mid: all[len(all)/2], High: all[len(all)-1-outside]}
}

// markdown is the table for people.
func (t *table) markdown() string {
	var b strings.Builder
	b.WriteString("| load | figure | Ottla | Apache Kafka | floor | median and range | wanted | held |\n|---|---|---|---|---|---|---|---|\n")
	for _, l := range t.lines {
		fmt.Fprintf(&b, "| %s | %s |", l.load, l.figure)
		for _, side := range []string{rig.Ottla, rig.Kafka, floor} {
			figure := "–"
			if all := slices.Sorted(slices.Values(t.all[l][side])); len(all) > 0 {
				figure = short(all[len(all)/2])
			}
			fmt.Fprintf(&b, " %s |", figure)
		}
		r, of := t.ratio(l, rig.Ottla), ""
		if l.than != "" {
			of = " of " + names[l.than]
		}
		wanted, held := "–", "–"
		switch {
		case l.least > 0:
			wanted, held = "≥ "+short(l.least), yes(r.Mid >= l.least)
		case l.most > 0:
			wanted, held = "≤ "+short(l.most), yes(r.Mid <= l.most)
		}
		if held == yes(false) && l.than == rig.Kafka && len(t.all[l][floor]) > 0 { // could anybody?
			held += "; the floor has " + spread(t.ratio(l, floor))
		}
		fmt.Fprintf(&b, " %s%s | %s | %s |\n", spread(r), of, wanted, held)
	}
	return b.String()
}

func spread(r plot.Range) string {
	return fmt.Sprintf("%s (%s to %s)", short(r.Mid), short(r.Low), short(r.High))
}

// short has three digits that count.
func short(f float64) string {
	switch {
	case f >= 100:
		return fmt.Sprintf("%.0f", f)
	case f >= 10:
		return fmt.Sprintf("%.1f", f)
	}
	return fmt.Sprintf("%.3g", f)
}

func yes(held bool) string {
	if held {
		return "yes"
	}
	return "**no**"
}

// plot writes the plots of a scenario, and the page with them.
func (b *bench) plot(s scenario, sides []*side) error {
	if b.out == "" {
		return b.page()
	}
	var results []load.Named
	for _, side := range sides {
		whole := side.results[0]
		for _, r := range side.results[1:] {
			whole.Merge(r)
		}
		results = append(results, load.Named{Name: cmp.Or(names[side.name], side.name), Result: whole})
	}
	b.plots = append(b.plots, fmt.Sprintf("[%s](%s.svg)", s.title, s.name))
	err := b.file(s.name+".svg", plot.SVG(load.Charts(s.title, results...)...))
	return errors.Join(err, b.page())
}

// page writes the table as it is by now, and the plot of all ratios.
func (b *bench) page() error {
	fmt.Printf("\n%s", b.table.markdown())
	if b.out == "" {
		return nil
	}
	var ratios []plot.Range
	for _, l := range b.table.lines {
		if l.than == rig.Kafka {
			ratios = append(ratios, b.table.ratio(l, rig.Ottla))
		}
	}
	page := fmt.Sprintf("%s; Apache Kafka with -Xmx%s\n\n%s\n"+
		"Synced: Ottla and the floor have each record on disk before its ack, Apache Kafka has it in the page cache. Of two bounds one is wanted.\n\n"+
		"![ratios](ratios.svg)\n",
		b.origin(), b.rig.Heap, b.table.markdown())
	if b.turns >= manyTurns {
		page += "\nThe range of a ratio is that in which its median lies with 95 % confidence.\n"
	}
	if len(b.plots) > 0 {
		page += "\nLatency by percentile, and throughput over time: " + strings.Join(b.plots, "; ") + ".\n"
	}
	return errors.Join(b.file("README.md", []byte(page)), b.file("ratios.svg", plot.Ranges("Ottla's figure by Apache Kafka's", ratios...)))
}

// origin says when, where and by which command a page was made.
func (b *bench) origin() string {
	return fmt.Sprintf("%s, %d cores, %s/%s, %s, congestion control %s; `go run ./bench/compare %s`",
		time.Now().Format(time.DateOnly), runtime.NumCPU(), runtime.GOOS, runtime.GOARCH, runtime.Version(),
		cmp.Or(congestion(), "unknown"), strings.Join(os.Args[1:], " "))
}

func (b *bench) file(name string, text []byte) error {
	return errors.Join(os.MkdirAll(b.out, 0o755), os.WriteFile(filepath.Join(b.out, name), text, 0o644))
}
