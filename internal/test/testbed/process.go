// Package testbed starts the real systems that connectors are tested against: databases, and
// Kafka Connect on the JVM as the reference. It is imported only by tests and benchmarks.
//
// Every server listens on a free loopback port, keeps its data in a temporary directory, and is
// killed when its test ends. Programs that are not installed are downloaded once into the cache
// directory of ./test. A function that starts a server skips its test under -short.
package testbed

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"ottla.dev/ottla/internal/sys/loopback"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
)

// Timeout bounds every wait. It is long, because tests must pass on a loaded machine.
const Timeout = 5 * time.Minute

// addrs is shared by all tests of a process, so that none gets the port of another's stopped server.
var addrs loopback.Addrs

// FreeAddr returns a loopback address on which nothing listens.
func FreeAddr(tb testing.TB) string {
	tb.Helper()
	addr, err := addrs.Free()
	check(tb, err)
	return addr
}

// Require skips a test of a real system unless the run is a full one that may start such systems.
// ./test runs the main job of each part with both settings.
func Require(tb testing.TB) {
	tb.Helper()
	suite.System(tb)
	suite.Slow(tb)
}

// Process is a running program.
type Process struct {
	Cmd    *exec.Cmd
	log    string
	exited chan struct{}
}

// Start runs cmd until the test ends. A failed test logs the end of its output.
func Start(tb testing.TB, cmd *exec.Cmd) *Process {
	tb.Helper()
	p := &Process{Cmd: cmd, log: filepath.Join(tb.TempDir(), "output"), exited: make(chan struct{})}
	out, err := os.Create(p.log)
	check(tb, err)
	defer out.Close()
	cmd.Stdout = out
	cmd.Stderr = out
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	killWithParent(cmd.SysProcAttr)
	check(tb, cmd.Start())
	go func() {
		_ = cmd.Wait() // the result is in cmd.ProcessState
		close(p.exited)
	}()
	tb.Cleanup(func() {
		p.Kill()
		text := p.Output()
		if tb.Failed() {
			tb.Logf("the output of %s ends:\n%s", filepath.Base(cmd.Path), text[max(0, len(text)-6000):])
		}
	})
	return p
}

// Signal sends a signal and waits until the process has exited.
func (p *Process) Signal(sig os.Signal) {
	_ = p.Cmd.Process.Signal(sig) // fails only if it has exited
	<-p.exited
}

// Kill ends the process with SIGKILL.
func (p *Process) Kill() { p.Signal(syscall.SIGKILL) }

// Output returns what the process has written to stdout and stderr.
func (p *Process) Output() string {
	text, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// Await waits until try succeeds, and fails at once if the process exits.
func (p *Process) Await(tb testing.TB, what string, try func() error) {
	tb.Helper()
	wait.Within(tb, Timeout, what, func() error {
		select {
		case <-p.exited:
			tb.Fatalf("%s exited (%v) before %s", p.Cmd.Path, p.Cmd.ProcessState, what)
		default:
		}
		return try()
	})
}

// Run runs a command to its end, and fails the test with its output if it fails.
func Run(tb testing.TB, cmd *exec.Cmd) string {
	tb.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil {
		tb.Fatalf("%s: %v\n%s", strings.Join(cmd.Args, " "), err, out)
	}
	return string(out)
}

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
