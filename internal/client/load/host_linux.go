package load

import (
	"time"

	"golang.org/x/sys/unix"
)

// cpuTime returns the CPU time of a process from its CPU-time clock (see clock_getcpuclockid(3)).
// /proc has a resolution of 10 ms, which is too coarse for short runs.
func cpuTime(pid int) (time.Duration, error) {
	const scheduled = 2 // CPUCLOCK_SCHED; the clock ID has this type in its low bits and the inverted PID above
	var ts unix.Timespec
	err := unix.ClockGettime(int32(^pid<<3|scheduled), &ts)
	return time.Duration(ts.Nano()), err
}
