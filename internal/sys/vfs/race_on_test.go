//go:build race

package vfs

// raceDetector reports whether the race detector is enabled. If it is, sync.Pool randomly drops
// items.
const raceDetector = true
