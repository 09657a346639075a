package width_test

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// A cell names one measurement. DuckDB's have no format and no interface.
type cell struct {
	query       string
	size        int
	format, via string
}

type report struct {
	queries []query
	data    []dataset
	costs   map[cell]cost // a failed query has the zero cost
}

func printHeader(columns ...string) {
	fmt.Printf("\n| %s |\n|---|%s\n", strings.Join(columns, " | "), strings.Repeat("--:|", len(columns)-1))
}

// cells returns Ottla's measurements of a query.
func cells(d dataset, q query) (all []cell) {
	for _, via := range list(interfaces) {
		for _, format := range list(formats) {
			all = append(all, cell{q.name, d.size, format, via})
		}
	}
	return all
}

func (r report) printHeader(d dataset) {
	fmt.Printf("\n%d events: milliseconds of CPU time, and the ratio to DuckDB\n", d.size)
	columns := []string{"Query", "DuckDB"}
	for _, c := range cells(d, query{}) {
		columns = append(columns, c.via+" "+c.format)
	}
	printHeader(columns...)
}

func (r report) printRow(d dataset, q query) {
	peer := r.costs[cell{query: q.name, size: d.size}]
	fmt.Printf("| %s | %v |", q.name, peer)
	for _, c := range cells(d, q) {
		switch own, ran := r.costs[c]; {
		case !ran:
			fmt.Print(" |")
		case own.CPU == 0:
			fmt.Print(" failed |")
		default:
			fmt.Printf(" %v (%.1f) |", own, own.CPU.Seconds()/peer.CPU.Seconds())
		}
	}
	fmt.Println()
}

// ratios collects the quotients of pairs of measurements.
type ratios struct {
	count        int
	logs, worst  float64
	where, bound string
}

func (s *ratios) add(where string, c, base cost, factor float64) {
	if c.CPU == 0 || base.CPU == 0 || c.Cut && base.Cut {
		return
	}
	ratio := factor * c.CPU.Seconds() / base.CPU.Seconds()
	s.count++
	s.logs += math.Log(ratio)
	if ratio > s.worst {
		s.worst = ratio
		s.where = where
	}
	if c.Cut {
		s.bound = c.bound()
	}
}

func (s *ratios) print(what string) {
	if s.count > 0 {
		fmt.Printf("| %s | %d | %s%.2f | %s%.2f | %s |\n",
			what, s.count, s.bound, math.Exp(s.logs/float64(s.count)), s.bound, s.worst, s.where)
	}
}

// compare prints the ratios of Ottla's measurements to those that base selects for them. The zero cell selects none.
func (r report) compare(what string, d dataset, base func(query, cell) (cell, float64)) {
	var s ratios
	for _, q := range r.queries {
		for _, c := range cells(d, q) {
			other, factor := base(q, c)
			s.add(c.query+", "+c.via+" "+c.format, r.costs[c], r.costs[other], factor)
		}
	}
	s.print(fmt.Sprintf("%d events: %s", d.size, what))
}

func (r report) printSummary() {
	printHeader("Ratio of CPU time", "Pairs", "Geometric mean", "Worst", "Worst case")
	for i, d := range r.data {
		for _, column := range cells(d, query{}) {
			r.compare(column.via+" "+column.format+" to DuckDB", d, func(_ query, c cell) (cell, float64) {
				if c.via != column.via || c.format != column.format {
					return cell{}, 0
				}
				return cell{query: c.query, size: c.size}, 1
			})
		}
		for _, format := range []string{"avro", "protobuf"} {
			r.compare(format+" to json", d, func(_ query, c cell) (cell, float64) {
				if c.format != format {
					return cell{}, 0
				}
				return cell{c.query, c.size, "json", c.via}, 1
			})
		}
		for _, what := range []string{"columns", "items", "depth"} {
			r.compare("a record with ten times the "+what, d, func(q query, c cell) (cell, float64) {
				at := slices.IndexFunc(r.queries, func(base query) bool { return base.name == q.notes[what] })
				if at < 0 {
					return cell{}, 0
				}
				c.query = r.queries[at].name
				return c, float64(r.queries[at].tables[0].records(d.size)) / float64(q.tables[0].records(d.size))
			})
		}
		if i > 0 {
			r.compare(fmt.Sprintf("to %d events", r.data[i-1].size), d, func(_ query, c cell) (cell, float64) {
				c.size = r.data[i-1].size
				return c, 1
			})
		}
	}
}
