package pipeline_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
)

// corpus is the text that has been written, as far as the query's result needs it.
type corpus struct {
	*sqlCluster
	bytes, files, lines int64
	counts              map[[2]uint64]int32 // by the hashes of a line and of its copy's number
}

func lineHash(line string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(line))
	return h.Sum64()
}

// write writes the lines of a file in records of about 8 kB.
func (c *corpus) write(text string, copy int64) {
	var lines []string
	size := 0
	send := func() {
		value, _ := json.Marshal(map[string]any{"at": 5_400_000, "copy": copy, "lines": lines})
		c.client.Produce(
			c.Context(),
			&kgo.Record{Topic: "text", Partition: int32(c.files % 4), Value: value},
			func(_ *kgo.Record, err error) {
				if err != nil {
					c.Error(err)
				}
			},
		)
		lines = lines[:0]
		size = 0
	}
	for line := range strings.Lines(text) {
		if len(line) > 50_000 {
			continue
		}
		lines = append(lines, line)
		size = size + len(line)
		c.lines = c.lines + 1
		c.bytes = c.bytes + int64(len(line))
		if size > 8000 {
			send()
		}
		c.counts[[2]uint64{lineHash(line), uint64(copy)}]++
	}
	send()
	c.files++
}

// fill writes the text files of Go and of the module cache until it has written size bytes. If there
// are too few, it writes further copies, which the query groups separately.
func (c *corpus) fill(size int64) (copies int64) {
	roots := strings.Fields(testbed.Run(c.T, exec.Command("go", "env", "GOROOT", "GOMODCACHE")))
	for ; c.bytes < size; copies++ {
		for _, root := range roots {
			_ = filepath.WalkDir(root+"/", func(path string, entry fs.DirEntry, err error) error {
				if c.bytes >= size {
					return fs.SkipAll
				}
				if err == nil && entry.Type().IsRegular() && filepath.Ext(path) != ".zip" {
					if text, err := os.ReadFile(path); err == nil && utf8.Valid(text) &&
						!bytes.Contains(text, []byte{0}) {
						c.write(string(text), copies)
					}
				}
				return nil
			})
		}
		if c.bytes == 0 {
			c.Fatalf("no source files in %v", roots)
		}
	}
	return copies
}

// usage returns the peak resident memory of a process, the size of its temporary files, and its CPU seconds.
func usage(t *testing.T, pid int) (peak, spilled int64, seconds float64) {
	dir := fmt.Sprint("/proc/", pid)
	status, _ := os.ReadFile(dir + "/status")
	stat, _ := os.ReadFile(dir + "/stat")
	m := regexp.MustCompile(`VmHWM:\s+(\d+) kB`).FindSubmatch(status)
	fields := strings.Fields(string(stat))
	if m == nil || len(fields) < 15 {
		return 0, 0, 0
	}
	peak, _ = strconv.ParseInt(string(m[1]), 10, 64)
	user, _ := strconv.ParseFloat(fields[13], 64)
	system, _ := strconv.ParseFloat(fields[14], 64)
	files, err := filepath.Glob(dir + "/fd/*")
	if err != nil {
		t.Error(err)
	}
	for _, fd := range files {
		if name, _ := os.Readlink(fd); strings.Contains(name, "/ottla-sql-") {
			if info, err := os.Stat(fd); err == nil {
				spilled += info.Size()
			}
		}
	}
	return peak * 1024, spilled, (user + system) / 100
}

// A live query counts each distinct line of a gigabyte of source code. Its window stays open after the
// history, takes new records, and is closed by later ones.
func TestGigabyteOfTextWithinTheMemoryBudget(t *testing.T) {
	const budget = 256e6
	c := &corpus{sqlCluster: startSQLCluster(t, 4, "text"), counts: map[[2]uint64]int32{}}
	c.produce(&kgo.Record{Topic: "text", Value: []byte(`{"at": 0, "lines": ["in an earlier window"]}`)})
	copies := c.fill(1e9)
	if err := c.client.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	query := testbed.Start(t, c.command("--follow", "--idle", "0", "--memory", "256MB", `
		SELECT count(*), sum(n), sum(n * n) FROM (
			SELECT window_end, count(*) AS n FROM TUMBLE(text, at, INTERVAL '1 hour') w, unnest(w.lines) AS line GROUP BY window_end, copy, line) lines
		GROUP BY window_end`))
	var state int64
	await := func(want string) {
		for last, done := -1.0, false; !done; { // the timeout applies to each step forward
			query.Await(t, "the row "+want, func() error {
				_, spilled, seconds := usage(t, query.PID())
				out := query.Output()
				state = max(state, spilled)
				done = out == want
				if !strings.HasPrefix(want, out) {
					t.Fatalf("got %q, want %q", out, want)
				}
				if !done && seconds < last+5 {
					return errors.New("it has not appeared")
				}
				last = seconds
				return nil
			})
		}
	}
	const first = "1\t1\t1\n" // no window closes before the history has been read
	await(first)
	history := *c
	text := "package main\n\na line that arrives after the history\n"
	c.write(strings.Repeat(text, 1000), 0)
	want := c.result()
	groups := len(c.counts)
	for p := range int32(4) {
		c.produce(&kgo.Record{Topic: "text", Partition: p, Value: []byte(`{"at": 9000000}`)})
	}
	await(first + want)
	peak, _, seconds := usage(t, query.PID())
	t.Logf("%d MB of text (%d passes over the files) in %d files and %d lines, then %d live lines; "+
		"%d groups in up to %d MB on disk; peak RSS %d MB; %.0f CPU seconds", history.bytes/1e6, copies, history.files,
		history.lines, c.lines-history.lines, groups, state/1e6, peak/1e6, seconds)
	if peak == 0 || peak > budget || state <= budget {
		t.Errorf("the peak memory must be within the budget of %.0f bytes, and the state beyond it", budget)
	}
}

// result returns the row that the query must print.
func (c *corpus) result() string {
	var squares int64
	for _, n := range c.counts {
		squares += int64(n) * int64(n)
	}
	return fmt.Sprintf("%d\t%d\t%d\n", len(c.counts), c.lines, squares)
}
