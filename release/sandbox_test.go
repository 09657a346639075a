//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

// A netns is a network namespace that the test created. It has no name, so it disappears with
// the test process, and no route to the machine's network.
type netns struct{ handle *os.File }

const threadNetns = "/proc/thread-self/ns/net"

// newNetns returns a namespace with only a loopback interface, or skips the test.
func newNetns(t *testing.T) *netns {
	t.Helper()
	if os.Geteuid() != 0 {
		suite.Missing(t, "chroot", suite.AsRoot)
	}
	n := &netns{}
	err := onThread(func() (err error) {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		if n.handle, err = os.Open(threadNetns); err != nil {
			return err
		}
		return loopbackUp()
	})
	if errors.Is(err, unix.EPERM) {
		suite.Missing(t, "network namespaces", suite.AsRoot)
	}
	check(t, err)
	t.Cleanup(func() { n.handle.Close() })
	return n
}

func loopbackUp() error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	req, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	req.SetUint16(unix.IFF_UP)
	return unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, req)
}

// onThread calls f on a locked thread and then restores the thread's network namespace.
func onThread(f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	original, err := os.Open(threadNetns)
	if err != nil {
		return err
	}
	defer original.Close()
	err = f()
	if back := unix.Setns(int(original.Fd()), unix.CLONE_NEWNET); back != nil && !errors.Is(err, unix.EPERM) {
		panic(back) // otherwise other goroutines could run on this thread in the wrong network namespace
	}
	return err
}

// do calls f in the network namespace. Sockets and processes that f creates stay in that namespace.
func (n *netns) do(f func() error) error {
	return onThread(func() error {
		if err := unix.Setns(int(n.handle.Fd()), unix.CLONE_NEWNET); err != nil {
			return err
		}
		return f()
	})
}

// dial connects to an IP address and port from inside the namespace.
func (n *netns) dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	err = n.do(func() error {
		conn, err = (&net.Dialer{Timeout: 10 * time.Second}).DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

// ip runs commands of iproute2 in the namespace.
func (n *netns) ip(t *testing.T, commands ...string) {
	t.Helper()
	for _, command := range commands {
		check(t, n.do(func() error {
			_, err := run("/", nil, "ip", strings.Fields(command)...)
			return err
		}))
	}
}

// httpGet requests url from inside network namespace n, or from the host's network if n is nil. It
// returns an error unless the status is 200.
func httpGet(n *netns, url string) error {
	transport := &http.Transport{DisableKeepAlives: true}
	if n != nil {
		transport.DialContext = n.dial
	}
	resp, err := (&http.Client{Transport: transport, Timeout: 30 * time.Second}).Get(url)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %s", url, resp.Status, body)
	}
	return nil
}

// A sandbox runs programs with their own root directory, network, user and environment, so
// that paths, ports and host names in a configuration need no changes.
type sandbox struct {
	net       *netns
	root, dir string
	user      syscall.Credential
	env       []string
}

func (s *sandbox) command(args ...string) *exec.Cmd {
	return &exec.Cmd{
		Path:        args[0],
		Args:        args,
		Dir:         s.dir,
		Env:         append([]string{"HOME=/"}, s.env...),
		SysProcAttr: &syscall.SysProcAttr{Chroot: s.root, Credential: &s.user},
	}
}

func (s *sandbox) start(t *testing.T, args ...string) *process.Process {
	t.Helper()
	cmd := s.command(args...)
	return testbed.StartWith(t, cmd, func() error { return s.net.do(cmd.Start) })
}

// exec runs a program in the sandbox to completion and returns its standard output.
func (s *sandbox) exec(stdin string, args ...string) (string, error) {
	var stdout, stderr strings.Builder
	cmd := s.command(args...)
	cmd.Stdin = strings.NewReader(stdin)
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	if err := s.net.do(cmd.Run); err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", args, err, &stdout, &stderr)
	}
	return stdout.String(), nil
}

func (s *sandbox) mustExec(t *testing.T, stdin string, args ...string) string {
	t.Helper()
	out, err := s.exec(stdin, args...)
	check(t, err)
	return out
}
