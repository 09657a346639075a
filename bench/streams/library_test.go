package streams_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc64"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
)

// library is the command line of a program that runs the jobs.
type library struct {
	name, program string
	args          []string
}

func (g *rig) libraries() []library {
	app := filepath.Join(g.b.TempDir(), "app")
	testbed.Build(g.b, ".", "./app", app)
	jvm := []string{"-Xmx256m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"} // a failed job logs its cause
	jvm = append(jvm, g.java("Jobs", "org.apache.kafka:kafka-streams:4.4.0", "org.slf4j:slf4j-simple:1.7.36")...)
	return []library{
		{"Ottla", app, []string{g.broker.Addr, g.b.TempDir()}},
		{"Kafka Streams", testbed.Program(g.b, "java"), append(jvm, g.broker.Addr, g.b.TempDir())},
	}
}

// BenchmarkLibrary prints a row for each job, with the medians of package streams and of Kafka Streams.
func BenchmarkLibrary(b *testing.B) {
	g := newRig(b)
	g.compare(g.libraries())
}

func (g *rig) compare(libraries []library) {
	fmt.Println("| Job | Records per CPU second: Ottla | Kafka Streams | Ratio | Peak MB: " +
		"Ottla | Kafka Streams | Ratio | Broker's CPU seconds | Seconds to the first output |")
	fmt.Println("|---|---|---|---|---|---|---|---|---|")
	for _, j := range g.jobs() {
		if !selected(j.name) {
			continue
		}
		records, total := j.fill(j.input)
		ottla := g.serve(libraries[0].program, libraries[0].args...)
		java := g.serve(libraries[1].program, libraries[1].args...)
		javaAttempts := 1
		if j.program == "join-tables" { // Kafka Streams sometimes ends this job with a few stale rows
			javaAttempts = 3
		}
		runs := g.alternate(j.name,
			func() result { return g.complete(1, ottla, j, total) },
			func() result { return g.complete(javaAttempts, java, j, total) })
		ottla.Kill()
		java.Kill()
		pair := func(of func(result) time.Duration) string {
			seconds := func(r result) float64 { return of(r).Seconds() }
			return fmt.Sprintf("%.1f and %.1f", median(runs[0], seconds), median(runs[1], seconds))
		}
		ours := rate(records, runs[0])
		theirs := rate(records, runs[1])
		fmt.Printf("| %s | %.0f | %.0f | %.1f | %.0f | %.0f | %.2f | %s | %s |\n",
			j.name, ours, theirs, ours/theirs, memory(runs[0]), memory(runs[1]), memory(runs[0])/memory(runs[1]),
			pair(func(r result) time.Duration { return r.broker }), pair(func(r result) time.Duration {
				return r.first
			}))
	}
}

// complete returns the first run of a job whose results add up to total.
func (g *rig) complete(attempts int, s *server, j job, total int) result {
	r, err := g.count(s, j.program, j.input, total)
	for ; attempts > 1 && errors.Is(err, context.DeadlineExceeded); attempts-- {
		fmt.Fprintf(os.Stderr, "%s: repeating a run: %v\n", j.name, err)
		r, err = g.count(s, j.program, j.input, total)
	}
	g.must(err)
	return r
}

// maxSilence is the time without output after which a job counts as finished.
const maxSilence = 30 * time.Second

// count runs a job until the last results of all keys add up to total. The digest is that of those results.
func (g *rig) count(s *server, job, input string, total int) (r result, err error) {
	out := g.output()
	pid := s.PID()
	broker := g.broker.PID()
	g.peakMemory(pid)
	start := time.Now()
	cpu := g.cpu(pid)
	brokerCPU := g.cpu(broker)
	s.send(job, out, input, out)
	counts := map[string]uint64{}
	sum := uint64(0)
	cl := g.newClient(kgo.ConsumeTopics(out), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	err = g.pollWithin(maxSilence, cl, func(record *kgo.Record) bool {
		if r.first == 0 {
			r.first = time.Since(start)
		}
		n := binary.BigEndian.Uint64(record.Value)
		sum = sum + n - counts[string(record.Key)]
		counts[string(record.Key)] = n
		return sum >= uint64(total)
	})
	cl.Close()
	r.cpu = g.cpu(pid) - cpu
	r.broker = g.cpu(broker) - brokerCPU
	r.memory = g.peakMemory(pid)
	s.send("stop")
	s.await("stopped " + out)
	g.discard(out)
	if err != nil {
		return r, fmt.Errorf("the results add up to %d, want %d: %w", sum, total, err)
	}
	var digest uint64
	for key, n := range counts {
		digest += crc64.Checksum(binary.BigEndian.AppendUint64([]byte(key), n), crc64.MakeTable(crc64.ECMA))
	}
	r.digest = fmt.Sprintf("%d keys, %x", len(counts), digest)
	return r, nil
}

// BenchmarkLatency prints, for a word count with large state, the time from a record to its committed
// count at 20 records a second, and from a restart after kill -9 to the next count.
func BenchmarkLatency(b *testing.B) {
	g := newRig(b)
	fmt.Println("| Library | Latency, median | Maximum | Restart after kill -9 |")
	fmt.Println("|---|---|---|---|")
	for i, l := range g.libraries() {
		input := fmt.Sprint("words", i)
		out := g.output()
		g.fillWords(input, *events/8, 20_000_000)
		cl := g.newClient(kgo.ConsumeTopics(out), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
		probe := func(words ...string) (latencies []time.Duration) {
			sent := map[string]time.Time{}
			for n, word := range words {
				sent[word] = time.Now().Add(time.Duration(n) * 50 * time.Millisecond)
				time.AfterFunc(time.Until(sent[word]), func() {
					g.client.Produce(b.Context(), &kgo.Record{Topic: input, Key: []byte(word), Value: []byte(word)},
						nil)
				})
			}
			g.poll(cl, func(r *kgo.Record) bool {
				if at, ok := sent[string(r.Key)]; ok {
					latencies = append(latencies, time.Since(at).Round(time.Millisecond))
				}
				return len(latencies) == len(words)
			})
			return slices.Sorted(slices.Values(latencies))
		}
		words := func(prefix string, n int) (all []string) {
			for i := range n {
				all = append(all, fmt.Sprint(prefix, i))
			}
			return all
		}
		s := g.serve(l.program, l.args...)
		s.send("words", out, input, out)
		probe(words("behind", 100)...) // they pass through every partition after its history
		latencies := probe(words("live", 200)...)
		s.Kill()
		g.serve(l.program, l.args...).send("words", out, input, out)
		fmt.Printf("| %s | %v | %v | %v |\n",
			l.name, latencies[len(latencies)/2], latencies[len(latencies)-1], probe("restarted")[0])
		cl.Close()
	}
}
