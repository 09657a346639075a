package batch

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/bits"

	"github.com/klauspost/compress/zstd"
)

const (
	// zstdWindow is the largest window that is decompressed as a stream. It suffices for level 19,
	// the highest without --ultra. Frames with a larger window (levels 20 to 22, or one large
	// segment) are decompressed whole, which needs only as much memory as their contents, up to
	// Limits.ZstdBuffer.
	zstdWindow = 8 << 20

	// zstdMaxWindow is the largest window that Kafka's clients accept.
	zstdMaxWindow = 128 << 20
)

// zstdSource decompresses frames, one after another.
type zstdSource struct {
	buffer int64 // Limits.ZstdBuffer

	in  bytes.Reader
	dec *zstd.Decoder // synchronous, so it has no goroutines and needs no Close

	whole []byte // unread contents of a frame that was decompressed whole
	mode  zstdMode
}

type zstdMode int8

const (
	zstdStream zstdMode = iota
	zstdInMemory
)

func (z *zstdSource) reset(body []byte) error {
	z.whole = nil
	z.mode = zstdStream
	if z.dec == nil {
		dec, err := zstd.NewReader(nil,
			zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(zstdWindow))
		if err != nil {
			panic(fmt.Sprintf("BUG: zstd decoder options: %v", err))
		}
		z.dec = dec
	}
	if len(body) == 0 {
		return io.ErrUnexpectedEOF
	}
	var h zstd.Header
	if err := h.Decode(body); err != nil {
		if errors.Is(err, io.ErrUnexpectedEOF) {
			return io.ErrUnexpectedEOF
		}
		return err
	}
	if !h.SingleSegment && h.WindowSize > zstdMaxWindow {
		return fmt.Errorf("frame window size %d exceeds the maximum of %d bytes", h.WindowSize, zstdMaxWindow)
	}
	if !h.Skippable && (h.WindowSize > zstdWindow || h.SingleSegment && h.FrameContentSize > zstdWindow) {
		return z.decodeWhole(body, &h)
	}
	z.in.Reset(body)
	return z.dec.Reset(&z.in)
}

// decodeWhole decompresses a frame whose window is too large to allocate. Contents of at most
// z.buffer bytes need no larger window than that, so it lowers the window descriptor (the sixth
// byte, absent in single-segment frames) in a copy of the frame.
func (z *zstdSource) decodeWhole(body []byte, h *zstd.Header) error {
	log := bits.Len64(uint64(z.buffer - 1)) // the decoder's memory limit must cover a whole window
	dec, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
		zstd.WithDecoderMaxMemory(1<<log))
	if err != nil {
		panic(fmt.Sprintf("BUG: zstd decoder options: %v", err))
	}
	defer dec.Close()
	if !h.SingleSegment && h.WindowSize > 1<<log {
		body = bytes.Clone(body)
		body[5] = byte(log-10) << 3
	}
	z.mode = zstdInMemory
	z.whole, err = dec.DecodeAll(body, nil)
	if errors.Is(err, zstd.ErrDecoderSizeExceeded) || int64(len(z.whole)) > z.buffer {
		return fmt.Errorf("%w: a zstd frame with a window above %d bytes may hold at most %d; "+
			"compress with a level of 19 or less, or raise ottla.decompression.zstd.buffer.bytes",
			ErrTooLarge, zstdWindow, z.buffer)
	}
	return err
}

func (z *zstdSource) fill(dst []byte, _ int64) ([]byte, error) {
	if z.mode == zstdStream {
		return readInto(dst, z.dec)
	}
	if len(z.whole) == 0 {
		return dst, io.EOF
	}
	n := min(len(z.whole), readStep)
	dst = append(reserve(dst, n), z.whole[:n]...)
	z.whole = z.whole[n:]
	return dst, nil
}

func (z *zstdSource) release() {
	z.in.Reset(nil)
	z.whole = nil
	if z.dec != nil {
		_ = z.dec.Reset(nil) // drops its reference to z.in; fails only after Close
	}
}
