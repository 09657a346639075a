package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"testing"

	"ottla.dev/ottla/internal/test/bubble"
)

// runSeeds calls simulate with a new world for each seed, in a subtest.
func runSeeds(t *testing.T, seeds []uint64, simulate func(*world)) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	if os.Getenv("GOGC") == "" {
		defer debug.SetGCPercent(debug.SetGCPercent(800))
	}
	test := t.Name()
	for _, seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			r := &seedRun{test: test, seed: seed, repeats: bubble.Repeats(t)}
			defer r.report(t)
			r.watchdog.Abort = r.abort
			defer r.watchdog.Start()()
			bubble.Run(t, seed, func(t *testing.T) { r.run(t, simulate) })
		})
	}
}

// seedRun is one simulation, as seen from outside its bubble.
type seedRun struct {
	test     string
	seed     uint64
	repeats  bool // the seed determines the run completely
	log      atomic.Pointer[journal]
	watchdog bubble.Watchdog
}

// run runs the simulation inside the bubble, and stops the nodes afterwards.
func (r *seedRun) run(t *testing.T, simulate func(*world)) {
	w := newWorld(t, r.seed)
	r.log.Store(w.log)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go r.watchdog.Count(ctx)
	w.admin = w.client(context.Background(), "admin")
	defer w.admin.close()
	simulate(w)
	w.stopAtOnce()
	// On the seeded runtime, this value shows a difference between two runs even if no other line does.
	w.note("the end; the runtime's next random number is %x", rand.Uint64())
	if t.Failed() {
		w.noteRecords()
	}
}

// abort ends the process with the stacks of all goroutines.
func (r *seedRun) abort(why string) {
	r.saveJournal()
	debug.SetTraceback("all")
	panic(fmt.Sprintf("seed %d: %s; see %s\n%s", r.seed, why, r.journalPath(), r.howToRepeat()))
}

// report saves the journal if it is needed. For a failed run it prints a line that starts with
// FAILED, so that grep can summarize a long run.
func (r *seedRun) report(t *testing.T) {
	if t.Failed() || os.Getenv("OTTLA_SIM_LOG") != "" {
		r.saveJournal()
	}
	if !t.Failed() {
		return
	}
	if first := r.log.Load().first.Load(); first != nil {
		fmt.Printf("FAILED seed %d: %.400s\n", r.seed, *first)
	}
	t.Logf("the journal is in %s\n%s", r.journalPath(), r.howToRepeat())
}

// howToRepeat returns the command that runs the seed again, with an explanation.
func (r *seedRun) howToRepeat() string {
	if r.repeats {
		return fmt.Sprintf("to repeat this run exactly:\nOTTLA_SEED=%d %s -run '^%s$' ./internal/test/sim",
			r.seed, bubble.GoTest, r.test)
	}
	return fmt.Sprintf("keep the journal: this run was not on the seeded runtime, so it cannot be repeated exactly. "+
		"To try its seed many times:\nOTTLA_SEED=%[1]d go test -run '^%[3]s$' -count 200 -failfast ./internal/test/sim\n"+
		"To search for a failure that repeats:\n"+
		"OTTLA_SEED=%[1]d OTTLA_SEEDS=200 %[2]s -run '^%[3]s$' -timeout 1h -failfast ./internal/test/sim",
		r.seed, bubble.GoTest, r.test)
}

func (r *seedRun) journalPath() string { return path.Join(os.TempDir(), journalName(r.test, r.seed)) }

func journalName(test string, seed uint64) string {
	return fmt.Sprintf("ottla-sim-%s-%d.log", test, seed)
}

func (r *seedRun) saveJournal() {
	j := r.log.Load()
	j.mu.Lock()
	defer j.mu.Unlock()
	_ = os.WriteFile(r.journalPath(), j.buf.Bytes(), 0o644)
}
