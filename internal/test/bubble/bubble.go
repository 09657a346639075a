// Package bubble runs simulations in testing/synctest bubbles whose randomness comes from a seed. On the runtime of
// tools/seeded, that includes the order of goroutines, so a run repeats exactly.
//
// Only tests import this package.
package bubble

import (
	"context"
	"math"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/test/suite"
)

// GoTest is the command that runs tests on the seeded runtime, from the repository's root.
const GoTest = `go test -overlay "$(go -C tools run ./seeded)"`

const (
	// maxRunTime is the limit for one simulation, in fake time.
	maxRunTime = 20 * time.Minute
	// maxFreeze is the limit for one second of fake time, in real time.
	maxFreeze = 20 * time.Second
)

// seedable is implemented by *testing.T on the seeded runtime.
type seedable interface{ SeedNextBubble(seed uint64) }

// Repeats reports whether a seed determines a run completely. Under the race detector it does not, because sync.Pool
// drops items at random.
func Repeats(t *testing.T) bool {
	_, ok := any(t).(seedable)
	return ok && !suite.Race
}

// Run runs f in a bubble, and derives as much of its randomness from seed as the runtime allows.
func Run(t *testing.T, seed uint64, f func(*testing.T)) {
	cryptotest.SetGlobalRandom(t, seed)
	// A node sizes its buffers by the memory limit, so GOMEMLIMIT would change the run.
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(math.MaxInt64))
	if Repeats(t) {
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
		any(t).(seedable).SeedNextBubble(seed)
	}
	synctest.Test(t, f)
}

// A Watchdog ends a simulation that does not finish, or whose fake time stands still.
type Watchdog struct {
	// Abort must end the process.
	Abort   func(why string)
	seconds atomic.Int64 // of fake time
}

// Count counts fake time until ctx ends. It must be called inside the bubble.
func (w *Watchdog) Count(ctx context.Context) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		if time.Duration(w.seconds.Add(1))*time.Second > maxRunTime {
			w.Abort("the simulation is stuck")
		}
	}
}

// Start watches the count. It must be called outside the bubble, so that it runs in real time.
func (w *Watchdog) Start() (stop func()) {
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		var seen int64
		var frozen time.Duration // a sum of polls, so that a suspended process does not count as frozen
		for frozen < maxFreeze {
			select {
			case <-ctx.Done():
				return
			case <-time.After(time.Second):
			}
			frozen += time.Second
			if now := w.seconds.Load(); now != seen {
				seen = now
				frozen = 0
			}
		}
		w.Abort("fake time stands still: a goroutine spins, or waits for a sync.Mutex that is held across I/O")
	}()
	return stop
}

// Elapse advances the fake time of any bubble, and lets its goroutines do what is then due. It panics outside a bubble,
// where the time would be real.
func Elapse(d time.Duration) {
	time.Sleep(d) //nolint:forbidigo // the time is fake
	synctest.Wait()
}
