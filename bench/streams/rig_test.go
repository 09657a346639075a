// Package streams_test measures stream processing: package streams beside Kafka Streams, SQL beside
// Flink SQL, and a scan beside a bare consumer. They are Go benchmarks because they start their servers
// with internal/test/testbed. bench/README.md has the commands and the method.
package streams_test

import (
	"context"
	"flag"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/load"
	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

var (
	events = flag.Int("events", 2_000_000, "Nexmark events in each run")
	rounds = flag.Int("rounds", 5, "measured runs, after one that warms up")
	only   = flag.String("only", "", "regular expression for the jobs and queries to run")
)

const partitions = 4

// rig is a broker with its default configuration, and a client of it.
type rig struct {
	b      *testing.B
	exe    string
	broker *testbed.Broker
	client *kgo.Client
	names  int
}

func newRig(b *testing.B) *rig {
	testbed.Require(b)
	g := &rig{b: b, exe: testbed.Ottla(b)}
	g.broker = testbed.StartBroker(b, g.exe, "log.retention.ms=-1", "log.segment.delete.delay.ms=0",
		"ottla.topic.undelete.ms=0")
	g.client = g.newClient()
	b.Cleanup(g.client.Close)
	return g
}

func (g *rig) must(err error) {
	g.b.Helper()
	if err != nil {
		g.b.Fatal(err)
	}
}

func (g *rig) newClient(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(
		append(opts, kgo.SeedBrokers(g.broker.Addr), kgo.ProducerBatchCompression(kgo.NoCompression()))...)
	g.must(err)
	return cl
}

func selected(name string) bool { return regexp.MustCompile(*only).MatchString(name) }

func (g *rig) create(topics ...string) {
	created, err := kadm.NewClient(g.client).CreateTopics(g.b.Context(), partitions, 1, nil, topics...)
	g.must(err)
	g.must(created.Error())
}

// output creates a topic for one run. Its name is also the ID of that run.
func (g *rig) output() string {
	g.names++
	name := "run" + strconv.Itoa(g.names)
	g.create(name)
	return name
}

// discard deletes the topics of a run, so that the disk and the page cache do not fill up.
func (g *rig) discard(run string) {
	adm := kadm.NewClient(g.client)
	all, err := adm.ListTopics(g.b.Context())
	g.must(err)
	_, err = adm.DeleteTopics(g.b.Context(), slices.DeleteFunc(all.Names(), func(t string) bool {
		return t != run && !strings.HasPrefix(t, run+"-")
	})...)
	g.must(err)
}

func (g *rig) fill(n int, record func(i int) *kgo.Record) {
	for i := range n {
		g.client.Produce(g.b.Context(), record(i), func(_ *kgo.Record, err error) {
			if err != nil {
				g.b.Error(err)
			}
		})
	}
	g.must(g.client.Flush(g.b.Context()))
}

// fillNexmark writes events of the Nexmark benchmark as JSON: 2 % people, 6 % auctions and 92 % bids,
// 10,000 in each second of event time. Half of the references go to the newest person or auction.
func (g *rig) fillNexmark() (bids int) {
	g.create("person", "auction", "bid")
	r := rand.New(rand.NewPCG(1, 2))
	states := []string{"AZ", "CA", "ID", "OR", "WA", "WY"}
	g.fill(*events, func(i int) *kgo.Record {
		at := time.UnixMilli(1.7e12).Add(time.Duration(i) * 100 * time.Microsecond)
		person := max(i/50-r.IntN(1000)*r.IntN(2), 0)
		auction := max(i*3/50-r.IntN(100)*r.IntN(2), 0)
		topic := "bid"
		key := auction
		var fields string
		switch {
		case i%50 == 0:
			topic = "person"
			key = i / 50
			fields = fmt.Sprintf(`"id":%d,"name":"name %d","city":"city %d","state":%q`,
				key, i, r.IntN(10), states[r.IntN(len(states))])
		case i%50 <= 3:
			topic = "auction"
			key = i/50*3 + i%50
			fields = fmt.Sprintf(`"id":%d,"seller":%d,"category":%d`, key, person, 10+r.IntN(5))
		default:
			fields = fmt.Sprintf(`"auction":%d,"bidder":%d,"price":%d,"channel":"channel-%d"`,
				auction, person, 1+r.IntN(1e6), r.IntN(100))
			bids++
		}
		return &kgo.Record{
			Topic: topic, Key: strconv.AppendInt(nil, int64(key), 10), Timestamp: at,
			Value: fmt.Appendf(nil, `{%s,"millis":%d,"extra":"%060d"}`, fields, at.UnixMilli(), r.Int64()),
		}
	})
	return bids
}

// read passes the committed records of a topic to f until it returns true.
func (g *rig) read(topic string, f func(*kgo.Record) (done bool)) {
	cl := g.newClient(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer cl.Close()
	g.poll(cl, f)
}

func (g *rig) poll(cl *kgo.Client, f func(*kgo.Record) (done bool)) {
	g.must(g.pollWithin(3*time.Minute, cl, f))
}

// pollWithin returns context.DeadlineExceeded if no record arrives for the given time.
func (g *rig) pollWithin(silence time.Duration, cl *kgo.Client, f func(*kgo.Record) (done bool)) error {
	for done := false; !done; {
		ctx, cancel := context.WithTimeout(g.b.Context(), silence)
		fetches := cl.PollFetches(ctx)
		cancel()
		if err := fetches.Err(); err != nil {
			return err
		}
		fetches.EachRecord(func(r *kgo.Record) { done = f(r) })
	}
	return nil
}

// server is a process that takes commands on its standard input.
type server struct {
	*process.Process
	g  *rig
	in io.Writer
}

func (g *rig) serve(program string, args ...string) *server {
	cmd := exec.Command(program, args...)
	in, err := cmd.StdinPipe()
	g.must(err)
	return &server{testbed.Start(g.b, cmd), g, in}
}

func (s *server) send(words ...any) {
	_, err := fmt.Fprintln(s.in, words...)
	s.g.must(err)
}

// await waits for a line of output, however long that takes.
func (s *server) await(line string) {
	s.g.must(wait.Every(s.g.b.Context(), 50*time.Millisecond, wait.Forever, wait.True(func() bool {
		if strings.Contains(s.Output(), line+"\n") {
			return true
		}
		if strings.Contains(s.Output(), `Exception in thread "main"`) {
			s.g.b.Fatalf("the process failed before %q", line)
		}
		s.g.cpu(s.PID()) // fails if the process has exited
		return false
	})))
}

// java compiles a class of the directory java, and returns the arguments of a JVM that runs it.
func (g *rig) java(class string, artifacts ...string) []string {
	path := []string{g.b.TempDir()}
	for _, artifact := range artifacts {
		path = append(path, filepath.Join(testbed.Jars(g.b, artifact), "*"))
	}
	classPath := strings.Join(path, string(os.PathListSeparator))
	testbed.Run(g.b, exec.Command(testbed.Program(g.b, "javac"), "-Xlint:all,-path,-classfile",
		"-Werror", "-proc:none", "-d", path[0], "-cp", classPath, filepath.Join("java", class+".java")))
	return []string{"-cp", classPath, class}
}

func (g *rig) cpu(pid int) time.Duration {
	usage, err := load.Processes(pid)
	g.must(err)
	return usage.CPU
}

// peakMemory returns the largest resident size that a process has had since the last call, in MB.
func (g *rig) peakMemory(pid int) float64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	m := regexp.MustCompile(`VmHWM:\s+(\d+) kB`).FindSubmatch(status)
	if m == nil {
		g.b.Fatalf("no peak memory in /proc, which only Linux has: %v", err)
	}
	g.must(os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0o200))
	kB, _ := strconv.ParseFloat(string(m[1]), 64) // digits
	return kB * 1024 / 1e6
}

