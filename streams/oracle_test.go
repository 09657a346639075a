package streams_test

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/streams"
	"ottla.dev/ottla/streams/internal/graph"
	"ottla.dev/ottla/streams/streamstest"
)

// The files in testdata/oracle are the results of Kafka Streams for the programs of programs_test.go.
// compat/streamsdsl/Oracle.java writes them, and describes their format.

// line is a record in those files.
type line struct{ topic, key, value, time string }

// step is an input record and the records that it caused.
type step struct {
	input   line
	outputs []line
}

func readScripts(t *testing.T, name string) (scripts [][]step) {
	data, err := os.ReadFile(filepath.Join("testdata", "oracle", name+".txt"))
	if err != nil {
		t.Fatal(err)
	}
	for text := range strings.Lines(string(data)) {
		f := strings.Split(strings.TrimSuffix(text, "\n"), " ")
		if f[0] == "=" {
			scripts = append(scripts, nil)
			continue
		}
		script := &scripts[len(scripts)-1]
		if f[0] == ">" {
			*script = append(*script, step{input: line{f[1], f[2], f[3], f[4]}})
			continue
		}
		if internal, ok := strings.CutPrefix(f[0], "x-"); ok {
			f[0] = "app-" + internal
		}
		last := &(*script)[len(*script)-1]
		last.outputs = append(last.outputs, line{f[0], f[1], f[2], f[3]})
	}
	return scripts
}

func (l line) record() streams.Record[string, string] {
	ms, _ := strconv.ParseInt(l.time, 10, 64)
	return streams.Record[string, string]{
		Key:       l.key,
		Value:     l.value,
		NullKey:   l.key == "-",
		Tombstone: l.value == "-",
		Time:      time.UnixMilli(ms),
	}
}

func escape(data string, null bool) string {
	if null {
		return "-"
	}
	var s strings.Builder
	for _, c := range []byte(data) {
		switch {
		case c == 0:
			s.WriteByte('.')
		case c > ' ' && c < 0x7f && !strings.ContainsRune("-.%", rune(c)):
			s.WriteByte(c)
		default:
			fmt.Fprintf(&s, "%%%02X", c)
		}
	}
	return s.String()
}

func readLines(d *streamstest.Driver, topic string) (lines []line) {
	for _, r := range streamstest.Read(d, text(topic)) {
		lines = append(lines, line{
			topic, escape(r.Key, r.NullKey), escape(r.Value, r.Tombstone), fmt.Sprint(r.Time.UnixMilli()),
		})
	}
	return lines
}

func expected(steps []step, topic string) (lines []line) {
	for _, s := range steps {
		for _, l := range s.outputs {
			if l.topic == topic {
				lines = append(lines, l)
			}
		}
	}
	return lines
}

func apply(table map[string]string, lines []line) {
	for _, l := range lines {
		table[l.key] = l.value
		if l.value == "-" {
			delete(table, l.key)
		}
	}
}

func byKey(a, b line) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) }

func start(t *testing.T, name string, batch int) *streamstest.Driver {
	b := streams.NewBuilder()
	programs()[name](b)
	(*graph.Builder)(b).LimitBatch(batch)
	return streamstest.New(t, b)
}

