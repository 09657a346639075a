package cli_test

import (
	"bytes"
	"io"
	"net"
	"strings"
	"sync"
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

// Traefik closes a TLS handshake for a name without a route, but responds to plain HTTP on the same port.
func TestAGatewayWithoutARouteIsNotTakenForAnHTTPPort(t *testing.T) {
	t.Parallel()
	var lc net.ListenConfig
	l, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var served sync.WaitGroup
	t.Cleanup(served.Wait)
	t.Cleanup(func() { l.Close() })
	served.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			request := make([]byte, 1<<14)
			if n, _ := conn.Read(request); bytes.HasPrefix(request[:n], []byte("HEAD")) {
				io.WriteString(conn, "HTTP/1.0 404 Not Found\r\n\r\n")
			}
			conn.Close()
		}
	})
	var errOutput bytes.Buffer
	cli.RunContext(t.Context(), command.Host{
		Args: []string{"topic", "list", "-b", l.Addr().String(), "-X", "security.protocol=SSL"},
		In:   strings.NewReader(""),
		Out:  io.Discard,
		Err:  &errOutput,
	})
	if got := errOutput.String(); !strings.Contains(got, "a name without a route") {
		t.Errorf("the command printed %q", got)
	}
}
