package width_test

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/testbed"
)

//go:embed client.py
var clientScript string

// A shape is a table, with a condition that about a tenth of its records meet.
type shape struct {
	table, path, above string
}

var shapes = []shape{
	{"events", "amount", "450"},
	{"wide", "c151", "900"},
	{"traces", "response.timing.total_ms", "4500"},
	{"orders", "shipping", "27"},
}

// A transfer is a way to write or read all records of a table.
type transfer struct {
	name string
	peer string // the job of client.py that does the same
	// plain is set if the bytes pass unchanged, which is measured only on the node with JSON, and also with kcat.
	plain bool
	run   func(j job) cost
}

var transfers = []transfer{
	{"produce-text", "produce", true, func(j job) cost { return j.produce() }},
	{"produce", "produce", false, func(j job) cost { return j.produce("--input=json", j.valueAs()) }},
	{"produce-key", "produce", false, func(j job) cost { return j.produce("--input=json", j.valueAs(), "--key={id}") }},
	{"produce-metadata", "produce", false, job.produceWithMetadata},
	{"rest-write", "produce", false, job.postRecords},
	{"consume-text", "consume", true, func(j job) cost { return j.consume() }},
	{"consume", "consume", false, func(j job) cost { return j.consume(j.valueAs()) }},
	{"consume-metadata", "consume", false, job.consumeWithMetadata},
	{"consume-where", "where", false, func(j job) cost {
		return j.consume(j.valueAs(), "--where=value."+j.path+">"+j.above)
	}},
	{"rest-read", "consume", false, job.pollRecords},
}

// A job is a transfer of one table on one node.
type job struct {
	*node
	shape

	data  table
	input string // the table's JSON lines
	want  digest // of the records that are written or printed
}

// scratch receives the records of each run that writes. Tables cannot share it: a schema that is registered again
// does not become the subject's latest.
func (j job) scratch() string { return j.table + "_written" }

// BenchmarkRecords prints the CPU time of produce, consume and the REST proxy, and that of Confluent's Python client
// for the same work. The node's time counts on both sides.
func BenchmarkRecords(b *testing.B) {
	python := testbed.ConfluentPython(b)
	selected, err := regexp.Compile(*only)
	check(b, err)
	for _, d := range datasets(b) {
		fmt.Printf("\n%d events: milliseconds of CPU time\n", d.size)
		printHeader("Work", "Ottla", "Python", "Ratio", "kcat")
		summary := map[string]*ratios{}
		for _, format := range list(formats) {
			n := startNode(b, d, format)
			for _, s := range shapes {
				j := job{node: n, shape: s}
				j.data = tables[slices.IndexFunc(tables, func(t table) bool { return t.name == s.table })]
				for _, t := range transfers {
					if name := t.name + " " + format + " " + s.table; selected.MatchString(name) {
						j.compare(python, t, name, summary)
					}
				}
			}
			n.stop()
		}
		printHeader("Ratio to Python", "Pairs", "Geometric mean", "Worst", "Worst case")
		for _, t := range transfers {
			if s := summary[t.name]; s != nil {
				s.print(t.name)
			}
		}
	}
}

func (j job) compare(python string, t transfer, name string, summary map[string]*ratios) {
	if t.plain && j.format != "json" {
		return
	}
	j.input = j.data.generate(j.tb, j.dir, j.size) + ".json"
	j.load(j.data)
	peer := j.askPython(python, t)
	j.want = peer.Rows
	own := median(func() cost { return t.run(j) })
	kcat := ""
	if t.plain {
		kcat = median(func() cost { return j.kcat(t) }).String()
	}
	fmt.Printf("| %s | %v | %v | %.2f | %s |\n", name, own, peer.Cost, own.CPU.Seconds()/peer.Cost.CPU.Seconds(), kcat)
	if summary[t.name] == nil {
		summary[t.name] = new(ratios)
	}
	summary[t.name].add(name, own, peer.Cost, 1)
}

