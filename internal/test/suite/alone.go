package suite

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"
)

// aloneVariable is set in a process that Alone has started.
const aloneVariable = "OTTLA_TEST_ALONE"

// Alone gives a test a process of its own. It is for tests that count the allocations, the heap or the
// goroutines of the whole process, to which other tests add. Such a test starts with:
//
//	if !suite.Alone(t) {
//		return
//	}
//
// Alone runs the test binary again for only this test, makes that result the result of t, and returns
// false. In the new process, it returns true.
func Alone(t *testing.T) bool {
	t.Helper()
	if os.Getenv(aloneVariable) != "" {
		return true
	}
	// Go's test cache sees only the variables that this process reads.
	Full()
	Systems()

	binary, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), binary, aloneFlags(t)...) //nolint:gosec // the running test binary
	// ./test raises GOGC to save time. A heap limit that includes uncollected garbage holds only with Go's default.
	cmd.Env = append(os.Environ(), aloneVariable+"=1", "GOGC=100")
	out, err := cmd.CombinedOutput()
	ended := func(result string) bool {
		return strings.Contains(string(out), fmt.Sprintf("--- %s: %s (", result, t.Name()))
	}
	switch {
	case err != nil:
		t.Fatalf("in its own process: %v\n%s", err, out)
	case ended("SKIP"):
		t.Skipf("in its own process:\n%s", out)
	case !ended("PASS"):
		t.Fatalf("its own process did not run the test:\n%s", out)
	}
	t.Logf("in its own process:\n%s", out)
	return false
}

// aloneFlags returns the flags with which the test binary runs only t.
func aloneFlags(t *testing.T) []string {
	var levels []string
	for name := range strings.SplitSeq(t.Name(), "/") {
		levels = append(levels, "^"+regexp.QuoteMeta(name)+"$")
	}
	flags := []string{"-test.v", "-test.run=" + strings.Join(levels, "/")}
	if deadline, ok := t.Deadline(); ok {
		// A process that hangs must print its stacks before this one is ended.
		flags = append(flags, fmt.Sprint("-test.timeout=", time.Until(deadline)*9/10))
	}
	// This process reports the coverage of all processes that write to its directory.
	if dir := flag.Lookup("test.gocoverdir"); dir != nil && dir.Value.String() != "" {
		flags = append(flags, "-test.gocoverdir="+dir.Value.String())
	}
	return flags
}
