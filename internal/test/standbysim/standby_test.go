package standbysim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
)

func TestStandbys(t *testing.T) {
	suite.Bulk(t)
	n := 2
	if suite.Full() {
		n = 50
	}
	seeds := seed.Each(n)
	covered := map[string]int{}
	for _, s := range seeds {
		t.Run(fmt.Sprint("seed ", s), func(t *testing.T) { simulate(t, s, covered, (*world).run) })
	}
	seed.RequireCoverage(t, len(seeds), covered, situations())
}

func TestASeedRepeats(t *testing.T) {
	if !bubble.Repeats(t) {
		t.Skipf("needs the seeded runtime, without -race: %s ./internal/test/standbysim", bubble.GoTest)
	}
	for _, s := range seed.Each(2) {
		first := simulate(t, s, map[string]int{}, (*world).run)
		if again := simulate(t, s, map[string]int{}, (*world).run); again != first {
			t.Errorf("two runs of seed %d differ", s)
		}
	}
}

// simulate runs a scenario in the world of a seed, and returns its journal.
func simulate(t *testing.T, s uint64, covered map[string]int, scenario func(*world)) string {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	if os.Getenv("GOGC") == "" {
		defer debug.SetGCPercent(debug.SetGCPercent(800))
	}
	r := &report{seed: s, covered: covered}
	defer r.finish(t)
	watchdog := bubble.Watchdog{Abort: func(why string) { r.abort(t, why) }}
	defer watchdog.Start()()
	bubble.Run(t, s, func(t *testing.T) {
		// A failover counts its offsets from a day in 2026, and fake time starts in 2000.
		bubble.Elapse(time.Until(time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC)))
		r.t = t
		r.start = time.Now()
		ctx, stop := context.WithCancel(context.Background())
		defer stop()
		go watchdog.Count(ctx)
		w := newWorld(r)
		defer w.close()
		scenario(w)
		// This value shows a difference between two runs even if no other line does.
		w.note("the end; the runtime's next random number is %x", rand.Uint64())
	})
	return r.journal.String()
}

func (w *world) run() {
	w.start()
	w.startLoad()
	bubble.Elapse(pick(w, 0, time.Second, 5*time.Second))
	w.create()
	w.watch()
	bubble.Elapse(pick(w, 0, time.Second, 3*time.Second))
	for range 1 + w.rng.IntN(2) {
		w.live(1 + w.rng.IntN(3))
		if w.oneIn(3) {
			w.audit()
			w.startLoad()
			bubble.Elapse(w.upTo(6 * time.Second))
		}
		if w.oneIn(3) {
			w.switchOver()
		} else {
			w.failOver()
			w.failBack()
		}
		w.startLoad()
	}
	w.live(w.rng.IntN(2))
	w.audit()
}

// live lets some things happen while the standby follows its source.
func (w *world) live(events int) {
	bubble.Elapse(w.upTo(2 * time.Second))
	for range events {
		if w.oneIn(3) {
			w.administer()
		}
		w.strike(pick(w, w.source, w.standby))
		bubble.Elapse(w.upTo(3 * time.Second))
		w.endIfFailed()
	}
}
