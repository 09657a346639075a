//go:build race

package codec

// raceEnabled is true under the race detector, which inflates allocations and makes size
// measurements meaningless.
const raceEnabled = true
