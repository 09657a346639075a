package sqlcmd_test

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sys/unix"
)

// startPrompt runs the command on a new pseudo-terminal, and returns a function that types keys and
// waits until a text is printed.
func startPrompt(t *testing.T, vars []string) (cmd *exec.Cmd, converse func(keys, want string)) {
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("no pseudo-terminals here: %v", err)
	}
	t.Cleanup(func() { master.Close() })
	check(t, unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0))
	n, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	check(t, err)
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|syscall.O_NOCTTY, 0)
	check(t, err)
	defer terminal.Close()
	cmd = exec.CommandContext(t.Context(), "ottla", "sql")
	cmd.Env = append(os.Environ(), vars...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	cmd.Stdin = terminal
	cmd.Stdout = terminal
	cmd.Stderr = terminal
	check(t, cmd.Start())
	out := new(screen)
	go io.Copy(out, master)
	converse = func(keys, want string) {
		t.Helper()
		out.mu.Lock()
		out.text.Reset()
		out.mu.Unlock()
		_, err := master.WriteString(keys)
		check(t, err)
		// Completion has a timeout, which a loaded machine may exceed.
		for i := 1; strings.HasSuffix(keys, "\t") && !strings.Contains(out.String(), want) && i < 6000; i++ {
			time.Sleep(10 * time.Millisecond)
			if i%300 == 0 {
				_, err = master.WriteString("\t")
				check(t, err)
			}
		}
		out.await(t, want)
		if strings.Contains(out.String(), "\x1b]") {
			t.Errorf("an escape sequence from a record reached the terminal: %q", out)
		}
	}
	out.await(t, "sql> ")
	return cmd, converse
}

func TestPrompt(t *testing.T) {
	c := newCluster(t, 1)
	check(t, c.client.ProduceSync(t.Context(), &kgo.Record{
		Topic: "t",
		Value: []byte(`{"quantity": 7, "note": "\u001b]0;x\u0007", "city": "東京"}`),
	}).FirstErr())
	c.produce(c.client, 0, make([]int64, 300)...)
	vars := environment(t, c.broker, "http://"+unusedAddr(t))
	cmd, converse := startPrompt(t, vars)
	converse("SELECT city, quantity, note\r", "...> ")
	converse(
		"FROM t LIMIT 1;\r",
		"city   quantity   note\r\n----   --------   ----------\r\n東京          7   \\x1b]0;x\\a\r\n(1 row)\r\nsql> ",
	)
	converse("SELECT nope();\r", "^^^^\r\nSQLSTATE 42883\r\nsql> ")
	converse("SELECT 'unfinished\r", "...> ")
	converse("\x03", "sql> ")
	converse("\\d\r", "\nt\r\nsql> ")
	converse("\\d t\r", "shows help\r\nsql> ")
	converse("sel\t", "SELECT")
	converse(" 41 + 1 FROM t WHERE qua\t", "quantity")
	converse(" = 7;\r", "42\r\n(1 row)\r\nsql> ")
	converse("SELECT count(*) FROM t a, t b, t c, t d, t e;\r", " records, ") // the status line
	converse("\x03", "the result is incomplete\r\nsql> ")
	converse("\x04", "\n")
	check(t, cmd.Wait())

	cmd, converse = startPrompt(t, vars)
	converse("\x1b[A\x1b[A\r", "42\r\n(1 row)\r\nsql> ")
	converse("\\q\r", "\n")
	check(t, cmd.Wait())
}
