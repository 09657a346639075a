package load

import (
	"time"

	"golang.org/x/sys/unix"
)

// nap sleeps for less than two milliseconds, to some ten microseconds exactly, or less if
// a signal comes.
func nap(d time.Duration) {
	ts := unix.NsecToTimespec(int64(d))
	_ = unix.Nanosleep(&ts, nil)
}

// cpuTime is what a process has used, by its own clock (clock_getcpuclockid(3)). /proc counts
// in steps of 10 ms, which is a tenth of a short run.
func cpuTime(pid int) (time.Duration, error) {
	const scheduled = 2 // the kind of clock, below the complement of the id
	var ts unix.Timespec
	err := unix.ClockGettime(int32(^pid<<3|scheduled), &ts)
	return time.Duration(ts.Nano()), err
}
