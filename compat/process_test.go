package compat_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/wait"
)

// A process is one running program whose output goes to a file.
type process struct {
	cmd  *exec.Cmd
	log  string        // path of the output file
	done chan struct{} // closed when the process has ended
	err  error         // the exit status; read only after done is closed
}

// launch starts a program. The process is always killed when the test ends.
func launch(t *testing.T, log string, name string, args ...string) *process {
	t.Helper()
	out, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close() // the child has its own descriptor
	p := &process{cmd: exec.Command(name, args...), log: log, done: make(chan struct{})}
	p.cmd.Stdout = out
	p.cmd.Stderr = out
	dieWithParent(p.cmd)
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		p.err = p.cmd.Wait()
		close(p.done)
	}()
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the output of %s ends:\n%s", name, p.tail())
		}
		p.kill()
	})
	return p
}

func (p *process) pid() int { return p.cmd.Process.Pid }

func (p *process) signal(s os.Signal) { _ = p.cmd.Process.Signal(s) } // fails only if the process has exited

// kill sends SIGKILL, so the process cannot write anything more.
func (p *process) kill() {
	p.signal(syscall.SIGKILL)
	<-p.done
}

// stop shuts the process down gracefully and waits for it to exit.
func (p *process) stop(t *testing.T) {
	t.Helper()
	p.signal(syscall.SIGTERM)
	select {
	case <-p.done:
	case <-time.After(time.Minute):
		p.signal(syscall.SIGQUIT) // both Go and Java print stack traces
		select {
		case <-p.done:
		case <-time.After(5 * time.Second):
		}
		t.Fatal("still running a minute after SIGTERM")
	}
}

// output returns all that the process has written.
func (p *process) output() string {
	b, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	return string(b)
}

// tail returns the end of the output, for a test's log.
func (p *process) tail() string {
	text := p.output()
	return text[max(0, len(text)-4000):]
}

// startTimeout limits the start of a server. On a busy machine, Apache Kafka can take over a minute.
const startTimeout = 3 * time.Minute

// awaitPort waits until addr accepts connections.
func (p *process) awaitPort(t *testing.T, addr string) {
	t.Helper()
	wait.Within(t, startTimeout, "the port", func() error {
		select {
		case <-p.done:
			t.Fatalf("%s ended before it listened at %s: %v", p.cmd.Path, addr, p.err)
		default:
		}
		c, err := net.DialTimeout("tcp", addr, time.Second)
		if err != nil {
			return err
		}
		return c.Close()
	})
}

// freeAddr returns an unused loopback address.
func freeAddr(t *testing.T) string {
	t.Helper()
	addr, err := run.free.Free()
	if err != nil {
		t.Fatal(err)
	}
	return addr
}

// output runs a program to completion and returns its stdout.
func output(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := try(name, args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// longest is the timeout for programs that are expected to exit.
const longest = 20 * time.Minute

// fetch runs a program that downloads something, with retries, because networks and registries
// sometimes fail or hang. The program keeps its downloads between attempts.
func fetch(name string, args ...string) (err error) {
	for range 4 {
		if _, err = tryFor(5*time.Minute, name, args...); err == nil {
			return nil
		}
	}
	return err
}

// try is like output, for programs that may fail. The error includes the end of stderr.
func try(name string, args ...string) (string, error) { return tryFor(longest, name, args...) }

func tryFor(limit time.Duration, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.WaitDelay = 5 * time.Second // child processes may keep the output pipes open
	dieWithParent(cmd)
	var stdout, stderr bytes.Buffer
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		said := strings.TrimSpace(stderr.String() + stdout.String())
		return stdout.String(), fmt.Errorf(
			"%s %s: %w\n%s", filepath.Base(name), strings.Join(args, " "), err, said[max(0, len(said)-4000):],
		)
	}
	return stdout.String(), nil
}
