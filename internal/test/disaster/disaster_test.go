package disaster

import (
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
)

func TestDisasters(t *testing.T) {
	suite.Bulk(t)
	n := 5
	if suite.Full() {
		n = 100
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	if os.Getenv("GOGC") == "" {
		defer debug.SetGCPercent(debug.SetGCPercent(800))
	}
	seeds := seed.Each(n)
	covered := map[string]int{}
	for _, s := range seeds {
		t.Run(fmt.Sprint("seed ", s), func(t *testing.T) {
			cryptotest.SetGlobalRandom(t, s)
			synctest.Test(t, func(t *testing.T) { newWorld(t, s, covered).run() })
		})
	}
	seed.RequireCoverage(t, len(seeds), covered, situations())
}

// A world is the run of one seed. One goroutine takes the steps; only the methods of its report are for others too.
type world struct {
	*report
	t      *testing.T
	seed   uint64
	rng    *rand.Rand
	ledger *ledger

	histories []*cluster
	// production is the cluster that the users rely on, or did until it was lost.
	production *cluster
	// rehearsal runs beside it, or is nil.
	rehearsal *cluster

	meanings meanings
	names    int // of topics, records, producers and schemas
	// outageEnd is when the last outage ends. calmFrom is when no call that it has delayed is under way any more.
	outageEnd, calmFrom time.Time
}

func newWorld(t *testing.T, seed uint64, covered map[string]int) *world {
	// A restore counts its offsets from a day in 2026, and fake time starts in 2000.
	time.Sleep(time.Until(time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC)))
	r := &report{t: t, covered: covered}
	t.Cleanup(func() { r.print(seed) })
	return &world{
		report:   r,
		t:        t,
		seed:     seed,
		rng:      rand.New(rand.NewPCG(seed, 0)),
		ledger:   newLedger(r),
		meanings: meanings{},
	}
}

func (w *world) run() {
	defer func() {
		w.ledger.store.Heal()
		for _, c := range w.histories {
			c.destroy()
		}
		time.Sleep(longestOutage) // for the writes that take effect late
	}()
	w.production = w.startEmpty("")
	for range 2 + w.rng.IntN(2) {
		w.live(w.production, 5+w.rng.IntN(8))
		if w.oneIn(3) {
			w.rehearse()
			w.live(w.production, 4+w.rng.IntN(6))
		}
		w.loseProduction()
		if w.rehearsal != nil && w.oneIn(2) {
			w.endRehearsal()
		}
	}
	w.live(w.production, 2)
	w.audit(w.production)
	w.endRehearsal()
	w.verifyAllPoints()
}

// live takes some steps with a cluster, and with the rehearsal beside it.
func (w *world) live(c *cluster, steps int) {
	for range steps {
		w.step(c)
		if w.rehearsal != nil && w.oneIn(2) {
			w.step(w.rehearsal)
		}
		if w.t.Failed() {
			w.t.FailNow()
		}
	}
}

// loseProduction destroys all disks of the real cluster, and replaces it.
func (w *world) loseProduction() {
	lost := w.production
	switch w.rng.IntN(6) {
	case 0:
		w.duringBackup(lost, func() { w.destroy(lost) })
	case 1:
		w.destroy(lost)
	default:
		w.backUp(lost)
		w.write(lost) // uses offsets that no point has
		w.destroy(lost)
	}
	if w.oneIn(3) {
		empty := w.startEmpty(lost.clusterID)
		w.live(empty, 2+w.rng.IntN(4))
		w.backUp(empty)
		w.count(emptyRestarts)
		if w.oneIn(4) {
			w.production = empty
			return
		}
		w.destroy(empty)
	}
	if w.production = w.restore(false); w.production == nil {
		w.production = w.startEmpty(lost.clusterID)
	}
}

func (w *world) rehearse() {
	w.endRehearsal()
	w.backUp(w.production)
	w.rehearsal = w.restore(true)
}

func (w *world) endRehearsal() {
	if w.rehearsal == nil {
		return
	}
	w.audit(w.rehearsal)
	w.rehearsal.destroy()
	w.rehearsal = nil
}

func (w *world) destroy(c *cluster) {
	w.note("%s loses all its disks", c.name)
	w.count(totalLosses)
	c.destroy()
}

func (w *world) oneIn(n int) bool { return w.rng.IntN(n) == 0 }

// upTo returns a random duration.
func (w *world) upTo(limit time.Duration) time.Duration {
	return time.Duration(w.rng.Int64N(int64(limit)))
}

func pick[T any](w *world, choices ...T) T { return choices[w.rng.IntN(len(choices))] }

// newName returns a name that no cluster has used, and that is no part of another one.
func (w *world) newName(kind string) string {
	w.names++
	return fmt.Sprintf("%s%05d", kind, w.names)
}

func (w *world) check(err error, what string) {
	w.t.Helper()
	if err != nil {
		w.fatal("%s: %v", what, err)
	}
}

// A report collects the events of a seed, and prints them if it fails.
type report struct {
	t *testing.T

	mu      sync.Mutex
	covered map[string]int
	journal []string
	first   string // violation
}

func (r *report) note(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.journal = append(r.journal, time.Now().Format("15:04:05.000 ")+fmt.Sprintf(format, args...))
}

func (r *report) count(situation string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.covered[situation]++
}

func (r *report) violation(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	r.note("VIOLATION %s", text)
	r.t.Fail()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.first == "" {
		r.first = text
	}
}

// fatal is for the goroutine that takes the steps.
func (r *report) fatal(format string, args ...any) {
	r.violation(format, args...)
	r.t.FailNow()
}

// print starts with a line that lets grep summarize a long run.
func (r *report) print(seed uint64) {
	if !r.t.Failed() {
		return
	}
	fmt.Printf("FAILED seed %d: %.400q\n", seed, r.first)
	for _, line := range r.journal {
		fmt.Fprintln(r.t.Output(), line)
	}
	r.t.Logf("to try this seed again:\nOTTLA_SEED=%d go test -count 20 -failfast ./internal/test/disaster", seed)
}
