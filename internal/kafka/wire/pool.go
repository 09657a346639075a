package wire

import (
	"math/bits"
	"sync"
)

// Size classes run from minBuf to maxBuf in four steps per doubling, so that at most a fifth of a
// buffer is unused. Larger buffers are not pooled.
const (
	minBuf     = 256
	maxBuf     = 16 << 20
	minShift   = 6 // a class size is (5..8) << shift, and minBuf is 4 << minShift
	numClasses = 4*(22-minShift) + 1
)

// buf is a buffer of one size class.
type buf struct {
	b     []byte // the whole buffer; len(b) == cap(b)
	class int16  // size class, or -1 if the buffer is not pooled
}

// pool holds buffers by size class. sync.Pool releases unused buffers to the garbage collector, so
// the memory of a burst is not retained.
type pool struct {
	classes [numClasses]sync.Pool
}

// classOf returns the smallest class that holds n bytes, and its size.
func classOf(n int) (class, size int) {
	if n <= minBuf {
		return 0, minBuf
	}
	shift := bits.Len(uint(n-1)) - 3
	step := (n-1)>>shift - 3 // 1..4
	return (shift-minShift)*4 + step, (step + 4) << shift
}

// get returns a buffer with at least n bytes; its contents are arbitrary.
func (p *pool) get(n int) *buf {
	if n > maxBuf {
		return &buf{b: make([]byte, n), class: -1}
	}
	class, size := classOf(n)
	if b, ok := p.classes[class].Get().(*buf); ok {
		return b
	}
	return &buf{b: make([]byte, size), class: int16(class)}
}

// put returns a buffer to the pool; it must not be used afterwards. b may be nil.
func (p *pool) put(b *buf) {
	if b != nil && b.class >= 0 {
		p.classes[b.class].Put(b)
	}
}
