package command

import (
	"context"
	"fmt"
	"io"
	"os"

	"ottla.dev/ottla/internal/text/textfile"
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

const maxInputFile = 4 << 20

// ReadInput reads a user's small file, or standard input for "-".
func ReadInput(h Host, name string) ([]byte, error) {
	in := h.In
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		in = f
	}
	text, err := io.ReadAll(io.LimitReader(in, maxInputFile+1))
	if len(text) > maxInputFile {
		err = fmt.Errorf("the file is larger than %d MiB", maxInputFile>>20)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return text, nil
}

// ReadText is ReadInput for text.
func ReadText(h Host, name string) ([]byte, error) {
	text, err := ReadInput(h, name)
	if err != nil {
		return nil, err
	}
	if text, err = textfile.Decode(text); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return text, nil
}

// Interruptible returns the result of a read that cannot be canceled, unless ctx ends first.
func Interruptible[T any](ctx context.Context, read func() (T, error)) (none T, _ error) {
	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = read()
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}
