// Package vfs is Ottla's file system abstraction. All disk I/O goes through an FS, so the same code
// runs on the operating system's file system (OS), in memory (Mem), on the state after a simulated
// power failure (Mem.CrashClone), and with injected faults (Inject).
//
// The durability guarantees are those of POSIX as implemented by ext4 and XFS, and no stronger.
// File data is durable after File.Sync. A created, renamed or removed directory entry is durable
// after SyncDir on its directory. Unsynced changes may survive a crash completely, partially or not
// at all. Code that is correct on Mem's crash clones is correct on a real disk.
//
// An FS has no state other than its files, and any number of them can be used at once. All methods
// of FS and File are safe for concurrent use. They do not retry, cache or log: an operating system
// error is returned to the caller with the operation and the path. Retry adds retries according to
// the caller's policy, and a Watch detects a disk that hangs.
package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"time"
)

var (
	// ErrLocked is returned by Lock if another process, or another user of the same FS, holds the
	// lock.
	ErrLocked = errors.New("file is locked by another process")
	// ErrTooLarge is returned by ReadFile if the file exceeds the caller's size limit.
	ErrTooLarge = errors.New("file too large")
)

// FS is a file system. Names are paths in the operating system's format. Errors match
// fs.ErrNotExist and fs.ErrExist with errors.Is where those apply. All methods are safe for
// concurrent use.
type FS interface {
	// Open opens a file for reading.
	Open(name string) (File, error)
	// OpenFile opens a file with os.O_* flags. O_APPEND is not supported, because every write has
	// an explicit offset.
	OpenFile(name string, flag int, perm fs.FileMode) (File, error)
	Mkdir(name string, perm fs.FileMode) error
	MkdirAll(name string, perm fs.FileMode) error
	// Remove removes a file or an empty directory. Open handles to the file remain readable and
	// writable.
	Remove(name string) error
	// RemoveAll removes name and its children one entry at a time, so a crash may leave some of
	// them. It returns nil if name does not exist.
	RemoveAll(name string) error
	// Rename renames oldname, atomically replacing newname if it exists. If newname is a directory,
	// Rename fails with fs.ErrExist.
	Rename(oldname, newname string) error
	// ReadDir returns a directory's entries, sorted by name.
	ReadDir(name string) ([]fs.DirEntry, error)
	Stat(name string) (fs.FileInfo, error)
	// SyncDir makes a directory's entries durable.
	SyncDir(name string) error
	// Lock takes an exclusive lock on a file, creating the file if necessary. It fails immediately
	// with ErrLocked if another process or another user of the FS holds the lock. Close releases
	// the lock but does not remove the file.
	Lock(name string) (io.Closer, error)
	// Space returns the capacity of the file system that contains name and the bytes available to
	// an unprivileged user. A total of 0 means that the file system does not report its capacity,
	// not that it is full.
	Space(name string) (total, usable int64, err error)
	// Reserved returns the free bytes that are not available to an unprivileged user. They are part of
	// the capacity, and neither usable nor in use.
	Reserved(name string) (int64, error)
	// Chmod sets permission bits (snapshots are 0400).
	Chmod(name string, perm fs.FileMode) error
	// Chtimes sets a file's modification time.
	Chtimes(name string, mod time.Time) error
}

// File is an open file. It has no seek position: every read and write takes an offset. All methods
// are safe for concurrent use, and fail with fs.ErrClosed after Close.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	// WriteVec writes the buffers consecutively at off, with as few system calls as the platform
	// allows (pwritev). n is the number of bytes written, even on error.
	WriteVec(bufs [][]byte, off int64) (n int64, err error)
	// Truncate sets the file size, extending the file with zeros if necessary. It releases the
	// blocks that Allocate reserved beyond the size, even if the size does not change.
	Truncate(size int64) error
	// Size returns the file size, excluding space reserved by Allocate.
	Size() (int64, error)
	// Sync makes the file's data and size durable (fdatasync). After an error, the state of the
	// unsynced data is permanently unknown, even if a later Sync succeeds.
	Sync() error
	// Allocate reserves disk blocks for [off, off+n) without changing the file size (fallocate with
	// KEEP_SIZE). It is a no-op where preallocation is not supported.
	Allocate(off, n int64) error
	Name() string
	// OSFile returns the underlying file for use with sendfile, or nil if there is none.
	OSFile() *os.File
}
