package store

import "encoding/binary"

// Stores order their keys as bytes. These helpers build and parse keys so that this order is useful: for example, keys
// that start with an encoded time are scanned in the order of time.

// TimeSize is the length of a time in a key or a value.
const TimeSize = 8

// SignBit is flipped in an encoded time, so that negative times sort before positive ones.
const SignBit = 1 << 63

// AppendTime appends t so that the order of the bytes is the order of the times.
func AppendTime(dst []byte, t int64) []byte {
	return binary.BigEndian.AppendUint64(dst, uint64(t)^SignBit)
}

// TimeKey returns prefix followed by the encoded time.
func TimeKey(prefix string, t int64) string { return string(AppendTime([]byte(prefix), t)) }

// ReadTime reads the time at the start of key.
func ReadTime(key string) int64 {
	return int64(binary.BigEndian.Uint64([]byte(key[:TimeSize])) ^ SignBit)
}

// PrefixEnd returns the lowest key that is above all keys with a prefix, such as "ac" for "ab". If there is no such key
// it returns "", which Scan takes as no bound. So Scan(p, PrefixEnd(p), f) visits exactly the keys that start with p.
func PrefixEnd(prefix string) string {
	for i := len(prefix) - 1; i >= 0; i-- {
		// The byte 0xff cannot be incremented, so it is dropped and the byte before it is incremented.
		if prefix[i] != 0xff {
			return prefix[:i] + string([]byte{prefix[i] + 1})
		}
	}
	return ""
}

// Uvarint splits data after the number at its start. It is binary.Uvarint for a string. Empty data reads as 0,
// which callers use as the count of a key that is not stored.
func Uvarint(data string) (n uint64, rest string) {
	for i := 0; i < len(data); i++ {
		n |= uint64(data[i]&0x7f) << (7 * i)
		if data[i] < 0x80 {
			return n, data[i+1:]
		}
	}
	return n, ""
}
