package batch

import (
	"fmt"
	"sync"
)

// Codec is a compression codec, numbered as in a batch's attributes.
type Codec int8

// Kafka's compression codecs. Gzip is RFC 1952, Snappy is the snappy-java (xerial) framing or one
// raw block, LZ4 is the LZ4 frame format, and Zstd is a sequence of standard frames.
const (
	None Codec = iota
	Gzip
	Snappy
	LZ4
	Zstd

	codecCount
)

// String returns the codec's name in compression.type.
func (c Codec) String() string {
	switch c {
	case None:
		return "uncompressed"
	case Gzip:
		return "gzip"
	case Snappy:
		return "snappy"
	case LZ4:
		return "lz4"
	case Zstd:
		return "zstd"
	}
	return fmt.Sprintf("codec %d", int8(c))
}

// ParseCodec reads a name as in compression.type; "none" and "uncompressed" are
// the same. "producer" is not a codec: see Rules.KeepCodec.
func ParseCodec(name string) (Codec, error) {
	if name == "none" {
		return None, nil
	}
	for c := None; c < codecCount; c++ {
		if c.String() == name {
			return c, nil
		}
	}
	return None, fmt.Errorf("%w: %q; use uncompressed, gzip, snappy, lz4 or zstd", ErrCodec, name)
}

// Codecs compresses and decompresses batches. It keeps codec state (up to a few MiB each) in pools
// that the garbage collector can clear. Each node has one, and it is safe for concurrent use.
type Codecs struct {
	limits  Limits
	whole   int                               // records up to this size are buffered and parsed whole; tests lower it
	streams [codecCount]sync.Pool             // pools of *stream, by codec; the entry for None is unused
	sinks   [codecCount][levelCount]sync.Pool // pools of *sink, by codec and compression level
	scratch sync.Pool                         // pool of *[]byte scratch buffers for rewriting batches
}

// NewCodecs returns codecs with empty pools and the default limits.
func NewCodecs() *Codecs { return NewCodecsWith(DefaultLimits()) }

// NewCodecsWith returns codecs with empty pools and the given limits.
func NewCodecsWith(limits Limits) *Codecs {
	return &Codecs{limits: limits, whole: wholeRecord, scratch: sync.Pool{New: func() any { return new([]byte) }}}
}

// open starts decompressing a batch body, to at most limit bytes. The caller must close the stream.
func (c *Codecs) open(codec Codec, body []byte, limit int64) (*stream, error) {
	if codec <= None || codec >= codecCount {
		return nil, fmt.Errorf("%w: %s", ErrCodec, codec)
	}
	s, _ := c.streams[codec].Get().(*stream)
	if s == nil {
		s = newStream(codec, c.limits)
	}
	s.codecs = c
	s.whole = c.whole
	if err := s.reset(body, limit); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}
