package sim

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
)

func requireSeededRuntime(t *testing.T) {
	t.Helper()
	if !bubble.Repeats(t) {
		t.Skipf("needs the seeded runtime, without -race: %s ./internal/test/sim", bubble.GoTest)
	}
}

// TestASeedRepeats checks that a seed gives the same journal in a process of its own as after another
// seed, which has filled caches. One process also collects garbage far more often, so that it is
// interrupted in other places and reuses other addresses.
func TestASeedRepeats(t *testing.T) {
	requireSeededRuntime(t)
	n := 1
	if suite.Full() {
		n = 5
	}
	for _, test := range []string{"TestClusters", "TestPartialFailures", "TestTieredClusters"} {
		for _, first := range seed.Each(n) {
			second := first + 1
			t.Run(fmt.Sprint(test, " seed ", second), func(t *testing.T) {
				both := journalsOf(t, test, first, 2)
				alone := journalsOf(t, test, second, 1, "GOGC=50")
				if difference := firstDifference(both[1], alone[0]); difference != "" {
					t.Errorf("two runs of the seed differ in %s", difference)
				}
				// The first line names the seed.
				if slices.Equal(both[0][1:], both[1][1:]) {
					t.Errorf("seeds %d and %d give the same run", first, second)
				}
			})
		}
	}
}

// journalsOf runs count consecutive seeds of a test in a new process, with additional environment
// variables, and returns the lines of their journals.
func journalsOf(t *testing.T, test string, first, count uint64, env ...string) (journals [][]string) {
	t.Helper()
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+test+"$")
	cmd.Env = append(os.Environ(),
		fmt.Sprint("OTTLA_SEED=", first), fmt.Sprint("OTTLA_SEEDS=", count), "OTTLA_SIM_LOG=info", "TMPDIR="+dir)
	cmd.Env = append(cmd.Env, env...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", test, err, out)
	}
	for i := range count {
		text, err := os.ReadFile(filepath.Join(dir, journalName(test, first+i)))
		if err != nil {
			t.Fatal(err)
		}
		journals = append(journals, strings.Split(string(text), "\n"))
	}
	return journals
}

// firstDifference describes the first line in which two journals differ, or returns "" if there is none.
func firstDifference(a, b []string) string {
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return fmt.Sprintf("line %d:\n%s\n%s", i+1, a[i], b[i])
		}
	}
	if len(a) != len(b) {
		return fmt.Sprintf("length: %d and %d lines", len(a), len(b))
	}
	return ""
}

// TestTheSeedDecidesEachChoiceOfTheRuntime checks each source of randomness alone. A choice that no
// seed changes would repeat too, but would hide bugs from the simulation.
func TestTheSeedDecidesEachChoiceOfTheRuntime(t *testing.T) {
	requireSeededRuntime(t)
	const n = 200
	concurrently := func(before func()) (order []int) {
		var mu sync.Mutex
		var wg sync.WaitGroup
		for i := range n {
			wg.Go(func() {
				before()
				mu.Lock()
				defer mu.Unlock()
				order = append(order, i)
			})
		}
		wg.Wait()
		return order
	}
	reversed := false // alternates between runs, to stand for another layout of the heap
	choices := map[string]func() []int{
		"goroutines": func() []int { return concurrently(runtime.Gosched) },
		"timers":     func() []int { return concurrently(func() { time.Sleep(time.Second) }) },
		"goroutines that the collector interrupts": func() []int {
			return concurrently(func() { runtime.KeepAlive(make([]byte, 1<<20)) })
		},
		"math/rand": func() []int { return rand.Perm(n) },
		"select": func() (order []int) {
			ready := make(chan struct{})
			close(ready)
			for i := range n {
				select {
				case <-ready:
					order = append(order, i)
				case <-ready:
				}
			}
			return order
		},
		"timers of one select, wherever they are in memory": func() (order []int) {
			reversed = !reversed
			for i := range n {
				a := time.After(time.Second)
				b := time.After(time.Second)
				if reversed {
					a, b = b, a
				}
				select {
				case <-a:
					order = append(order, i)
				case <-b:
				}
			}
			return order
		},
		"cases with the same channel, wherever it is in memory": func() (order []int) {
			reversed = !reversed
			for i := range n {
				twice := make(chan struct{})
				other := make(chan struct{})
				if reversed {
					twice, other = other, twice
				}
				go close(twice)
				select {
				case <-twice:
					order = append(order, i)
				case <-twice:
				case <-other:
				}
			}
			return order
		},
		"maps with string keys":  func() []int { return mapOrder(n, func(i int) string { return fmt.Sprint(i) }) },
		"maps with pointer keys": func() []int { return mapOrder(n, func(i int) *int { return &i }) },
	}
	for name, choose := range choices {
		t.Run(name, func(t *testing.T) {
			run := func(seed uint64) (order []int) {
				bubble.Run(t, seed, func(*testing.T) {
					order = choose()
					synctest.Wait()
				})
				return order
			}
			if !slices.Equal(run(1), run(1)) {
				t.Error("one seed gives two orders")
			}
			if slices.Equal(run(1), run(2)) {
				t.Error("two seeds give the same order")
			}
		})
	}
}

// mapOrder returns the order of iteration over a map with n keys.
func mapOrder[K comparable](n int, key func(int) K) (order []int) {
	m := map[K]int{}
	for i := range n {
		m[key(i)] = i
	}
	for _, i := range m {
		order = append(order, i)
	}
	return order
}
