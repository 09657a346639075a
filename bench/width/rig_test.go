// Package width_test measures the CPU time of many kinds of query on many shapes of record, in JSON, Avro and Protobuf,
// beside DuckDB, and that of writing and reading the records, beside Confluent's Python client. It is a Go benchmark
// because it gets its peers from internal/test/testbed. bench/README.md has the commands and the method.
package width_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"ottla.dev/ottla/internal/client/load"
	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
)

var (
	program = flag.String("ottla", "", "the path of the Ottla binary (default: build it)")
	keep    = flag.String("dir", "", "a directory that keeps the generated files and the nodes' data between runs")
	sizes   = flag.String("sizes", "100000,1000000", "the numbers of events; the other tables grow with them")
	formats = flag.String("formats", "json,avro,protobuf", "the formats of the topics")
	only    = flag.String("only", "", "a regular expression for the names of the measurements (default: all)")
	turns   = flag.Int("turns", 1, "the number of runs of each measurement, of which the median counts")
	reuse   = flag.Bool("reuse", false, "take the peers' times and rows from an earlier run with the same -dir")
	limit   = flag.Duration("limit", 20*time.Second, "the time after which a run is stopped")
)

const partitions = 4

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func list(flagged *string) []string { return strings.Split(*flagged, ",") }

// lock locks a file until it is closed. With syscall.LOCK_NB, it returns nil if another process has the lock.
func lock(tb testing.TB, path string, flags int) *os.File {
	tb.Helper()
	check(tb, os.MkdirAll(filepath.Dir(path), 0o755))
	file, err := os.Create(path + ".lock")
	check(tb, err)
	err = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|flags)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		check(tb, file.Close())
		return nil
	}
	check(tb, err)
	return file
}

// once calls do unless this or another run has completed it, which the file marker records.
func once(tb testing.TB, marker string, do func()) {
	tb.Helper()
	defer lock(tb, marker, 0).Close()
	if _, err := os.Stat(marker); err != nil {
		do()
		check(tb, os.WriteFile(marker, nil, 0o644))
	}
}

// A dataset is the tables at one size.
type dataset struct {
	dir  string
	size int
}

func datasets(tb testing.TB) (all []dataset) {
	tb.Helper()
	root, err := filepath.Abs(cmp.Or(*keep, tb.TempDir()))
	check(tb, err)
	for _, text := range list(sizes) {
		size, err := strconv.Atoi(text)
		check(tb, err)
		all = append(all, dataset{filepath.Join(root, text), size})
	}
	return all
}

// A cost is the CPU time of one run.
type cost struct {
	CPU time.Duration
	Cut bool // the run was stopped at the limit, so CPU is a lower bound
}

func (c cost) String() string { return c.bound() + fmt.Sprintf("%.0f", c.CPU.Seconds()*1000) }

func (c cost) bound() string {
	if c.Cut {
		return "at least "
	}
	return ""
}

// median repeats a measurement for -turns, but not after a run that was cut.
func median(run func() cost) cost {
	var all []cost
	for range *turns {
		c := run()
		if c.Cut || c.CPU == 0 {
			return c
		}
		all = append(all, c)
	}
	slices.SortFunc(all, func(a, b cost) int { return cmp.Compare(a.CPU, b.CPU) })
	return all[len(all)/2]
}

// An answer is the result of a peer.
type answer struct {
	Cost cost
	Rows digest
}

// started separates the answers of this run from earlier ones.
var started = time.Now()

// remember returns the answer in a file if this run has saved it, or with -reuse any run. Otherwise it asks the peer.
func remember(tb testing.TB, path string, ask func() answer) (a answer) {
	tb.Helper()
	if info, err := os.Stat(path); err == nil && (*reuse || info.ModTime().After(started)) {
		if content, err := os.ReadFile(path); err == nil && json.Unmarshal(content, &a) == nil {
			return a
		}
	}
	a = ask()
	content, err := json.Marshal(a)
	check(tb, err)
	check(tb, os.WriteFile(path, content, 0o644))
	return a
}

// A node is a broker with its services, whose topics are the tables of one dataset in one format.
type node struct {
	*process.Node
	dataset

	tb     testing.TB
	exe    string
	format string
	home   string // of the node's data
	owned  *os.File
	addrs  testbed.Addresses
	output string // the file with the standard output of the last command
}