// withNode returns the time of a program and of the node.
func (j job) withNode(within time.Duration, input string, argv ...string) cost {
	before := j.cpu()
	c, err := j.run(within, input, argv...)
	if err != nil {
		j.tb.Fatalf("%s of %s in %s: %v", filepath.Base(argv[0]), j.table, j.format, err)
	}
	c.CPU += j.cpu() - before
	return c
}

// askPython does not stop at -limit, because the other side needs its records.
func (j job) askPython(python string, t transfer) answer {
	format := j.format
	if t.plain {
		format = "text"
	}
	saved := filepath.Join(j.dir, strings.Join([]string{"python", t.peer, format, j.table}, "-"))
	return remember(j.tb, saved, func() answer {
		topic := j.table
		if t.peer == "produce" {
			topic = j.scratch()
		}
		report := filepath.Join(j.tb.TempDir(), "time")
		c := median(func() (c cost) {
			j.create(j.scratch(), j.data)
			before := j.cpu()
			j.withNode(time.Hour, j.input, python, "-c", clientScript, j.Addr, "http://"+j.addrs.Registry,
				t.peer, format, topic, strconv.Itoa(j.data.records(j.size)), report, j.path, j.above)
			content, err := os.ReadFile(report)
			check(j.tb, err)
			check(j.tb, json.Unmarshal(content, &c))
			c.CPU += j.cpu() - before
			return c
		})
		if t.peer == "produce" {
			return answer{c, digestLines(j.tb, j.input)}
		}
		return answer{c, digestLines(j.tb, j.output)}
	})
}

func (j job) kcat(t transfer) cost {
	kcat := testbed.Program(j.tb, "kcat")
	if t.peer == "consume" {
		return j.withNode(*limit, "", kcat, "-b", j.Addr, "-C", "-t", j.table, "-e", "-q")
	}
	j.create(j.scratch(), j.data)
	return j.withNode(*limit, j.input, kcat, "-b", j.Addr, "-P", "-t", j.scratch(), "-X", "enable.idempotence=true")
}

func (j job) produce(flags ...string) cost {
	j.create(j.scratch(), j.data)
	c := j.withNode(*limit, j.input, append([]string{j.exe, "produce", j.scratch()}, flags...)...)
	if !c.Cut {
		j.checkWritten()
	}
	return c
}

// produceWithMetadata copies the table through the output of consume.
func (j job) produceWithMetadata() cost {
	j.must("", "consume", j.table, "--end", j.valueAs(), "--output=json")
	j.input = j.output + ".records"
	check(j.tb, os.Rename(j.output, j.input))
	return j.produce("--input=records", j.valueAs())
}

func (j job) checkWritten() {
	j.must("", "consume", j.scratch(), "--end", j.valueAs())
	j.checkPrinted()
}

func (j job) consume(flags ...string) cost {
	c := j.withNode(*limit, "", append([]string{j.exe, "consume", j.table, "--end"}, flags...)...)
	if !c.Cut {
		j.checkPrinted()
	}
	return c
}

func (j job) consumeWithMetadata() cost {
	c := j.withNode(*limit, "", j.exe, "consume", j.table, "--end", j.valueAs(), "--output=json")
	if got := len(readLines(j.tb, j.output)); !c.Cut && got != j.want.Count {
		j.tb.Errorf("%s in %s has %d records, not %d", j.table, j.format, got, j.want.Count)
	}
	return c
}

func (j job) checkPrinted() {
	if got := digestLines(j.tb, j.output); got.Count != j.want.Count || got.Sum != j.want.Sum {
		j.tb.Errorf("%s in %s has other records:\n  Ottla:  %v\n  Python: %v", j.table, j.format, got, j.want)
	}
}

func readLines(tb testing.TB, path string) []string {
	tb.Helper()
	content, err := os.ReadFile(path)
	check(tb, err)
	return slices.Collect(strings.Lines(string(content)))
}
