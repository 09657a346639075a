// Command standby measures a standby: its lag and its cost to the source, the copy of a backlog, idle partitions, a
// switch-over and a failover.
//
// Both clusters have three nodes. Each node has a second listener, which advertises the address of a proxy that delays
// what passes through it. The other cluster connects there, and the clients of a cluster connect directly.
//
//	producer ──▶ source ◀── proxies ◀── standby ◀── consumer
//
// Run the command from the repository root:
//
//	go run ./bench/standby -what steady,backlog,idle,switch,failover
package main

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"time"

	"ottla.dev/ottla/bench/rig"
)

// bench holds the program's settings.
type bench struct {
	rig       *rig.Rig
	roundTrip time.Duration
	turns     int

	steadyTime       time.Duration
	backlogMB        int64
	idlePartitions   int
	idleSettle       time.Duration
	idleTime         time.Duration
	switchPartitions int
}

func main() {
	b := &bench{rig: rig.New("standby")}
	flag.DurationVar(&b.roundTrip, "rtt", 50*time.Millisecond, "round-trip time that is added between the clusters")
	flag.IntVar(&b.turns, "turns", 3, "runs of each measurement except idle")
	flag.DurationVar(&b.steadyTime, "time", 10*time.Second, "duration of a run of steady")
	flag.Int64Var(&b.backlogMB, "mb", 1000, "compressed size of the backlog, in MB")
	flag.IntVar(&b.idlePartitions, "idle-partitions", 10_000, "number of partitions for idle")
	flag.DurationVar(&b.idleSettle, "settle", 30*time.Second, "pause before each measurement of idle")
	flag.DurationVar(&b.idleTime, "idle-time", time.Minute, "duration of each measurement of idle")
	flag.IntVar(&b.switchPartitions, "switch-partitions", 1000, "number of partitions for switch and failover")
	b.rig.Main(
		rig.Measurement{Name: "steady", Run: b.steady},
		rig.Measurement{Name: "backlog", Run: b.backlog},
		rig.Measurement{Name: "idle", Run: b.idle},
		rig.Measurement{Name: "switch", Run: b.repeat(switchOver)},
		rig.Measurement{Name: "failover", Run: b.repeat(failover)},
	)
}

// A table has the values of some figures in each run.
type table struct {
	names  []string
	values map[string][]float64
}

func newTable() *table { return &table{values: map[string][]float64{}} }

// add also prints the value, so that an interrupt does not lose the finished runs.
func (t *table) add(name string, value float64) {
	fmt.Fprintf(os.Stderr, "%s: %.5g\n", name, value)
	if t.values[name] == nil {
		t.names = append(t.names, name)
	}
	t.values[name] = append(t.values[name], value)
}

// print writes the rows of a Markdown table, each with a median and a range.
func (t *table) print() {
	for _, name := range t.names {
		all := slices.Sorted(slices.Values(t.values[name]))
		text := fmt.Sprintf("%.5g", all[len(all)/2])
		if len(all) > 1 {
			text += fmt.Sprintf(" (%.5g to %.5g)", all[0], all[len(all)-1])
		}
		fmt.Printf("| %s | %s |\n", name, text)
	}
}

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

func secondsPerGB(cpu time.Duration, bytes int64) float64 {
	return cpu.Seconds() / float64(bytes) * 1e9
}