// startNode starts a node on the first copy of its data that no other run of the benchmark uses.
func startNode(tb testing.TB, d dataset, format string) *node {
	tb.Helper()
	n := &node{dataset: d, tb: tb, exe: *program, format: format, addrs: testbed.FreeAddresses(tb)}
	if n.exe == "" {
		n.exe = testbed.Ottla(tb)
	}
	for i := 0; n.owned == nil; i++ {
		n.home = filepath.Join(d.dir, fmt.Sprint(format, "-", i))
		n.owned = lock(tb, n.home, syscall.LOCK_NB)
	}
	n.output = filepath.Join(tb.TempDir(), "output")
	n.Node = process.NewNode(tb.TempDir(), n.addrs.Broker)
	n.Command = append([]string{
		n.exe, "serve", "--quiet", "--log-level=warn",
		"--set", "log.dirs=" + filepath.Join(n.home, "data"), "--set", "log.retention.ms=-1",
		"--set", "group.initial.rebalance.delay.ms=0",
		"--set", "log.flush.interval.messages=9223372036854775807",
	}, n.addrs.Flags(tb)...)
	n.start()
	return n
}

// start also uses the registry and the SQL listener, because a service starts at its first use.
func (n *node) start() {
	testbed.StartNodes(n.tb, n.Node)
	n.AwaitListener(n.tb, n.addrs.Registry)
	n.must("", "schema", "list")
	n.Await(n.tb, "the SQL listener responds", func() error {
		_, _, err := n.postgres("SELECT 1")
		return err
	})
}

func (n *node) stop() {
	testbed.Stop(n.tb, n.Process)
	check(n.tb, n.owned.Close())
}

func (n *node) cpu() time.Duration {
	usage, err := load.Processes(n.PID())
	check(n.tb, err)
	return usage.CPU
}

// run runs a program for at most the time within, with the file input, if any, as its standard input. It returns the
// program's own CPU time.
func (n *node) run(within time.Duration, input string, argv ...string) (cost, error) {
	ctx, cancel := context.WithTimeout(n.tb.Context(), within)
	defer cancel()
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = append(os.Environ(), n.addrs.Env()...)
	in, err := os.Open(cmp.Or(input, os.DevNull))
	check(n.tb, err)
	defer in.Close()
	out, err := os.Create(n.output)
	check(n.tb, err)
	defer out.Close()
	var stderr bytes.Buffer
	cmd.Stdin = in
	cmd.Stdout = out
	cmd.Stderr = &stderr
	check(n.tb, cmd.Start())
	if err = cmd.Wait(); err != nil && ctx.Err() == nil {
		return cost{}, fmt.Errorf("%w: %s", err, &stderr)
	}
	return cost{cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), err != nil}, nil
}

// must runs a command of Ottla that prepares a measurement.
func (n *node) must(input string, args ...string) {
	n.tb.Helper()
	if c, err := n.run(time.Hour, input, append([]string{n.exe}, args...)...); err != nil || c.Cut {
		n.tb.Fatalf("ottla %.80s: %v", strings.Join(args, " "), err)
	}
}

// create creates an empty topic for the records of a table, with their schema.
func (n *node) create(topic string, t table) {
	// An interrupted run may have left the topic.
	_, _ = n.run(time.Minute, "", n.exe, "topic", "delete", topic, "--erase", "--yes")
	n.must("", "topic", "create", topic, "--partitions", strconv.Itoa(cmp.Or(t.partitions, partitions)))
	if n.format != "json" {
		n.must("", "schema", "register", topic+"-value", n.schema(t))
	}
}

// schema returns the path of a table's schema in the node's format.
func (n *node) schema(t table) string {
	return t.generate(n.tb, n.dir, n.size) + map[string]string{"avro": ".avsc", "protobuf": ".proto"}[n.format]
}

// valueAs returns the flag with which produce and consume convert between JSON text and the node's format.
func (n *node) valueAs() string {
	if n.format == "json" {
		return "--value-as=json"
	}
	return "--value-as=registry"
}

// load fills the table's topic, unless an earlier run has.
func (n *node) load(t table) {
	once(n.tb, filepath.Join(n.home, t.name+".loaded"), func() {
		n.create(t.name, t)
		args := []string{"produce", t.name, "--input=json", n.valueAs()}
		if t.partitions > 0 {
			args = append(args, "--key={id}") // without keys, most partitions would stay empty
		}
		n.must(t.generate(n.tb, n.dir, n.size)+".json", args...)
		if t.declared {
			n.must("", "sql", t.declaration())
		}
	})
}
