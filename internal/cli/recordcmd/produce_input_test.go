package recordcmd

import (
	"context"
	"io"
	"testing"

	"ottla.dev/ottla/internal/cli/command"
)

// If an interrupt arrives in the middle of a line, the partial line is not produced as a record.
func TestPartialLineIsNotProduced(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	in, typed := io.Pipe()
	defer typed.Close()
	go func() { _, _ = io.WriteString(typed, "one\ntw") }()
	next, err := newInput(command.Host{In: command.CancelableReader(ctx, in)}, inputFlags{input: "lines"})
	if err != nil {
		t.Fatal(err)
	}
	if r, err := next(); err != nil || string(r.Value) != "one" {
		t.Fatalf("the first line is %v, %v", r, err)
	}
	interrupt()
	if r, err := next(); err == nil {
		t.Errorf("%q is taken for a record", r.Value)
	}
}
