// Package process runs programs and clusters of nodes as child processes, for tests and benchmarks.
//
// A [Process] is one run of a program, whose output goes to a file. A [Node] is an Ottla or Apache Kafka
// node, which keeps its addresses and its directory across such runs, and a [Cluster] is a set of nodes
// that form a quorum:
//
//	c, err := process.NewCluster(dir1, dir2, dir3)
//	err = c.Configure("min.insync.replicas=2")
//	for _, n := range c {
//		n.Command = []string{"ottla", "serve", n.Properties}
//	}
//	err = c.Start(ctx)
//	c[0].Kill()
//	err = c[0].Start(ctx)
//
// The package does not import testing, because the programs in bench use it. Tests start processes through
// internal/test/testbed, which ends them with the test. The methods of a Process are safe for concurrent
// use; starting a Node is not.
package process

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"ottla.dev/ottla/internal/sys/loopback"
	"ottla.dev/ottla/internal/test/wait"
)

// Timeout bounds a wait for a process. On a busy machine, Apache Kafka can take over a minute to start.
const Timeout = 5 * time.Minute

const (
	tailBytes = 6000
	// stackDumpTime is how long a hanging process gets to print its stacks. A JVM does not exit after that.
	stackDumpTime = 5 * time.Second
)

// addrs is shared by all callers, so that none gets the port of another's stopped server.
var addrs loopback.Addrs

// FreeAddr returns a loopback address on which nothing listens.
func FreeAddr() (string, error) { return addrs.Free() }

// Accepts returns nil if a TCP connection to addr succeeds.
func Accepts(addr string) error {
	conn, err := net.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return err
	}
	return conn.Close()
}

// Process is a program that has been started.
type Process struct {
	Cmd     *exec.Cmd
	Started time.Time

	log       string
	logOffset int64 // where the output of this process starts in log
	done      chan struct{}
	err       error // valid once done is closed
}

// Start starts cmd, and appends its stdout and stderr to the file log.
func Start(cmd *exec.Cmd, log string) (*Process, error) { return StartWith(cmd, log, cmd.Start) }

// StartWith is Start with a function that calls cmd.Start, for example in a network namespace.
func StartWith(cmd *exec.Cmd, log string, start func() error) (*Process, error) {
	out, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	defer out.Close() // the child has its own descriptor
	offset, err := out.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, err
	}
	cmd.Stdout = out
	cmd.Stderr = out
	DieWithParent(cmd)
	p := &Process{Cmd: cmd, Started: time.Now(), log: log, logOffset: offset, done: make(chan struct{})}
	if err := start(); err != nil {
		return nil, err
	}
	go func() {
		p.err = cmd.Wait()
		close(p.done)
	}()
	return p, nil
}

// Name returns the name of the program.
func (p *Process) Name() string { return filepath.Base(p.Cmd.Path) }

// PID returns the process ID.
func (p *Process) PID() int { return p.Cmd.Process.Pid }

// Done returns a channel that is closed when the process has exited.
func (p *Process) Done() <-chan struct{} { return p.done }

// Running reports whether the process has not exited. A paused process is running.
func (p *Process) Running() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// Wait waits until the process has exited, and returns nil if its exit code is 0.
func (p *Process) Wait() error {
	<-p.done
	return p.err
}

// Send sends a signal without waiting for its effect. It does nothing if the process has exited.
func (p *Process) Send(sig os.Signal) { _ = p.Cmd.Process.Signal(sig) }

// Pause suspends the process, like a stall of its machine.
func (p *Process) Pause() { p.Send(syscall.SIGSTOP) }

// Resume continues a paused process.
func (p *Process) Resume() { p.Send(syscall.SIGCONT) }

// End sends a signal and waits until the process has exited.
func (p *Process) End(sig os.Signal) {
	p.Send(sig)
	<-p.done
}

// Kill ends the process with SIGKILL, so that it cannot write anything more.
func (p *Process) Kill() { p.End(syscall.SIGKILL) }

// Stop ends the process with SIGTERM. If it still runs after limit, Stop has it print its stacks, kills
// it and returns an error. Wait returns the exit status.
func (p *Process) Stop(limit time.Duration) error {
	p.Send(syscall.SIGTERM)
	if p.exitsWithin(limit) {
		return nil
	}
	p.Send(syscall.SIGQUIT) // both Go and Java print their stacks
	if !p.exitsWithin(stackDumpTime) {
		p.Kill()
	}
	return fmt.Errorf("%s was still running %v after SIGTERM", p.Name(), limit)
}

func (p *Process) exitsWithin(limit time.Duration) bool {
	select {
	case <-p.done:
		return true
	case <-time.After(limit):
		return false
	}
}

// Output returns what the process has written to stdout and stderr.
func (p *Process) Output() string {
	text, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	return string(text[min(p.logOffset, int64(len(text))):])
}

// Tail returns the end of Output, for an error message.
func (p *Process) Tail() string {
	text := p.Output()
	return text[max(0, len(text)-tailBytes):]
}

// WhileRunning adapts try for the package wait, so that the wait fails as soon as the process has exited.
func (p *Process) WhileRunning(try func() error) func() error {
	return func() error {
		if !p.Running() {
			return wait.Stop(fmt.Errorf("%s has exited (%v); its output ends:\n%s",
				p.Name(), p.Cmd.ProcessState, p.Tail()))
		}
		return try()
	}
}

// Await waits until try succeeds. It fails the test after Timeout, or as soon as the process has exited.
func (p *Process) Await(t wait.T, what string, try func() error) {
	t.Helper()
	wait.Within(t, Timeout, what, p.WhileRunning(try))
}

// AwaitListener is Await for a listener at addr.
func (p *Process) AwaitListener(t wait.T, addr string) {
	t.Helper()
	p.Await(t, "a listener at "+addr, func() error { return Accepts(addr) })
}
