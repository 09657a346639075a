package streamstest

import (
	"fmt"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// callTimeout is how long a write waits for the next result of a streams.Call. On a cluster a failing call is retried
// without end, but a test should fail with the call's error.
const callTimeout = 30 * time.Second

// awaitCalls makes a driver wait for the calls that run in the background.
func awaitCalls(cfg *driver.Config) {
	woken := wakeup.New()
	var last atomic.Pointer[error]
	cfg.Wake = woken.Raise
	cfg.Report = func(err error) { last.Store(&err) }
	cfg.Await = func() error {
		select {
		case <-woken:
			return nil
		case <-time.After(callTimeout):
		}
		if err := last.Load(); err != nil {
			return fmt.Errorf("a call has been retried for %v; streams.Permanent marks a fault of the record: %w",
				callTimeout, *err)
		}
		return fmt.Errorf("no call has returned for %v", callTimeout)
	}
}
