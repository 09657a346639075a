// Package keyhash has the functions with which the common Kafka clients choose the partition of a key. They differ, and
// Kafka does not record which one has placed a record. Each must agree with its client bit for bit.
package keyhash

import (
	"encoding/binary"
	"hash/crc32"
	"hash/fnv"
	"math"
)

// A Func returns the partition of a key in a topic with count partitions.
type Func func(key []byte, count int32) int32

// A Partitioner is a Func with a name for messages.
type Partitioner struct {
	Name      string
	Partition Func
}

// Common returns the partitioners of the common clients. The first is Java's.
func Common() []Partitioner {
	return []Partitioner{
		{"murmur2, as in Java and franz-go", Murmur2},
		{"CRC-32, as in librdkafka", CRC32},
		{"FNV-1a, as in sarama", FNV1a},
		{"FNV-1a, as in sarama's reference partitioner", func(key []byte, count int32) int32 {
			return (fnv1a(key) & math.MaxInt32) % count
		}},
	}
}

// Murmur2 is the default of Java's client and of franz-go.
func Murmur2(key []byte, count int32) int32 {
	// Kafka clears the sign bit. Taking the absolute value would give other partitions.
	return int32(murmur2(key)&math.MaxInt32) % count
}

// CRC32 is librdkafka's default.
func CRC32(key []byte, count int32) int32 { return int32(crc32.ChecksumIEEE(key) % uint32(count)) }

// FNV1a is sarama's default, and librdkafka's fnv1a.
func FNV1a(key []byte, count int32) int32 {
	remainder := fnv1a(key) % count
	return max(remainder, -remainder)
}

func fnv1a(key []byte) int32 {
	h := fnv.New32a()
	_, _ = h.Write(key) // it never fails
	return int32(h.Sum32())
}

// murmur2 is the 32-bit MurmurHash2 with Kafka's seed.
func murmur2(b []byte) uint32 {
	const m = 0x5bd1e995
	h := 0x9747b28c ^ uint32(len(b))
	for ; len(b) >= 4; b = b[4:] {
		k := binary.LittleEndian.Uint32(b) * m
		h = h*m ^ (k^k>>24)*m
	}
	if len(b) > 0 {
		for i, c := range b {
			h ^= uint32(c) << (8 * i)
		}
		h *= m
	}
	h = (h ^ h>>13) * m
	return h ^ h>>15
}
