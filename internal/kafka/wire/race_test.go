//go:build race

package wire

// raceEnabled is true under the race detector, which makes sync.Pool drop buffers at random.
const raceEnabled = true
