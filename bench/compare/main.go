// Command compare puts the same loads on Ottla and on Apache Kafka and writes what both
// made of them: a table in Markdown and plots.
//
// The one idea: a figure of a machine that is shared, throttled or virtual says little,
// but the ratio of two that were taken behind each other says much. So the sides take
// turns, run by run, each ratio is that of one turn, and the table has the median with
// its range. In the same turns runs the floor (floor.go), a server that does nothing but
// what no broker can leave out: it tells what this machine allows.
//
//	ottla ─┐        ┌ turn 1 ┬ turn 2 ┬ …
//	kafka ─┼ warm ─▶│ o k f  │ o k f  │     median and range of o/k, of o/f
//	floor ─┘        └────────┴────────┴ …
//
// The loads are those of internal/load, as `ottla bench` makes them, and Apache Kafka's
// own tools (tools.go). It runs from the project's root:
//
//	go run ./bench/compare -what targets -out bench/results
//	go run ./bench/compare -what survey,tools -out bench/results/survey
//	go run ./bench/compare -what targets,survey -profile -out bench/results
//
// Apache Kafka's jars come from the cache that the tests of compat fill. Nobody calls
// this package; one goroutine has all of its state.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/load"
)

// bench is the settings of one run of the program, and what has come of it.
type bench struct {
	rig   *rig.Rig
	disk  string // where the data goes that is synced, or whose latency is measured
	out   string // where table and plots go; "" for the table on the terminal alone
	tools string // the class path of Apache Kafka's tools

	turns      int
	warm, time time.Duration // of Apache Kafka before the turns, and of each run in them
	// again is how long a load runs on a side before it is measured in a turn. While the others
	// had theirs, the host of a virtual machine has taken free memory back, and gives it anew.
	again time.Duration

	profiling bool // Ottla runs alone, and tells where its time goes
	profiles  profiles

	table table
	plots []string // links to those of the scenarios, in Markdown
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == floor {
		fmt.Fprintf(os.Stderr, "floor: %v\n", serveFloor(os.Args[2:]))
		os.Exit(1)
	}
	if len(os.Args) > 2 && (os.Args[1] == "serve" || os.Args[1] == "tls") {
		os.Exit(profiledOttla())
	}
	b := &bench{rig: rig.New("compare")}
	flag.StringVar(&b.disk, "disk", "", "where the data of synced loads and of those that measure latency goes; empty: a temporary folder")
	flag.StringVar(&b.out, "out", "", "a folder for the table and the plots; empty: only the table, on the terminal")
	flag.IntVar(&b.turns, "turns", 5, "how often each side has its turn with a load")
	flag.DurationVar(&b.warm, "warm", 15*time.Second, "how long a load runs on Apache Kafka before the turns, for its compiler")
	flag.DurationVar(&b.again, "again", 2*time.Second, "how long it runs in each turn before it is measured")
	flag.StringVar(&b.rig.Before, "before", "", "another program of Ottla's to compare with, in the place of all others")
	flag.BoolVar(&b.profiling, "profile", false, "compare nothing: tell where Ottla's time goes under each load")
	flag.DurationVar(&b.time, "time", 10*time.Second, "how long it is measured in each turn")
	flag.StringVar(&b.tools, "tools", filepath.Join(filepath.Dir(filepath.Dir(b.rig.Jars)), "kafka-tools-4.3.1", "*"), "the class path of Apache Kafka's tools")
	var all []rig.Measurement
	add := func(set string, scenarios []scenario) {
		for _, s := range scenarios {
			all = append(all, rig.Measurement{Name: s.name, Set: set, Run: func(ctx context.Context) error { return b.measure(ctx, s) }})
		}
	}
	add("targets", targets)
	add("survey", survey)
	all = append(all, rig.Measurement{Name: "tools", Run: b.measureTools})
	b.rig.Main(all...)
}

// measure takes a scenario from the start of its sides to the table.
func (b *bench) measure(ctx context.Context, s scenario) error {
	if b.profiling {
		return b.profile(ctx, s)
	}
	if b.rig.Before != "" {
		s = s.against(rig.Before)
	}
	return b.with(ctx, s, s.sides(), func(sides []*side) error {
		for turn := range b.turns + 1 {
			for _, side := range sides {
				warm, counted := b.again, b.time
				if turn == 0 {
					warm, counted = 0, time.Second
					if side.name == rig.Kafka {
						counted = max(counted, b.warm)
					}
				}
				if s.kind == load.Latency && side.name == floor { // which cannot say where a partition ends
					side.cluster.Leaders = map[int32]string{int32(turn): side.server.Addr}
				}
				r, err := side.run(ctx, s, topic, warm, counted)
				if err != nil {
					return fmt.Errorf("%s: %w", side.name, err)
				}
				if turn > 0 {
					side.results = append(side.results, r)
				}
			}
		}
		b.table.take(s, sides)
		return b.plot(s, sides)
	})
}
