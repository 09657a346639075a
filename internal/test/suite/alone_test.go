package suite_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
)

// outcomeVariable tells TestAloneSubject how to end.
const outcomeVariable = "OTTLA_TEST_OUTCOME"

// TestAloneSubject is the test that TestAloneReportsTheResultOfItsProcess observes.
func TestAloneSubject(t *testing.T) {
	siblingRan := false
	t.Run("name (1) of a sibling", func(*testing.T) { siblingRan = true })
	t.Run("name (1)", func(t *testing.T) {
		if !suite.Alone(t) {
			return
		}
		if siblingRan {
			t.Error("another test ran in this process")
		}
		switch os.Getenv(outcomeVariable) {
		case "FAIL":
			t.Error("as requested")
		case "SKIP":
			t.Skip("as requested")
		}
	})
}

func TestAloneReportsTheResultOfItsProcess(t *testing.T) {
	for _, outcome := range []string{"PASS", "FAIL", "SKIP"} {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^TestAloneSubject$")
		cmd.Env = append(os.Environ(), outcomeVariable+"="+outcome)
		out, _ := cmd.CombinedOutput() // the output has the result
		// The lines of the inner process are indented further.
		if !strings.Contains(string(out), "\n    --- "+outcome+": TestAloneSubject/name_(1) (") {
			t.Errorf("want %s:\n%s", outcome, out)
		}
	}
}
