// Command coord compares the group coordinators of Ottla and Apache Kafka. It measures offset
// commits, heartbeats of both group protocols, memory per group and member, and the time to load a
// large __consumer_offsets partition.
//
// The main metric is broker CPU time, because elapsed time is unreliable on a shared machine. The
// clients are raw connections with pre-encoded requests, and their CPU time is reported separately.
// Both brokers start on copies of one log directory that Ottla has prepared, and run without fsync.
// Ottla is also measured with its default of an fsync before each response.
//
//	log directory ─┬─ copy ─▶ ottla         ─┐
//	           ├─ copy ─▶ kafka          ├─ create groups ─▶ rounds of requests ─▶ CPU, memory
//	           └─ copy ─▶ ottla, synced ─┘
//
// Run the command from the repository root:
//
//	go run ./bench/coord -what commits,classic,consumer,load
package main

import (
	"flag"
	"os"
	"strings"
	"text/tabwriter"

	"ottla.dev/ottla/bench/rig"
)

// bench holds the program's settings.
type bench struct {
	rig     *rig.Rig
	groups  int // number of groups, each with at most one member
	rounds  int // measured rounds; each group sends one request per round
	commits int // number of commits for the load measurement
	conns   int // number of connections
	window  int // in-flight requests per connection
	pairs   int // repetitions of the load measurement
	sides   []string
	out     *tabwriter.Writer
}

// The broker configurations that are compared.
const (
	ottla  = "ottla"
	kafka  = "kafka"
	synced = "ottla-synced" // fsync before each response, which is Ottla's default
)

func main() {
	b := &bench{
		rig:   rig.New("coord"),
		sides: []string{ottla, kafka, synced},
		out:   tabwriter.NewWriter(os.Stdout, 0, 4, 2, ' ', 0),
	}
	flag.Func("sides", "comma-separated brokers to measure, from "+strings.Join(b.sides, ","), func(s string) error {
		b.sides = strings.Split(s, ",")
		return nil
	})
	flag.IntVar(&b.groups, "groups", 100_000, "number of groups, with one member each")
	flag.IntVar(&b.rounds, "rounds", 5, "number of measured requests per group")
	flag.IntVar(&b.commits, "commits", 1_000_000, "number of commits in the partition for the load measurement")
	flag.IntVar(&b.conns, "conns", 64, "connections")
	flag.IntVar(&b.window, "window", 16, "in-flight requests per connection")
	flag.IntVar(&b.pairs, "pairs", 3, "repetitions of the load measurement")
	b.rig.Main(rig.Measurement{Name: "commits", Run: b.commit}, rig.Measurement{Name: "classic", Run: b.classic},
		rig.Measurement{Name: "consumer", Run: b.consumer}, rig.Measurement{Name: "load", Run: b.load})
}
