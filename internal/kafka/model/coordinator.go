package model

// CoordinatorPartition returns the partition, out of n, in which Kafka stores the state of an ID:
// the absolute value of Java's String.hashCode, modulo n.
func CoordinatorPartition(id string, n int) int32 {
	var h int32
	for _, r := range id { // Java hashes UTF-16 code units
		if r >= 0x10000 {
			r -= 0x10000
			h = 31*h + (0xd800 + r>>10)
			r = 0xdc00 + r&0x3ff
		}
		h = 31*h + r
	}
	if h == -1<<31 {
		h = 0
	}
	return max(h, -h) % int32(n)
}
