package topology

import "encoding/binary"

// PartitionOf returns the partition that the default partitioner of Kafka's Java client chooses for a key. It must
// agree bit for bit: if a repartitioned stream is joined with a topic that a Java producer has written, equal keys meet
// only if both sides put them into the same partition.
func PartitionOf(key []byte, partitions int32) int32 {
	// Kafka clears the sign bit. Taking the absolute value would give other partitions.
	return int32(murmur2(key)&0x7fffffff) % partitions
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
