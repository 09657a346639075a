package vfs

import "time"

// Timers sleeps with the precision of Go's timers.
type Timers struct{}

// Sleep waits for d.
func (*Timers) Sleep(d time.Duration) { <-time.After(d) }

// Close does nothing.
func (*Timers) Close() {}
