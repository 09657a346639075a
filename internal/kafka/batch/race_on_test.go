//go:build race

package batch

// raceDetector is true under the race detector, which makes sync.Pool drop items at random.
const raceDetector = true
