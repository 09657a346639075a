package storage

import "ottla.dev/ottla/internal/kafka/model"

// OnActive reports whether the record at offset is, or will be, in the active segment. A read from
// any other segment returns at most the rest of that segment, however much data follows it in the
// log.
func (l *Log) OnActive(offset model.Offset) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.findLocked(offset) == len(l.segments)-1
}
