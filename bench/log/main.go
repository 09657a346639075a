// Command log measures what brokers do with logs while no client waits: recovery
// after an unclean stop, compaction, and the start and idle cost of many
// partitions. It puts Ottla beside Apache Kafka.
//
// The one idea: both get the same bytes. A data folder is filled once, by Ottla,
// and each run starts one of the two brokers on a copy of it, since either opens
// the other's folder; only the many partitions each makes itself, which is measured
// too. The two take turns, so that a machine that slows down slows both, and ratios
// are of runs that follow each other. Wall clock and the process's CPU time are told
// apart: on a busy machine the second is the steadier.
//
//	fill (Ottla) ─▶ folder ─┬─ copy ─▶ ottla ─▶ measure ─▶ kill
//	                        └─ copy ─▶ kafka ─▶ measure ─▶ kill      × pairs
//
// It runs from the project's root:
//
//	go run ./bench/log -what recovery,compaction,partitions
//
// Apache Kafka's jars come from the cache that the tests of compat fill.
// Everything is done by one goroutine; nobody calls this package.
package main

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"text/tabwriter"
	"time"

	"ottla.dev/ottla/bench/rig"
)

// bench is the settings of one run of the program.
type bench struct {
	rig        *rig.Rig
	megabytes  int64 // in the logs of recovery and compaction
	partitions int   // of the last measurement
	pairs      int   // how often each broker is measured
	alone      bool  // Ottla is measured alone
	out        *tabwriter.Writer
}

func main() {
	b := &bench{rig: rig.New("log"), out: tabwriter.NewWriter(os.Stdout, 0, 4, 2, ' ', 0)}
	flag.Int64Var(&b.megabytes, "mb", 1024, "megabytes in the logs of recovery and compaction")
	flag.IntVar(&b.partitions, "partitions", 10000, "how many partitions there are")
	flag.IntVar(&b.pairs, "pairs", 3, "how often each broker is measured")
	flag.BoolVar(&b.alone, "alone", false, "measure Ottla alone, where Apache Kafka would take hours")
	b.rig.Main(rig.Measurement{Name: "recovery", Run: b.recovery}, rig.Measurement{Name: "compaction", Run: b.compaction}, rig.Measurement{Name: "partitions", Run: b.many})
}

// sides are the brokers that take turns.
func (b *bench) sides() []string {
	if b.alone {
		return []string{rig.Ottla}
	}
	return []string{rig.Ottla, rig.Kafka}
}

// A result is what one run cost.
type result struct {
	wall, cpu time.Duration
}

// series are the runs of one broker.
type series []result

// median is that of the wall clock times and that of the CPU times.
func (s series) median() result {
	var wall, cpu []time.Duration
	for _, r := range s {
		wall, cpu = append(wall, r.wall), append(cpu, r.cpu)
	}
	slices.Sort(wall)
	slices.Sort(cpu)
	return result{wall[len(wall)/2], cpu[len(cpu)/2]}
}

// row prints what was measured of both, and the ratio of Ottla's to Kafka's. With
// bytes it has the rate too.
func (b *bench) row(what string, bytes int64, ottla, kafka series) {
	defer b.out.Flush()
	rate := func(d time.Duration) string {
		if bytes == 0 {
			return "-"
		}
		return fmt.Sprintf("%.0f MB/s", float64(bytes)/1e6/d.Seconds())
	}
	o := ottla.median()
	fmt.Fprintf(b.out, "%s\tottla\t%.3f s\t%.3f s\t%s\t%s\n", what, o.wall.Seconds(), o.cpu.Seconds(), rate(o.wall), spread(ottla))
	if len(kafka) == 0 {
		return
	}
	k := kafka.median()
	fmt.Fprintf(b.out, "%s\tkafka\t%.3f s\t%.3f s\t%s\t%s\n", what, k.wall.Seconds(), k.cpu.Seconds(), rate(k.wall), spread(kafka))
	fmt.Fprintf(b.out, "%s\tratio\t%.2f\t%.2f\t\t\n", what, o.wall.Seconds()/k.wall.Seconds(), o.cpu.Seconds()/k.cpu.Seconds())
}

// spread is the range of the wall clock times.
func spread(s series) string {
	low, high := s[0].wall, s[0].wall
	for _, r := range s {
		low, high = min(low, r.wall), max(high, r.wall)
	}
	return fmt.Sprintf("%.3f to %.3f s", low.Seconds(), high.Seconds())
}

func (b *bench) head(text string) {
	fmt.Fprintf(b.out, "\n%s\nwhat\tbroker\twall\tCPU\trate\tof %d runs\n", text, b.pairs)
}
