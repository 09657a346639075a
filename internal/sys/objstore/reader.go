package objstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
)

// readBytes is the most that a reader takes from a back end at once.
const readBytes = 256 << 10

func (g *guard) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, error) {
	if err := CheckKey(key); err != nil {
		return nil, err
	}
	if offset < 0 {
		return nil, fmt.Errorf("cannot read %s: the offset %d is negative", key, offset)
	}
	r := &reader{guard: g, ctx: ctx, key: key, offset: offset, left: length}
	first, err := repeat(ctx, g.policy, r.open)
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", key, err)
	}
	if offset > first.Size || length > first.Size-offset {
		r.hangUp()
		return nil, fmt.Errorf("cannot read %s: %w: it has %d bytes, and the range is %d+%d",
			key, ErrRange, first.Size, offset, max(length, 0))
	}
	if length < 0 {
		r.left = first.Size - offset
	}
	r.version = first.Version
	return r, nil
}

// A reader is the body of a Get. It resumes a transfer that breaks or stalls.
type reader struct {
	*guard
	ctx     context.Context
	key     string
	version string
	offset  int64 // of the next byte to take from the back end
	left    int64 // bytes to take from the back end

	body   io.Reader          // nil between transfers
	cancel context.CancelFunc // ends the transfer and closes its body
	// buffer is what the back end reads into, since an abandoned Read must not write to the caller's memory.
	buffer []byte
	unread []byte
	err    error
}

// open makes one attempt to start a transfer.
func (r *reader) open() (Download, error) {
	ctx, cancel := context.WithCancel(r.ctx)
	offset := r.offset
	length := r.left
	download, err := watch(ctx, r.policy.Timeout, func(ctx context.Context) (Download, error) {
		download, err := r.backend.Get(ctx, r.key, offset, length)
		if err == nil {
			// This also closes the body of an abandoned attempt, and no caller waits for a Close that hangs.
			context.AfterFunc(ctx, func() { _ = download.Body.Close() })
		}
		return download, err
	})
	if err != nil {
		cancel()
		return Download{}, err
	}
	r.body = download.Body
	r.cancel = cancel
	return download, nil
}

func (r *reader) hangUp() {
	if r.body != nil {
		r.cancel()
	}
	r.body = nil
	r.buffer = nil
}

// fill makes one attempt to take more bytes from the back end.
func (r *reader) fill() ([]byte, error) {
	if r.body == nil {
		download, err := r.open()
		if err != nil {
			return nil, err
		}
		if download.Version != r.version {
			r.hangUp()
			return nil, Permanent(errors.New("the object was replaced while it was being read"))
		}
	}
	if r.buffer == nil {
		r.buffer = make([]byte, min(r.left, readBytes))
	}
	body := r.body
	buffer := r.buffer[:min(r.left, readBytes)]
	n, err := watch(r.ctx, r.policy.Timeout, func(context.Context) (int, error) {
		return io.ReadAtLeast(body, buffer, 1)
	})
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		r.hangUp()
		return nil, err
	}
	r.offset += int64(n)
	r.left -= int64(n)
	return buffer[:n], nil
}

func (r *reader) Read(p []byte) (int, error) {
	if r.err != nil {
		return 0, r.err
	}
	if len(r.unread) == 0 {
		if r.left == 0 {
			return 0, io.EOF
		}
		data, err := repeat(r.ctx, r.policy, r.fill)
		if err != nil {
			r.err = fmt.Errorf("cannot read %s at byte %d: %w", r.key, r.offset, err)
			return 0, r.err
		}
		r.unread = data
	}
	n := copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

func (r *reader) Close() error {
	r.hangUp()
	r.err = fs.ErrClosed
	return nil
}
