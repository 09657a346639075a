package process_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/wait"
)

func startShell(t *testing.T, n *process.Node, script string) {
	t.Helper()
	n.Command = []string{"/bin/sh", "-c", script}
	if err := n.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Process.Kill)
}

func TestOutputIsThatOfTheLatestRun(t *testing.T) {
	n := process.NewNode(t.TempDir(), "")
	for _, word := range []string{"first", "second"} {
		startShell(t, n, "echo "+word)
		if err := n.Wait(); err != nil || n.Output() != word+"\n" {
			t.Errorf("got %q (%v), want %s", n.Output(), err, word)
		}
	}
}

func TestAWaitEndsWhenTheProcessExits(t *testing.T) {
	n := process.NewNode(t.TempDir(), "")
	startShell(t, n, "echo the reason >&2; exit 3")
	err := wait.Poll(t.Context(), wait.Limit, n.WhileRunning(func() error { return errors.New("not ready") }))
	if err == nil || !strings.Contains(err.Error(), "exit status 3") || !strings.Contains(err.Error(), "the reason") {
		t.Errorf("got %v, want the exit status and the output", err)
	}
}

func TestStopReportsAProcessThatIgnoresIt(t *testing.T) {
	n := process.NewNode(t.TempDir(), "")
	startShell(t, n, "trap '' TERM; trap 'exit 1' QUIT; echo ready; while :; do sleep 0.01; done")
	n.Await(t, "the traps", wait.True(func() bool { return n.Output() != "" }))
	if err := n.Stop(time.Millisecond); err == nil || n.Running() {
		t.Errorf("got %v, and running is %t", err, n.Running())
	}
}

func TestAClusterThatFailsToStartLeavesNoNode(t *testing.T) {
	c, err := process.NewCluster(t.TempDir(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	c[0].Command = []string{"/bin/sh", "-c", "exit 1"}
	c[1].Command = []string{"/bin/sh", "-c", "exec sleep 600"}
	if err := c.Start(t.Context()); err == nil || c[1].Running() {
		t.Errorf("got %v, and running is %t for the other node", err, c[1].Running())
	}
}
