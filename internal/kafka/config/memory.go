package config

// Memory is the memory limit of the node's process in bytes (Go's soft memory limit); 0 means
// unlimited. The budgets for requests, fetch sessions, tails and the log cleaner are fractions of it,
// so that a small container makes a node slower instead of running it out of memory. At 1 GiB every
// budget reaches its maximum, because further memory is more useful as page cache.
type Memory int64

// share returns the memory limit divided by parts. The result is at least 8 MiB, the minimum needed
// to work at all, and does not exceed the parameter most.
func (m Memory) share(parts, most int64) int64 {
	const least = 8 << 20
	if m <= 0 {
		return most
	}
	return min(max(int64(m)/parts, least), most)
}

// Requests returns the byte budget for all requests in flight: queued.max.request.bytes if that is
// positive.
func (m Memory) Requests(c *Config) int64 {
	if n := c.Long(QueuedMaxRequestBytes); n > 0 {
		return n
	}
	return m.share(8, 64<<20)
}

// Decoded returns the byte budget for one decoded request: ottla.request.max.decoded.bytes if that
// is positive.
func (m Memory) Decoded(c *Config) int64 {
	if n := c.Long(OttlaRequestMaxDecodedBytes); n > 0 {
		return n
	}
	return m.share(4, 192<<20)
}

// Sessions returns the byte budget for all fetch sessions.
func (m Memory) Sessions() int64 { return m.share(8, 128<<20) }

// Tails returns the byte budget for the journaled batches that have not been written to their segments yet. The garbage
// collector lets the heap grow by twice as much.
func (m Memory) Tails() int64 { return m.share(16, 48<<20) }

// Keys returns the byte budget for the key maps of all logs being compacted:
// log.cleaner.dedupe.buffer.size if that is set explicitly.
func (m Memory) Keys(c *Config) int64 {
	n := c.Long(LogCleanerDedupeBufferSize)
	if c.given(string(LogCleanerDedupeBufferSize)) {
		return n
	}
	return m.share(8, n)
}
