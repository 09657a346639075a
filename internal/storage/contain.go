package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"ottla.dev/ottla/internal/storage/format"
)

// This file decides whether an I/O error concerns only one log, which is then repaired (repair.go), or fails
// the whole log directory.

// readError handles an error from reading a segment or its indexes. It is like Syncer.readError,
// but also recognizes corruption.
func (l *Log) readError(s *segment, err error) error {
	if l.logDir != nil && corruptOrMissing(err) {
		return l.repair.suspect(s, err)
	}
	return l.disk.readError(err)
}

// writeError is like Syncer.writeError, except that vanished files affect only this log.
func (l *Log) writeError(err error) error { return l.contain(err, l.disk.writeError) }

// fail handles an error after which the log's files may not match its state in memory. It is like Syncer.fail,
// except that vanished files affect only this log, whose recovery reconciles the two.
func (l *Log) fail(err error) error { return l.contain(err, l.disk.fail) }

// contain keeps an error that concerns only this log from its log directory, and passes any other to otherwise.
func (l *Log) contain(err error, otherwise func(error) error) error {
	switch {
	case errors.Is(err, ErrCorrupt): // an inner step, such as a sync job, has reported it
		return err
	case !l.vanished(err):
		return otherwise(err)
	case !l.alive.Load():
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
	_, err = l.disk.fs.Stat(filepath.Join(l.logDir.path, format.MetaName))
	return err == nil
}
