// Package snapshot remembers what the statements of a transaction have read, so that later ones read the same.
//
// A topic's offsets are fixed at its first read. That is not enough for a compacted topic, which may lose a record
// below those offsets in favor of one above them, and a client cannot tell when a record was removed. So a read that
// finds offsets missing leaves a Digest of those that were present, with which later reads compare theirs.
//
// The package is pure, and its types are safe for concurrent use. Package kafka applies it.
package snapshot

import (
	"maps"
	"sync"
)

// Snapshot has the topics that a transaction has read. The zero value has none.
type Snapshot struct {
	mu     sync.Mutex
	topics map[string]*Topic
}

// Log is the extent of a topic at one time. Its maps are by partition, and are never modified.
type Log struct {
	ID         [16]byte
	Start, End map[int32]int64
	// Open has the high watermark of each partition in which a transaction is open at End.
	Open map[int32]int64
}

// Equal reports whether two logs have the same extent.
func (l Log) Equal(other Log) bool {
	return l.ID == other.ID && maps.Equal(l.Start, other.Start) && maps.Equal(l.End, other.End) &&
		maps.Equal(l.Open, other.Open)
}

// Topic is one topic of a snapshot.
type Topic struct {
	mu      sync.Mutex
	log     Log
	shared  bool // a second statement relies on log
	digests map[Range]Digest
}

// Range is the offsets that a reader has covered in a partition.
type Range struct {
	Partition int32
	From, To  int64
	// Latest means that the reader has made sure that it has the last record of each key.
	Latest bool
}

// Digest summarizes the offsets of records. Compaction only removes records, so it always changes the count.
type Digest struct{ count, sum int64 }

// Add includes an offset.
func (d *Digest) Add(offset int64) {
	d.count++
	d.sum += offset
}

// Has reports whether a topic's offsets are fixed.
func (s *Snapshot) Has(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.topics[name] != nil
}

// Fix returns a topic, whose extent is current if this is its first read. A statement calls it once for each topic.
func (s *Snapshot) Fix(name string, current Log) (t *Topic, first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t = s.topics[name]; t != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.shared = true
		return t, false
	}
	if s.topics == nil {
		s.topics = map[string]*Topic{}
	}
	t = &Topic{log: current, digests: map[Range]Digest{}}
	s.topics[name] = t
	return t, true
}

// Log returns the fixed extent.
func (t *Topic) Log() Log {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.log
}

// Extend moves the ends forward for the first statement. It returns false if another one relies on them.
func (t *Topic) Extend(ends, open map[int32]int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	extended := maps.Clone(t.log.End)
	stillOpen := map[int32]int64{}
	maps.Copy(stillOpen, t.log.Open)
	for id, end := range ends {
		extended[id] = max(extended[id], end)
		delete(stillOpen, id)
	}
	maps.Copy(stillOpen, open)
	if t.shared {
		return maps.Equal(extended, t.log.End) && maps.Equal(stillOpen, t.log.Open)
	}
	t.log.End = extended
	t.log.Open = stillOpen
	return true
}

// Remember notes records that are known to be those of the snapshot.
func (t *Topic) Remember(r Range, d Digest) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.digests[r] = d
}

// Matches reports whether an earlier read of a range has found the same records.
func (t *Topic) Matches(r Range, d Digest) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	known, ok := t.digests[r]
	return ok && known == d
}
