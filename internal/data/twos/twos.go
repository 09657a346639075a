// Package twos encodes integers in big-endian two's complement, in which Connect, Avro, Parquet and Iceberg store the
// digits of a decimal. The shortest encoding is that of Java's BigInteger.toByteArray. The package is pure.
package twos

import (
	"encoding/binary"
	"math/big"
	"math/bits"
	"slices"
)

const int64Bytes = 8

// Append appends n in the fewest bytes that hold it, but in at least size bytes.
func Append(dst []byte, n *big.Int, size int) []byte {
	if n.IsInt64() {
		return AppendInt64(dst, n.Int64(), size)
	}
	length := n.BitLen()
	negative := n.Sign() < 0
	if negative && int(n.TrailingZeroBits()) == length-1 {
		length-- // a byte holds -128, but not 128
	}
	size = max(size, length/8+1)
	dst = slices.Grow(dst, size)[:len(dst)+size]
	magnitude := n.FillBytes(dst[len(dst)-size:])
	if negative {
		negate(magnitude)
	}
	return dst
}

// AppendInt64 is Append for an int64.
func AppendInt64(dst []byte, n int64, size int) []byte {
	var b [int64Bytes]byte
	binary.BigEndian.PutUint64(b[:], uint64(n))
	needed := bits.Len64(uint64(n^n>>63))/8 + 1 // the XOR clears the copies of the sign bit
	return AppendExtended(dst, b[int64Bytes-needed:], size)
}

// negate inverts all bits and adds 1.
func negate(b []byte) {
	carry := 1
	for i := len(b) - 1; i >= 0; i-- {
		sum := int(^b[i]) + carry
		b[i] = byte(sum)
		carry = sum >> 8
	}
}

// Append128 appends n in 16 bytes.
func Append128(dst []byte, n int64) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(n>>63))
	return binary.BigEndian.AppendUint64(dst, uint64(n))
}

// AppendExtended appends an encoded integer, with its sign repeated in front to fill at least size bytes.
func AppendExtended(dst, encoded []byte, size int) []byte {
	sign := byte(signOf(encoded))
	for range size - len(encoded) {
		dst = append(dst, sign)
	}
	return append(dst, encoded...)
}

// signOf returns -1 for a negative integer, and otherwise 0.
func signOf(encoded []byte) int64 {
	if len(encoded) == 0 {
		return 0
	}
	return int64(int8(encoded[0]) >> 7)
}

// Decode returns an encoded integer. No bytes are 0.
func Decode(encoded []byte) *big.Int {
	if n, ok := DecodeInt64(encoded); ok {
		return big.NewInt(n)
	}
	n := new(big.Int).SetBytes(encoded)
	if signOf(encoded) < 0 {
		n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(encoded))))
	}
	return n
}

// DecodeInt64 is Decode without an allocation. It reports false for more than eight bytes.
func DecodeInt64(encoded []byte) (n int64, ok bool) {
	if len(encoded) > int64Bytes {
		return 0, false
	}
	n = signOf(encoded)
	for _, b := range encoded {
		n = n<<8 | int64(b)
	}
	return n, true
}
