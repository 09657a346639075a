package storage

// A resize is a pending rewrite of segments, by compaction, an erasure or a repair.
//
// Say compaction replaces 100 MB of a log of 900 MB with 30 MB. A crash leaves 900 or 830 MB, so 830 MB are recorded
// before the swap. The size is never dropped instead, because after a crash only the size tells a lost segment from a
// gap that compaction has left.
type resize struct {
	shrinks int64 // the most bytes by which the rewrite makes the log smaller
}

// announce lowers the recorded size by what a rewrite may remove (invariant D10). gen is the value of Log.gen on which
// the rewrite is based.
func (l *Log) announce(r *resize, gen uint32) error {
	l.mu.Lock()
	if l.gen != gen {
		l.mu.Unlock()
		return errMoved
	}
	l.resize = r
	l.mu.Unlock()
	return l.lowerExtent()
}

// conclude ends a rewrite that is complete or has changed nothing.
func (l *Log) conclude(r *resize) {
	l.mu.Lock()
	if l.resize == r {
		l.resize = nil
	}
	l.mu.Unlock()
	l.recordSize()
}

// recordSize records the exact size after a rewrite. The lower bound could hide a small loss until the periodic save.
func (l *Log) recordSize() {
	l.disk.changed.Store(true)
	// On error, either the log directory has failed or SaveExtents retries.
	_ = l.saveExtentIf(func(e, now extent) bool { return e.outdated(now) || e.sealed != now.sealed })
}
