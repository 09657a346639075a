// Package testbed gives tests the programs that they run as processes: Ottla, of this tree or of a
// release, databases, an S3 server, Iceberg engines, and Kafka Connect on the JVM as the reference. It is
// imported only by tests and benchmarks.
//
// Every server listens on a free loopback port, keeps its data in a temporary directory, and is
// killed when its test ends. Programs that are not installed are downloaded once into the cache
// directory of ./test. A function that starts a real system calls [Require].
//
// Go reuses a test's result unless its code has changed, or a file or an environment variable that the
// test process has read while its tests ran. Go does not see what a child process reads. [Ottla],
// [CoreOttla] and [Reads] make that known, and [Start] and [Run] do so for the files that a command names.
//
// Many test binaries link this package, so it must import no connector and no large driver.
package testbed

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/suite"
)

// Timeout bounds the waits for real systems and for much data. It is long, because tests must pass on a
// loaded machine.
const Timeout = process.Timeout

// stopTimeout bounds a clean shutdown.
const stopTimeout = time.Minute

// FreeAddr returns a loopback address on which nothing listens.
func FreeAddr(tb testing.TB) string {
	tb.Helper()
	addr, err := process.FreeAddr()
	check(tb, err)
	return addr
}

// Require skips a test of a real system unless the run is a full one that may start such systems. A test
// whose name starts with TestSmoke needs no full run: it is a part's main job, which every ./test runs.
func Require(tb testing.TB) {
	tb.Helper()
	suite.System(tb)
	if !strings.HasPrefix(tb.Name(), "TestSmoke") {
		suite.Slow(tb)
	}
}

// Start runs cmd until the test ends. A failed test logs the end of its output.
func Start(tb testing.TB, cmd *exec.Cmd) *process.Process {
	tb.Helper()
	return StartWith(tb, cmd, cmd.Start)
}

// StartWith is Start with a function that calls cmd.Start, for example in a network namespace.
func StartWith(tb testing.TB, cmd *exec.Cmd, start func() error) *process.Process {
	tb.Helper()
	readsArguments(cmd)
	p, err := process.StartWith(cmd, filepath.Join(tb.TempDir(), "output"), start)
	check(tb, err)
	endWithTest(tb, p)
	return p
}

// NewCluster returns n nodes in temporary directories. They are neither configured nor started.
func NewCluster(tb testing.TB, n int) process.Cluster {
	tb.Helper()
	dirs := make([]string, n)
	for i := range dirs {
		dirs[i] = tb.TempDir()
	}
	c, err := process.NewCluster(dirs...)
	check(tb, err)
	return c
}

// StartNodes is Start for the commands of nodes. It does not wait until they are ready.
func StartNodes(tb testing.TB, nodes ...*process.Node) {
	tb.Helper()
	for _, n := range nodes {
		// Not the test's context: that is canceled before the cleanup functions run, which may need the node.
		check(tb, n.Start(context.Background()))
		endWithTest(tb, n.Process)
	}
}

func endWithTest(tb testing.TB, p *process.Process) {
	tb.Cleanup(func() {
		p.Kill()
		if tb.Failed() {
			tb.Logf("the output of %s ends:\n%s", p.Name(), p.Tail())
		}
	})
}

// Stop shuts a process down with SIGTERM, and fails the test if it does not exit.
func Stop(tb testing.TB, p *process.Process) {
	tb.Helper()
	check(tb, p.Stop(stopTimeout))
}

// Run runs a command to its end, and fails the test with its output if it fails.
func Run(tb testing.TB, cmd *exec.Cmd) string {
	tb.Helper()
	readsArguments(cmd)
	out, err := cmd.CombinedOutput()
	if err != nil {
		tb.Fatalf("%s: %v\n%s", strings.Join(cmd.Args, " "), err, out)
	}
	return string(out)
}

// readsArguments makes the files that a command names, such as testdata/client.py, known to Go's test cache.
func readsArguments(cmd *exec.Cmd) {
	for _, arg := range cmd.Args[1:] {
		if filepath.Ext(arg) == "" {
			continue
		}
		if !filepath.IsAbs(arg) {
			arg = filepath.Join(cmd.Dir, arg)
		}
		_, _ = os.Stat(arg) // the call is what Go records; the argument may be no file
	}
}

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
