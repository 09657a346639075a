//go:build !linux

package load

import (
	"errors"
	"time"
)

// nap sleeps for less than two milliseconds, as exactly as Go's timers do.
func nap(d time.Duration) { time.Sleep(d) }

// cpuTime is what a process has used; only Linux tells.
func cpuTime(int) (time.Duration, error) { return 0, errors.ErrUnsupported }
