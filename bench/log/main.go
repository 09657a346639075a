// Command log compares Ottla and Apache Kafka on background log work: recovery after an unclean
// shutdown, compaction, and the startup and idle cost of many partitions.
//
// Both brokers get the same data. Ottla fills a log directory once, and each run starts one broker
// on a copy of it. The exception is the partitions benchmark, in which each broker creates its own
// partitions, and that is measured too. The brokers alternate, so that a slowdown of the machine
// affects both. Elapsed time and CPU time are reported separately; CPU time is more stable on a
// busy machine.
//
//	fill (Ottla) ─▶ log directory ─┬─ copy ─▶ ottla ─▶ measure ─▶ kill
//	                           └─ copy ─▶ kafka ─▶ measure ─▶ kill      × pairs
//
// Run the command from the repository root:
//
//	go run ./bench/log -what recovery,compaction,partitions
//
// It uses the Kafka jars that the tests in compat download.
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

// bench holds the program's settings.
type bench struct {
	rig        *rig.Rig
	megabytes  int64 // log size for the recovery and compaction measurements
	partitions int   // partition count for the partitions measurement
	pairs      int   // runs per broker
	alone      bool  // measure only Ottla
	out        *tabwriter.Writer
}

func main() {
	b := &bench{rig: rig.New("log"), out: tabwriter.NewWriter(os.Stdout, 0, 4, 2, ' ', 0)}
	flag.Int64Var(&b.megabytes, "mb", 1024, "log size in megabytes for the recovery and compaction measurements")
	flag.IntVar(&b.partitions, "partitions", 10000, "number of partitions for the partitions measurement")
	flag.IntVar(&b.pairs, "pairs", 3, "number of runs per broker")
	flag.BoolVar(&b.alone, "alone", false, "measure only Ottla, for sizes at which Apache Kafka would take hours")
	b.rig.Main(
		rig.Measurement{Name: "recovery", Run: b.recovery},
		rig.Measurement{Name: "compaction", Run: b.compaction},
		rig.Measurement{Name: "partitions", Run: b.many},
	)
}

// sides returns the brokers to measure.
func (b *bench) sides() []string {
	if b.alone {
		return []string{rig.Ottla}
	}
	return []string{rig.Ottla, rig.Kafka}
}

// A result is the elapsed and CPU time of one run.
type result struct {
	wall, cpu time.Duration
}

// series holds the results of one broker's runs.
type series []result

// median returns the median elapsed time and the median CPU time.
func (s series) median() result {
	var wall, cpu []time.Duration
	for _, r := range s {
		wall = append(wall, r.wall)
		cpu = append(cpu, r.cpu)
	}
	slices.Sort(wall)
	slices.Sort(cpu)
	return result{wall[len(wall)/2], cpu[len(cpu)/2]}
}

// row prints the medians of both brokers and the ratio of Ottla to Kafka. If bytes is not 0, it
// also prints the throughput.
func (b *bench) row(what string, bytes int64, ottla, kafka series) {
	defer b.out.Flush()
	rate := func(d time.Duration) string {
		if bytes == 0 {
			return "-"
		}
		return fmt.Sprintf("%.0f MB/s", float64(bytes)/1e6/d.Seconds())
	}
	o := ottla.median()
	fmt.Fprintf(b.out, "%s\tottla\t%.3f s\t%.3f s\t%s\t%s\n",
		what, o.wall.Seconds(), o.cpu.Seconds(), rate(o.wall), spread(ottla))
	if len(kafka) == 0 {
		return
	}
	k := kafka.median()
	fmt.Fprintf(b.out, "%s\tkafka\t%.3f s\t%.3f s\t%s\t%s\n",
		what, k.wall.Seconds(), k.cpu.Seconds(), rate(k.wall), spread(kafka))
	fmt.Fprintf(b.out, "%s\tratio\t%.2f\t%.2f\t\t\n",
		what, o.wall.Seconds()/k.wall.Seconds(), o.cpu.Seconds()/k.cpu.Seconds())
}

// spread formats the range of the elapsed times.
func spread(s series) string {
	low := s[0].wall
	high := s[0].wall
	for _, r := range s {
		low = min(low, r.wall)
		high = max(high, r.wall)
	}
	return fmt.Sprintf("%.3f to %.3f s", low.Seconds(), high.Seconds())
}

func (b *bench) head(text string) {
	fmt.Fprintf(b.out, "\n%s\nwhat\tbroker\twall\tCPU\trate\tof %d runs\n", text, b.pairs)
}
