package batch

import "fmt"

// Limits bounds the time and memory of decompression, regardless of the sizes that a batch
// declares.
type Limits struct {
	// A produced batch may decompress to Base bytes, or to Ratio times its size if that is more.
	// Only zstd can exceed the default ratio; the limit keeps a few KiB from costing seconds.
	Base, Ratio int64
	// ZstdBuffer bounds the content of a zstd frame whose window is too large to stream.
	ZstdBuffer int64
}

// DefaultLimits returns the defaults of the ottla.decompression.* properties. Base is above the
// default socket.request.max.bytes, so any batch that is accepted uncompressed is also accepted
// compressed.
func DefaultLimits() Limits { return Limits{Base: 128 << 20, Ratio: 1100, ZstdBuffer: 32 << 20} }

// errOverLimit is returned by a stream that has decompressed more than its limit.
var errOverLimit = fmt.Errorf("%w: decompressed records exceed the size limit", ErrTooLarge)

// anyRecord is the default of max.decompressed.message.bytes, which is no limit.
const anyRecord = 1<<31 - 9

// body returns the maximum decompressed size of a produced batch. If maxRecord is below its
// default, an operator has set it explicitly, so the limit is raised to fit one record of that
// size.
func (l Limits) body(b Batch, maxRecord int64) int64 {
	maxSize := max(l.Base, l.Ratio*int64(len(b)))
	if maxRecord < anyRecord {
		maxSize = max(maxSize, maxRecord+5) // plus the record's length prefix
	}
	return min(maxSize, maxBody)
}

// tooLarge returns the error for a batch that decompresses to more than limit bytes.
func (l Limits) tooLarge(b Batch, maxSize int64) error {
	return fmt.Errorf("%w: its %d bytes decompress to more than %d; raise ottla.decompression.max.ratio (%d) or "+
		"ottla.decompression.base.bytes (%d), or set max.decompressed.message.bytes to the record size",
		ErrTooLarge, len(b), maxSize, l.Ratio, l.Base)
}
