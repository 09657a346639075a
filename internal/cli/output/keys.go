package output

import (
	"bytes"
	"context"
	"io"
	"os"

	"golang.org/x/term"
)

// QuitOnKey returns a context that is canceled when the user presses q, Ctrl-C or Ctrl-D, if in is a
// terminal. The terminal is in raw mode until restore is called. One read of in may outlast that call.
func QuitOnKey(ctx context.Context, in io.Reader) (_ context.Context, restore func()) {
	f, ok := in.(*os.File)
	if !ok {
		return ctx, func() {}
	}
	state, err := term.MakeRaw(int(f.Fd()))
	if err != nil { // not a terminal
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		for keys := make([]byte, 64); ctx.Err() == nil; {
			if n, err := f.Read(keys); err != nil || bytes.ContainsAny(keys[:n], "qQ\x03\x04") {
				return
			}
		}
	}()
	return ctx, func() {
		cancel()
		_ = term.Restore(int(f.Fd()), state)
	}
}
