package cli_test

import (
	"bytes"
	"context"
	"io"
	"testing"

	"ottla.dev/ottla"
	"ottla.dev/ottla/internal/cli"
	"ottla.dev/ottla/internal/cli/command"
)

// Ctrl-C ends an interactive produce while it is blocked reading the next line.
func TestInterruptEndsInteractiveProduce(t *testing.T) {
	t.Parallel()
	s := &testCluster{t, map[int]*ottla.Node{}}
	s.start(1)
	s.want("topic create typed", 0, "created typed.*", "")
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	in, typed := io.Pipe() // never closed
	ended := make(chan struct{})
	var errOutput bytes.Buffer
	go func() {
		defer close(ended)
		cli.RunContext(ctx, command.Host{
			Args: []string{"produce", "typed", "-b", s.nodes[1].Addr("PLAINTEXT")},
			In:   in,
			Out:  io.Discard,
			Err:  &errOutput,
		})
	}()
	if _, err := io.WriteString(typed, "one\n"); err != nil {
		t.Fatal(err)
	}
	s.want("consume typed -n 1", 0, "one\n", "")
	interrupt()
	<-ended
	t.Logf("%s", errOutput.String()) // not checked: the acknowledgement may or may not arrive before the interrupt
}
