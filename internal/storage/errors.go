package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// This file defines the package's errors. For errors of the disk, callers must distinguish how far the problem reaches:
// ErrFull is temporary, ErrCorrupt concerns one log until it is repaired, and ErrFailed takes every partition of the
// log directory offline.

// Errors returned by appends and other log operations. internal/broker/api maps them to Kafka error codes.
var (
	// ErrFenced means that the operation's leader epoch is not the log's current epoch.
	ErrFenced = errors.New("fenced leader epoch")

	// ErrOffset means that a replicated batch starts below the log end offset, or that its offsets
	// are out of range.
	ErrOffset = errors.New("offset does not follow the end of the log")

	// ErrInvalid means that the bytes are not exactly one complete v2 record batch.
	ErrInvalid = errors.New("invalid or incomplete record batch")

	// ErrTooLarge means that the batch is larger than segment.bytes.
	ErrTooLarge = errors.New("batch is larger than the segment size")

	// ErrFull means that the disk has no free space beyond its reserve. It is retriable: reads and
	// deletion continue, and appends resume when space is freed.
	ErrFull = errors.New("disk is full")

	// ErrFailed means that the log directory has failed permanently. A failed sync is never retried, because the kernel
	// may already have dropped the data (invariant D4 in doc.go).
	ErrFailed = errors.New("log directory has failed")

	// ErrClosed means that the log or its log directory was closed or deleted.
	ErrClosed = errors.New("log is closed")

	// ErrOutOfRange matches every RangeError.
	ErrOutOfRange = errors.New("offset out of range")

	// ErrLocked means that another process has the log directory open.
	ErrLocked = errors.New("log directory is in use by another process; stop that process first")

	// ErrMismatch means that the log directory belongs to another cluster or node.
	ErrMismatch = errors.New("log directory belongs to another cluster or node")

	// ErrOldFormat means that a segment contains messages in format v0 or v1. Kafka wrote them
	// before 0.11, and since 4.0 only reads them.
	ErrOldFormat = errors.New("messages of format v0 or v1")

	// ErrCorrupt means that a read found corruption in the log's files, or that the records at an
	// offset are lost (lost_offsets.go).
	ErrCorrupt = errors.New("corrupt log")
)

// RangeError reports an offset outside the log. It matches ErrOutOfRange.
type RangeError struct {
	Offset, Start, End model.Offset
}

func (e *RangeError) Error() string {
	return fmt.Sprintf("offset %d is out of range: the log contains [%d, %d)", e.Offset, e.Start, e.End)
}

// Is makes errors.Is match a RangeError with ErrOutOfRange.
func (e *RangeError) Is(target error) bool { return target == ErrOutOfRange }

// corrupt reports whether an error means that a file's content is invalid.
func corrupt(err error) bool {
	for _, is := range [...]error{
		format.ErrCorrupt, batch.ErrCorrupt, batch.ErrInvalid, batch.ErrShort, io.ErrUnexpectedEOF,
	} {
		if errors.Is(err, is) {
			return true
		}
	}
	return false
}

// corruptOrMissing is like corrupt, but also matches a file that is missing or too short.
func corruptOrMissing(err error) bool {
	return corrupt(err) || errors.Is(err, io.EOF) || errors.Is(err, fs.ErrNotExist)
}