// replay writes a script in runs of at most size records of one topic, and compares the output after each.
func replay(t *testing.T, name string, script []step, size int, restart bool) {
	d := start(t, name, size)
	var allGot, allWant []line
	gotTable := map[string]string{}
	wantTable := map[string]string{}
	for len(script) > 0 {
		n := 1
		for n < len(script) && size > 1 && script[n].input.topic == script[0].input.topic {
			n++
		}
		var records []streams.Record[string, string]
		for _, s := range script[:n] {
			records = append(records, s.input.record())
		}
		streamstest.WriteRecords(d, text(script[0].input.topic), records...)
		got := readLines(d, "o")
		want := expected(script[:n], "o")
		switch {
		case strings.HasSuffix(name, "-in-grace"): // Kafka Streams emits unmatched records later than it must
			allGot = append(allGot, got...)
			allWant = append(allWant, want...)
		case strings.HasPrefix(name, "foreign-key"): // it emits spare tombstones, and stale responses are skipped
			apply(gotTable, got)
			apply(wantTable, want)
			if !maps.Equal(gotTable, wantTable) {
				t.Fatalf("after %v:\n got %v\nwant %v", script[n-1].input, gotTable, wantTable)
			}
			tombstone := func(l line) bool { return l.value == "-" }
			got = slices.DeleteFunc(got, tombstone)
			want = slices.DeleteFunc(want, tombstone)
			if size > 1 {
				break
			}
			fallthrough
		default:
			if !slices.Equal(got, want) {
				t.Fatalf("after %v, with %d steps left:\n got %v\nwant %v", script[n-1].input, len(script)-n, got, want)
			}
		}
		script = script[n:]
		if restart {
			d.Restart()
		}
	}
	slices.SortFunc(allGot, byKey)
	slices.SortFunc(allWant, byKey)
	if !slices.Equal(allGot, allWant) {
		t.Fatalf("\n got %v\nwant %v", allGot, allWant)
	}
}

func TestOutputsAreThoseOfKafkaStreams(t *testing.T) {
	files, _ := filepath.Glob(filepath.Join("testdata", "oracle", "*.txt"))
	if len(files) != len(programs()) {
		t.Errorf("%d files for %d programs", len(files), len(programs()))
	}
	for name := range programs() {
		t.Run(name, func(t *testing.T) {
			for i, script := range readScripts(t, name) {
				if len(expected(script, "o")) == 0 {
					t.Errorf("script %d has no output", i)
				}
				for _, size := range []int{1, 2, 7, 1024} {
					t.Run(fmt.Sprintf("script %d batch %d", i, size), func(t *testing.T) {
						replay(t, name, script, size, false)
					})
				}
				t.Run(fmt.Sprintf("script %d with restarts", i), func(t *testing.T) {
					replay(t, name, script, 1, true)
				})
			}
		})
	}
}

// ownLayout reports whether the values of an internal topic have a layout of our own.
func ownLayout(program, topic string) bool {
	return strings.Contains(topic, "-shared-join-store") || strings.Contains(topic, "-subscription-") ||
		topic == "app-q-store-changelog" ||
		strings.Contains(program, "versioned") && (topic == "app-l-changelog" || topic == "app-r-changelog")
}

func TestInternalTopicsAreThoseOfKafkaStreams(t *testing.T) {
	for name := range programs() {
		t.Run(name, func(t *testing.T) {
			script := readScripts(t, name)[0]
			topics := map[string]bool{}
			for _, s := range script {
				for _, l := range s.outputs {
					// Final needs no buffer.
					if strings.HasPrefix(l.topic, "app-") &&
						!(strings.HasSuffix(name, "-final") && l.topic == "app-q-store-changelog") {
						topics[l.topic] = true
					}
				}
			}
			d := start(t, name, 1)
			for _, s := range script {
				streamstest.WriteRecords(d, text(s.input.topic), s.input.record())
				for topic := range topics {
					// fails if the name is unknown
					got := readLines(d, topic)
					want := expected([]step{s}, topic)
					if ownLayout(name, topic) {
						continue
					}
					if strings.HasSuffix(topic, "-changelog") {
						got = entries(got)
						want = entries(want)
					}
					if !slices.Equal(got, want) {
						t.Fatalf("after %v:\n got %v\nwant %v", s.input, got, want)
					}
				}
			}
		})
	}
}

// entries returns what a commit adds to a changelog. Its order does not matter, and tombstones differ:
// Kafka Streams logs those of absent keys, and none for closed sessions.
func entries(lines []line) []line {
	last := map[string]line{}
	for _, l := range lines {
		last[l.key] = l
	}
	lines = slices.DeleteFunc(slices.Collect(maps.Values(last)), func(l line) bool { return l.value == "-" })
	slices.SortFunc(lines, byKey)
	return lines
}
