package pgclients_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/testbed"
)

func TestPsqlCompletion(t *testing.T) {
	const clearLine = "\x15"
	const bell = "\a" // it interrupts an ambiguous completion
	psql := testbed.Program(t, "psql")
	s := startServers(t)
	cmd := exec.CommandContext(t.Context(), psql, "--no-psqlrc", s.ottla)
	cmd.Env = append(os.Environ(), "TERM=dumb", "PSQL_HISTORY="+os.DevNull)
	terminal := testbed.StartOnTerminal(t, cmd)
	t.Cleanup(func() { _ = cmd.Wait() }) // the test's context has killed it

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
