package command

import (
	"context"
	"io"
)

// CancelableReader returns a reader of in that fails with ctx's error once ctx is canceled. It does not return
// io.EOF then, because the last line may be incomplete. A blocked terminal read cannot be canceled,
// so a goroutine does the reading and may stay blocked until the program exits.
func CancelableReader(ctx context.Context, in io.Reader) io.Reader {
	r, w := io.Pipe()
	context.AfterFunc(ctx, func() { _ = w.CloseWithError(ctx.Err()) })
	go func() {
		_, err := io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{in}, make([]byte, inputBuffer))
		_ = w.CloseWithError(err)
	}()
	return r
}

// inputBuffer is the size of the input read buffer, in bytes.
const inputBuffer = 64 << 10
