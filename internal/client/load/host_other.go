//go:build !linux

package load

import (
	"errors"
	"time"
)

// cpuTime returns an error: reading another process's CPU time is supported only on Linux.
func cpuTime(int) (time.Duration, error) { return 0, errors.ErrUnsupported }
