// Package ballast reserves the disk space that a node needs to start on a full disk.
//
// A node cannot start without writing: recovery rebuilds indexes, the controller holds an election,
// and the broker registers. Each log directory therefore has a ballast file that reserves the disk
// space for these writes. When the file system is full, a failed startup write or metadata log
// write shrinks the file and is retried. The file shrinks in small steps, so another program that
// keeps filling the disk gets little of the freed space.
//
// To run the main tests of this package:
//
//	go test ./internal/node -run 'Full'
package ballast

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"

	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/iolock"
	"ottla.dev/ottla/internal/sys/vfs"
)

const (
	baseBytes         = 2 << 20
	bytesPerPartition = 16 << 10 // two indexes, a producer snapshot and an epoch checkpoint
	maxBytes          = 128 << 20
	stepBytes         = 64 << 10
)

// Files manages the ballast files of a node's log directories.
type Files struct {
	fs   vfs.FS
	dirs []string
	mu   iolock.Mutex // orders the changes of the files' sizes
}

// New returns the ballast files of the directories. It creates none; see Fill.
func New(fsys vfs.FS, dirs []string) *Files { return &Files{fs: fsys, dirs: dirs} }

// file returns the ballast file of the log directory that contains path, "" if there is none.
func (b *Files) file(path string) string {
	path = filepath.Clean(path) + string(filepath.Separator)
	best := ""
	for _, dir := range b.dirs {
		if dir = filepath.Clean(dir); strings.HasPrefix(path, dir+string(filepath.Separator)) && len(dir) > len(best) {
			best = dir
		}
	}
	if best == "" {
		return ""
	}
	return filepath.Join(best, format.BallastFile)
}

// size returns the number of bytes that can still be freed from the ballast file of the log
// directory that contains path.
func (b *Files) size(path string) int64 {
	info, err := b.fs.Stat(b.file(path))
	if err != nil {
		return 0
	}
	return info.Size()
}

// Release is a vfs.RetryPolicy: it shrinks the ballast file after an operation has failed for lack of disk space.
// Shrinking frees only blocks, so it does not help a file system that is out of inodes.
func (b *Files) Release(path string, err error, failures int) bool {
	if !vfs.NoSpace(err) {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	size := b.size(path)
	if size == 0 {
		return false
	}
	f, err := b.fs.OpenFile(b.file(path), os.O_WRONLY, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	// Some file systems reuse freed blocks only after a sync.
	return f.Truncate(max(size-stepBytes<<min(failures, 10), 0)) == nil && f.Sync() == nil
}

// Fill grows a directory's ballast file to the size that its partitions need for a restart, and
// reports whether the file has reached that size. It takes at most a quarter of the free space at a
// time.
func (b *Files) Fill(dir string, partitions int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	size := b.size(dir)
	want := min(baseBytes+int64(partitions)*bytesPerPartition, maxBytes)
	if size >= want {
		return true
	}
	total, usable, err := b.fs.Space(dir)
	if err != nil || total == 0 {
		return true // the file system's capacity is unknown, as with object stores
	}
	to := min(want, size+usable/4)
	return grow(b.fs, b.file(dir), size, to) == nil && to == want
}

// grow appends bytes that a file system cannot compress or deduplicate.
func grow(fsys vfs.FS, name string, from, to int64) error {
	f, err := fsys.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	noise := rand.NewChaCha8([32]byte{byte(from >> 16), byte(from >> 24)})
	buf := make([]byte, stepBytes)
	for ; from < to && err == nil; from += stepBytes {
		_, _ = noise.Read(buf) // never fails
		_, err = f.WriteAt(buf[:min(stepBytes, to-from)], from)
	}
	return errors.Join(err, f.Close())
}

// ForMetadata returns the file system to use for the metadata log. It reports the space in the
// ballast file as free, and releases that space when a write needs it. Its I/O counts towards the
// stall detection of dir.
func (b *Files) ForMetadata(dir *storage.LogDir) vfs.FS {
	return withBallast{vfs.Retry(dir.Watched(b.fs), b.Release), b}
}

type withBallast struct {
	vfs.FS
	b *Files
}

func (w withBallast) Space(name string) (total, usable int64, err error) {
	total, usable, err = w.FS.Space(name)
	return total, usable + w.b.size(name), err
}
