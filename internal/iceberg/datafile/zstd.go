package datafile

import (
	"github.com/klauspost/compress/zstd"
	"github.com/parquet-go/parquet-go/compress"
)

// zstdWindowBytes is about the size of a page, each of which is compressed alone.
const zstdWindowBytes = 256 << 10

// A zstdCodec compresses the pages of one file. The encoders of parquet-go's own codec each hold
// 16 MB of history, which pages never fill.
type zstdCodec struct {
	compress.Codec               // parquet-go's, for the other methods
	encoder        *zstd.Encoder // nil until the first page
}

func (c *zstdCodec) Encode(dst, src []byte) ([]byte, error) {
	if c.encoder == nil {
		encoder, err := zstd.NewWriter(nil,
			zstd.WithEncoderLevel(zstd.SpeedFastest),
			// By default, this level stores text without repetitions as it is, such as hashes and UUIDs.
			zstd.WithAllLitEntropyCompression(true),
			zstd.WithWindowSize(zstdWindowBytes),
			zstd.WithEncoderConcurrency(1),
			zstd.WithZeroFrames(true), // readers expect a frame also for an empty page
			zstd.WithEncoderCRC(false),
		)
		if err != nil {
			return nil, err
		}
		c.encoder = encoder
	}
	return c.encoder.EncodeAll(src, dst[:0]), nil
}
