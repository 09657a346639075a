package storage

import (
	"fmt"
	"io"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/storage/format"
)

// batches reads the batches of a file sequentially and verifies each one.
type batches struct {
	f    io.ReaderAt
	size int64
	pos  int64 // position of the next batch
	buf  []byte
	from int64 // position of buf[0]

	window int // bytes read at once; 0 = walkBuffer
}

const walkBuffer = 1 << 20

// next returns the batch at pos, valid until the next call. It returns io.EOF at the end of the
// file, and format.ErrCorrupt or batch.ErrCorrupt if there is no complete, valid batch.
func (r *batches) next() (batch.Batch, error) {
	left := r.size - r.pos
	if left == 0 {
		return nil, io.EOF
	}
	if left < batch.HeaderSize {
		return nil, fmt.Errorf("%w: %d bytes are too few for a batch header", format.ErrCorrupt, left)
	}
	head, err := r.at(batch.HeaderSize)
	if err != nil {
		return nil, err
	}
	n, err := batch.Peek(head)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", format.ErrCorrupt, err)
	}
	if int64(n) > left {
		return nil, fmt.Errorf("%w: batch size is %d bytes, but only %d remain in the file", format.ErrCorrupt, n, left)
	}
	b, err := r.at(n)
	if err != nil {
		return nil, err
	}
	r.pos += int64(n)
	return b, batch.Batch(b).Check()
}

// at returns the n bytes of the file that start at position pos.
func (r *batches) at(n int) ([]byte, error) {
	if at := r.pos - r.from; r.buf != nil && at >= 0 && at+int64(n) <= int64(len(r.buf)) {
		return r.buf[at:][:n], nil
	}
	window := walkBuffer
	if r.window > 0 {
		window = r.window
	}
	want := int(min(max(int64(n), int64(window)), r.size-r.pos))
	r.buf = slices.Grow(r.buf[:0], want)[:want]
	r.from = r.pos
	got, err := r.f.ReadAt(r.buf, r.pos)
	r.buf = r.buf[:got]
	if got < n {
		if err == nil || err == io.EOF {
			err = fmt.Errorf("%w: unexpected end of file", format.ErrCorrupt)
		}
		return nil, err
	}
	return r.buf[:n], nil
}
