package task

import (
	"bytes"
	"fmt"
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"
	"github.com/twmb/franz-go/pkg/kgo"
)

// zstdWindow is the smallest window that allows blocks of the full size.
const zstdWindow = 128 << 10

// A zstdCompressor compresses the batches of a source with compression.type=zstd, in place of kgo's compressor. Change
// events in JSON mostly consist of a repeated schema, and with kgo's settings, compressing them takes as long as
// reading and converting the rows. This compressor uses the fastest level. Like the Java producer, it leaves out the
// checksum of the zstd frame, because a record batch has its own CRC.
type zstdCompressor struct{ encoders sync.Pool }

// Compress implements kgo.Compressor.
func (c *zstdCompressor) Compress(
	dst *bytes.Buffer, src []byte, flags ...kgo.CompressFlag,
) ([]byte, kgo.CompressionCodecType) {
	if slices.Contains(flags, kgo.CompressDisableZstd) { // the broker is older than Kafka 2.1
		return src, kgo.CodecNone
	}
	encoder, ok := c.encoders.Get().(*zstd.Encoder)
	if !ok {
		encoder = newZstdEncoder()
	}
	defer c.encoders.Put(encoder)
	dst.Grow(encoder.MaxEncodedSize(len(src)))
	return encoder.EncodeAll(src, dst.AvailableBuffer()), kgo.CodecZstd
}

func newZstdEncoder() *zstd.Encoder {
	encoder, err := zstd.NewWriter(nil,
		zstd.WithWindowSize(zstdWindow), // first, or else the level halves the size of the blocks
		zstd.WithEncoderLevel(zstd.SpeedFastest),
		zstd.WithEncoderCRC(false),
		zstd.WithEncoderConcurrency(1))
	if err != nil {
		panic(fmt.Sprintf("BUG: zstd encoder options: %v", err))
	}
	return encoder
}
