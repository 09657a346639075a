package health

import "golang.org/x/sys/unix"

// clockSynchronized reports whether the system clock is synchronized, for example by NTP. It
// returns true if the state cannot be read.
func clockSynchronized() bool {
	state, err := unix.Adjtimex(&unix.Timex{})
	return err != nil || state != unix.TIME_ERROR
}
