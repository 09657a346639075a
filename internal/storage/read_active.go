package storage

import "ottla.dev/ottla/internal/kafka/model"

// OnActive reports whether the record at offset is, or will be, in the active segment, which is the segment that
// receives appends.
//
// A fetch uses it to decide whether to wait for fetch.min.bytes. A read never spans segments, so a read near the end of
// an older segment may return only 100 bytes, although gigabytes follow it in the log. New appends cannot make that
// read any larger, so the broker responds at once.
func (l *Log) OnActive(offset model.Offset) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.findLocked(offset) == len(l.segments)-1
}
