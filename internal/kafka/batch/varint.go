package batch

import "math/bits"

// Kafka uses Protocol Buffers varints: seven bits per byte, least significant first, with the top
// bit as a continuation flag. Signed values are zigzag encoded. The decoders here take a position
// and return the next one. Position -1 means that the input ended or the value overflowed its type.
// It is sticky, so a caller can decode several values and check once.

// zigzag decodes a one-byte zigzag varint.
func zigzag(b byte) int32 { return int32(b>>1) ^ -int32(b&1) }

// varint reads an int32 of at most 5 bytes.
func varint(b []byte, at int) (int32, int) {
	if uint(at) < uint(len(b)) && b[at] < 0x80 {
		return zigzag(b[at]), at + 1
	}
	if at >= 0 && at+1 < len(b) && b[at+1] < 0x80 {
		u := uint32(b[at]&0x7f) | uint32(b[at+1])<<7
		return int32(u>>1) ^ -int32(u&1), at + 2
	}
	return varintSlow(b, at)
}

func varintSlow(b []byte, at int) (int32, int) {
	u, at := uvarint(b, at, 5)
	if u > 1<<32-1 {
		return 0, -1
	}
	return int32(u>>1) ^ -int32(u&1), at
}

// varlong reads an int64 of at most 10 bytes.
func varlong(b []byte, at int) (int64, int) {
	if uint(at) < uint(len(b)) && b[at] < 0x80 {
		return int64(zigzag(b[at])), at + 1
	}
	u, at := uvarint(b, at, 10)
	return int64(u>>1) ^ -int64(u&1), at
}

func uvarint(b []byte, at, maxSize int) (uint64, int) {
	if at < 0 {
		return 0, -1
	}
	var u uint64
	for i := 0; i < maxSize && at+i < len(b); i++ {
		c := b[at+i]
		if i == 9 && c > 1 {
			break // more than 64 bits
		}
		u |= uint64(c&0x7f) << (7 * i)
		if c < 0x80 {
			return u, at + i + 1
		}
	}
	return 0, -1
}

// appendVarint appends a zigzag varint; an int32 and the int64 of the same value
// have the same bytes.
func appendVarint(dst []byte, v int64) []byte {
	u := uint64(v)<<1 ^ uint64(v>>63)
	for u >= 0x80 {
		dst = append(dst, byte(u)|0x80)
		u >>= 7
	}
	return append(dst, byte(u))
}

// varintSize returns the number of bytes that appendVarint writes for v.
func varintSize(v int64) int {
	u := uint64(v)<<1 ^ uint64(v>>63)
	return (bits.Len64(u|1) + 6) / 7
}