// result is one run. digest identifies its output.
type result struct {
	cpu, broker, first time.Duration
	memory             float64
	digest             string
}

func median(runs []result, of func(result) float64) float64 {
	if len(runs) == 0 { // -rounds 0 only compares the outputs
		return math.NaN()
	}
	values := make([]float64, len(runs))
	for i, r := range runs {
		values[i] = of(r)
	}
	slices.Sort(values)
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}

// rate returns the median records per CPU second.
func rate(records int, runs []result) float64 {
	return median(runs, func(r result) float64 { return float64(records) / r.cpu.Seconds() })
}

func memory(runs []result) float64 { return median(runs, func(r result) float64 { return r.memory }) }

// alternate runs the contenders in turns, and returns their runs except the first. It fails unless all
// outputs are equal.
func (g *rig) alternate(name string, contenders ...func() result) [][]result {
	all := make([][]result, len(contenders))
	digest := ""
	for round := range 1 + *rounds {
		for i, run := range contenders {
			r := run()
			fmt.Fprintf(os.Stderr, "%s, round %d, contender %d: %+v\n", name, round, i, r)
			if digest == "" {
				digest = r.digest
			} else if r.digest != digest {
				g.b.Fatalf("%s: contender %d has the output %s, but the first had %s", name, i, r.digest, digest)
			}
			if round > 0 {
				all[i] = append(all[i], r)
			}
		}
	}
	return all
}
