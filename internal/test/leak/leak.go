// Package leak detects goroutines that tests leave running.
//
// A leaked goroutine never exits, whereas one that a loaded machine has not scheduled yet
// eventually does. This package therefore gives goroutines a minute to exit, where goleak alone
// gives them half a second.
//
// Only tests import it.
package leak

import (
	"context"
	"testing"
	"time"

	"go.uber.org/goleak"

	"ottla.dev/ottla/internal/test/wait"
)

// Main runs a package's tests and exits the process, with a failure if goroutines are left.
func Main(m *testing.M) { goleak.VerifyTestMain(waitingMain{m}) }

type waitingMain struct{ *testing.M }

func (p waitingMain) Run() int {
	code := p.M.Run()
	if code == 0 {
		_ = await() // goleak checks again and reports any leak
	}
	return code
}

// Check fails the test if goroutines started after this call are still running at its end.
func Check(t testing.TB) {
	t.Helper()
	ignore := goleak.IgnoreCurrent()
	t.Cleanup(func() {
		if err := await(ignore); err != nil {
			t.Error(err)
		}
	})
}

// await waits up to a minute for goroutines to exit, and returns an error that lists the remaining
// ones.
func await(ignore ...goleak.Option) error {
	return wait.Poll(context.Background(), time.Minute, func() error { return goleak.Find(ignore...) })
}
