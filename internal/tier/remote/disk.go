package remote

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/storage/cleanup"
	"ottla.dev/ottla/internal/sys/vfs"
)

// Downloaded parts of remote segments (chunks) are cached as files in the broker's log directories, so that responses
// can be sent from them as from local segments. The cache shares these disks with the logs: a consumer that replays a
// month of records must not fill a disk and get producers rejected. This file therefore chooses the directory with the
// most free space, and avoids directories that are nearly full, stalled or failing. If no directory is usable, the
// caller keeps the chunk in memory.

// LogDir is a log directory in which the cache may keep files. storage.LogDir and storage.Account describe its
// methods.
type LogDir interface {
	Path() string
	Measure() (cleanup.Disk, error)
	AddCached(bytes int64)
	Stalled() time.Duration
	Failed() error
}

// The cache's files are in the only subdirectory of a log directory that Apache Kafka does not mistake for a partition.
// They are never synced, because no file is used after a restart.
const (
	cacheDir   = "remote-log-index-cache"
	filePrefix = "ottla-"
	fileSuffix = ".tmp"
)

// A disk's reserve is the free space below which producers are rejected. The cache leaves headroom bytes free beyond
// the reserve, or 1/headroomShare of the disk if that is less.
const (
	headroom      = 1 << 30
	headroomShare = 10
)

// diskPause is how long a directory is avoided after a failed read or write of the cache.
const diskPause = time.Minute

// disks manages the cache's files.
type disks struct {
	fs    vfs.FS
	dirs  []*dir
	files atomic.Uint64 // numbers the files

	mu        sync.Mutex
	unremoved []*chunk // evicted chunks whose files still exist
}

// dir is the cache's directory in one log directory.
type dir struct {
	LogDir
	path     string
	cleaning sync.Once
	cleaned  atomic.Bool // cleaning has ended
	failedAt atomic.Pointer[time.Time]
}

func newDisks(fsys vfs.FS, logDirs []LogDir) *disks {
	d := &disks{fs: fsys}
	for _, l := range logDirs {
		d.dirs = append(d.dirs, &dir{LogDir: l, path: filepath.Join(l.Path(), cacheDir)})
	}
	return d
}

// responds reports whether I/O in the directory can be expected to return.
func (d *dir) responds() bool { return d.Stalled() == 0 && d.Failed() == nil }

func (d *dir) markFailed() { d.failedAt.Store(new(time.Now())) }

// spare returns the directory's free bytes, and whether the cache may write size more of them.
func (d *dir) spare(size int64) (free int64, ok bool) {
	disk, err := d.Measure()
	return disk.Free, err == nil && (disk.Total == 0 || disk.Room() > size+min(headroom, disk.Total/headroomShare))
}

// removeLeftovers removes the files of an earlier process.
func (d *disks) removeLeftovers() {
	for _, dir := range d.dirs {
		if dir.responds() {
			d.clean(dir)
		}
	}
}

// clean removes the files of an earlier process from a directory, once. It returns no error, because a broken directory
// is reported when a file is created in it.
func (d *disks) clean(dir *dir) {
	dir.cleaning.Do(func() {
		entries, err := d.fs.ReadDir(dir.path)
		defer dir.cleaned.Store(err == nil || errors.Is(err, fs.ErrNotExist))
		for _, e := range entries {
			if strings.HasPrefix(e.Name(), filePrefix) {
				d.remove([]*chunk{{dir: dir, path: filepath.Join(dir.path, e.Name())}})
			}
		}
	})
}

// uncleaned returns a directory that may have files which no cached chunk owns, or nil.
func (d *disks) uncleaned() *dir {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.unremoved) > 0 {
		return d.unremoved[0].dir
	}
	for _, dir := range d.dirs {
		if !dir.cleaned.Load() {
			return dir
		}
	}
	return nil
}

// choose returns the usable directory with the most free space, or nil if none has space for size bytes.
func (d *disks) choose(size int64) (best *dir) {
	var most int64
	for _, dir := range d.dirs {
		if at := dir.failedAt.Load(); at != nil && time.Since(*at) < diskPause || !dir.responds() {
			continue
		}
		if free, ok := dir.spare(size); ok && (best == nil || free > most) {
			best = dir
			most = free
		}
	}
	return best
}

// tight reports for each responding directory whether it is so full that the cache must remove its files.
func (d *disks) tight() map[*dir]bool {
	found := map[*dir]bool{}
	for _, dir := range d.dirs {
		if dir.responds() {
			_, ok := dir.spare(0)
			found[dir] = !ok
		}
	}
	return found
}

// create returns an empty chunk in a directory, and its open file.
func (d *disks) create(dir *dir) (*chunk, vfs.File, error) {
	// File numbers restart with the process, so the cleanup must not run after the first new file exists.
	d.clean(dir)
	if err := d.fs.Mkdir(dir.path, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, nil, err
	}
	name := filePrefix + strconv.FormatUint(d.files.Add(1), 10) + fileSuffix
	c := &chunk{dir: dir, path: filepath.Join(dir.path, name)}
	file, err := d.fs.OpenFile(c.path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o644)
	return c, file, err
}

// remove removes the files of chunks. A file that cannot be removed now is left to removeAgain, or to the next start.
func (d *disks) remove(chunks []*chunk) {
	for _, c := range chunks {
		if c.dir != nil && !d.tryRemove(c) {
			d.mu.Lock()
			d.unremoved = append(d.unremoved, c)
			d.mu.Unlock()
		}
	}
}

func (d *disks) tryRemove(c *chunk) (isGone bool) {
	if !c.dir.responds() {
		return false
	}
	if err := d.fs.Remove(c.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	c.dir.AddCached(-c.counted.Swap(0))
	return true
}

// removeAgain repeats the removals that have failed, as on a disk that was stalled. A chunk stays in the list until its
// file is gone, so that uncleaned does not miss it.
func (d *disks) removeAgain() {
	d.mu.Lock()
	chunks := slices.Clone(d.unremoved)
	d.mu.Unlock()
	gone := make(map[*chunk]bool)
	for _, c := range chunks {
		gone[c] = d.tryRemove(c)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.unremoved = slices.DeleteFunc(d.unremoved, func(c *chunk) bool { return gone[c] })
}

func (d *disks) hasUnremoved() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.unremoved) > 0
}

// chunk holds verified blocks of a segment, in a file or in memory. Its content is immutable.
type chunk struct {
	dir  *dir // nil in memory
	path string
	data []byte
	// lacks is the digest of the erased records that the chunk is known to lack, or 0.
	lacks uint64
	// counted is the size of the file in the account of its disk, until the file is removed.
	counted atomic.Int64
}

// source is an open chunk, pinned against eviction while a response refers to it. It implements storage.Source.
type source struct {
	io.ReaderAt
	file  vfs.File // nil in memory
	unpin func()
}

var errDiskUnusable = errors.New("the log directory is stalled or offline")

// open opens a chunk. The source calls unpin when it is released.
func (d *disks) open(c *chunk, unpin func()) (*source, error) {
	if c.dir == nil {
		return &source{ReaderAt: bytes.NewReader(c.data), unpin: unpin}, nil
	}
	if !c.dir.responds() {
		return nil, errDiskUnusable
	}
	file, err := d.fs.Open(c.path)
	if err != nil {
		return nil, err
	}
	return &source{ReaderAt: file, file: file, unpin: unpin}, nil
}

func (s *source) OSFile() *os.File {
	if s.file == nil {
		return nil
	}
	return s.file.OSFile()
}

func (s *source) Release() {
	if s.file != nil {
		_ = s.file.Close() // it was only read
	}
	s.unpin()
}
