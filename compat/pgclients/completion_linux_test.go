package pgclients_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ottla.dev/ottla/internal/test/testbed"
)

// startOnTerminal runs a command on a new pseudo-terminal, and returns the other end of that.
func startOnTerminal(t *testing.T, cmd *exec.Cmd) *os.File {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("no pseudo-terminals here: %v", err)
	}
	t.Cleanup(func() { _ = master.Close() })
	raw, err := master.SyscallConn() // Fd would turn off deadlines
	check(t, err)
	var number int
	check(t, raw.Control(func(fd uintptr) {
		check(t, unix.IoctlSetPointerInt(int(fd), unix.TIOCSPTLCK, 0))
		number, err = unix.IoctlGetInt(int(fd), unix.TIOCGPTN)
	}))
	check(t, err)
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	check(t, err)
	defer terminal.Close()

	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	cmd.Stdin = terminal
	cmd.Stdout = terminal
	cmd.Stderr = terminal
	check(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the test's context has killed it
	return master
}

func TestPsqlCompletion(t *testing.T) {
	const clearLine = "\x15"
	const bell = "\a" // it interrupts an ambiguous completion
	psql := testbed.Program(t, "psql")
	s := startServers(t)
	cmd := exec.CommandContext(t.Context(), psql, "--no-psqlrc", s.ottla)
	cmd.Env = append(os.Environ(), "TERM=dumb", "PSQL_HISTORY="+os.DevNull)
	terminal := startOnTerminal(t, cmd)

	for _, step := range []struct{ keys, want string }{
		{"", "ottla="},
		{"SELECT * FROM cus\t", "tomers"},
		{"SELECT * FROM public.cus\t", "tomers"},
		{"SELECT * FROM \"Ord\t", `erLines"`},
		{"SELECT * FROM information_schema.colu\t", "column"},
		{"SELECT * FROM customers WHERE bal\t", "ance"},
		{"INSERT INTO customers (joi\t", "ned"},
		{"\\dt cus\t", "tomers"},
	} {
		_, err := terminal.WriteString(clearLine + step.keys)
		check(t, err)
		check(t, terminal.SetReadDeadline(time.Now().Add(time.Minute)))
		screen := ""
		for buf := make([]byte, 1024); !strings.Contains(screen, step.want); {
			n, err := terminal.Read(buf)
			if err != nil {
				t.Fatalf("after %q, psql printed %q, which lacks %q: %v", step.keys, screen, step.want, err)
			}
			screen += strings.ReplaceAll(string(buf[:n]), bell, "")
		}
	}
}
