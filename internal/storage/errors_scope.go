package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"ottla.dev/ottla/internal/storage/format"
)

// This file decides whether an I/O error concerns only one log, or fails the whole log directory.
//
// A write error usually means that the disk is bad, so all partitions on it go offline. But if an operator removes the
// directory orders-0 of a running node, the next segment roll fails with "no such file" on a healthy disk. Missing or
// corrupt files of one partition are therefore reported to that log's Repair (repair.go), and the other partitions keep
// working.

// readError handles an error from reading the segment s or its indexes. Corrupt or missing data in a partition's log is
// reported for repair. Any other error goes to Syncer.readError, which fails the log directory on EIO.
func (l *Log) readError(s *segment, err error) error {
	if l.logDir != nil && corruptOrMissing(err) {
		return l.repair.suspect(s, err)
	}
	return l.disk.readError(err)
}

// writeError is like Syncer.writeError, except that vanished files affect only this log.
func (l *Log) writeError(err error) error { return l.contain(err, l.disk.writeError) }

// fail handles an error after which the log's files may not match its state in memory. It fails the log directory,
// unless the cause is that the log's files have vanished. The repair then rebuilds the log's state from the remaining
// files.
func (l *Log) fail(err error) error { return l.contain(err, l.disk.fail) }

// contain handles err itself if it concerns only this log. It passes any other error to otherwise, which handles errors
// of the whole log directory.
func (l *Log) contain(err error, otherwise func(error) error) error {
	switch {
	case errors.Is(err, ErrCorrupt): // an inner step, such as a sync job, has reported it
		return err
	case !l.vanished(err):
		return otherwise(err)
	case !l.alive.Load(): // a closed log's directory may have been renamed on purpose
		return fmt.Errorf("%w: %w", ErrClosed, err)
	}
	l.mu.Lock() // not every caller runs on the writer
	active := l.active()
	l.mu.Unlock()
	return l.repair.suspect(active, err)
}

// vanished reports whether err means that the partition's files were removed from a log
// directory that still exists.
func (l *Log) vanished(err error) bool {
	if l.logDir == nil || !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	// If meta.properties is missing too, the whole log directory has been removed or unmounted.
	_, err = l.disk.fs.Stat(filepath.Join(l.logDir.path, format.MetaName))
	return err == nil
}
