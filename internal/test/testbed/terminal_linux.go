package testbed

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// StartOnTerminal starts a command on a new pseudo-terminal, and returns the other end of that.
// The caller waits for the command.
func StartOnTerminal(tb testing.TB, cmd *exec.Cmd) *os.File {
	tb.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		tb.Skipf("no pseudo-terminals here: %v", err)
	}
	tb.Cleanup(func() { _ = master.Close() })
	raw, err := master.SyscallConn() // Fd would turn off deadlines
	check(tb, err)
	var number int
	check(tb, raw.Control(func(fd uintptr) {
		check(tb, unix.IoctlSetPointerInt(int(fd), unix.TIOCSPTLCK, 0))
		number, err = unix.IoctlGetInt(int(fd), unix.TIOCGPTN)
	}))
	check(tb, err)
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	check(tb, err)
	defer terminal.Close()

	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	cmd.Stdin = terminal
	cmd.Stdout = terminal
	cmd.Stderr = terminal
	check(tb, cmd.Start())
	return master
}
