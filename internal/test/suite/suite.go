// Package suite decides which tests a run includes, and gives a test that needs it a process of its own.
//
// A plain `go test ./...` runs every test that needs only Go and has no marker. A test that needs
// more starts with one of these markers, and ./test sets the variables that enable them:
//
//	Slow     takes more than a few seconds       OTTLA_TEST_FULL=1
//	System   needs a program other than Go       OTTLA_TEST_SYSTEMS=1
//	Bulk     is slow under the race detector     OTTLA_TEST_FULL=1, or no race detector
//
// The settings are environment variables, not flags, because a command can then name packages that
// do not import this one. Go's test cache keeps a separate result for each setting that a test reads.
//
// Only tests and their support packages import this package.
package suite

import (
	"os"
	"testing"
)

// Full reports whether the run includes the slow tests. A test that scales its work, such as its
// number of seeds, does more if it is true.
func Full() bool { return os.Getenv("OTTLA_TEST_FULL") != "" }

// Systems reports whether tests may install and start programs other than Go and Ottla.
func Systems() bool { return os.Getenv("OTTLA_TEST_SYSTEMS") != "" }

// Slow skips a test that takes more than a few seconds, unless the run is a full one.
func Slow(tb testing.TB) {
	tb.Helper()
	if !Full() {
		tb.Skip("slow: runs in ./test full")
	}
}

// System skips a test that needs a real system, such as a database or a Java client, unless the run allows those.
func System(tb testing.TB) {
	tb.Helper()
	if !Systems() {
		tb.Skip("needs a real system: runs in ./test full, or with OTTLA_TEST_SYSTEMS=1")
	}
}

// Bulk skips a test under the race detector, unless the run is a full one. It marks tests of much
// data, many crash states or many password hashes, which the detector makes ten times slower.
func Bulk(tb testing.TB) {
	tb.Helper()
	if Race && !Full() {
		tb.Skip("slow under the race detector: runs there in ./test raceslow")
	}
}

// AsRoot is the remedy for a missing privilege.
const AsRoot = "run the tests with sudo, on Linux and outside a restricted container"

// Missing skips a test because it needs a program or a privilege that it cannot get from
// here. remedy is the command that helps. ./test recognizes the message, and ends with "incomplete".
func Missing(tb testing.TB, program, remedy string) {
	tb.Helper()
	tb.Skipf("missing %s: %s", program, remedy)
}
