package cli_test

import (
	"bytes"
	"io"
	"net"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
)

// A node that is recovering its logs accepts connections but does not respond yet. These commands
// wait for an internal request of the client, whose error does not name the node, so the command
// must name it. The timeout may expire while the client is waiting for a response or while it is
// reconnecting.
func TestErrorNamesUnresponsiveNode(t *testing.T) {
	t.Parallel()
	var lc net.ListenConfig
	l, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0") // never accepted, but the kernel completes the connections
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	addr := l.Addr().String()
	for _, line := range []string{"group list", "group delete g", "txn list"} {
		t.Run(line, func(t *testing.T) {
			t.Parallel()
			var errOutput bytes.Buffer
			args := append(strings.Fields(line), "-b", addr, "--timeout", "1s")
			code := cli.RunContext(t.Context(), command.Host{
				Args: args,
				In:   strings.NewReader(""),
				Out:  io.Discard,
				Err:  &errOutput,
			})
			got := errOutput.String()
			waited := "ottla: no response from " + addr + " within 1s"
			again := "ottla: cannot reach " + addr + ": i/o timeout"
			if code == 0 || !strings.HasPrefix(got, waited) && !strings.HasPrefix(got, again) {
				t.Errorf("%s ends with %d and says %q, want an error and %q or %q", line, code, got, waited, again)
			}
		})
	}
}
