package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// logChanges and logBytes limit the individual unsynced writes that a file tracks. Beyond
	// either limit, the writes are merged into one image (fileNode.mid).
	logChanges = 1024
	logBytes   = 256 << 10
)

// fileNode is a file independent of its name, like an inode. It keeps three versions of its
// contents, which share unchanged pages:
//
//	disk ──(first writes)──▶ mid ──(log)──▶ cur
//	durable                  may be nil     visible to reads
//
// INV-VFS-1: only Sync changes disk. INV-VFS-2: unless lost is set, applying log to mid (or to
// disk, if mid is nil) yields cur.
type fileNode struct {
	// mu guards the fields from cur to mod. Acquire it while holding Mem.mu for reading. It is not
	// needed while Mem.mu is held for writing.
	mu       sync.RWMutex
	cur      image
	disk     image
	mid      *image   // the durable contents plus the older unsynced writes, which fold has merged
	low      int64    // smallest file size between disk and mid
	log      []change // changes since mid, oldest first
	logBytes int      // total bytes of data in log
	lost     bool     // a failed Sync dropped writes that are still visible in cur
	failures int      // number of failed Syncs
	reserved int64    // pages reserved by Allocate but not yet written
	mode     fs.FileMode
	mod      time.Time

	// Guarded by Mem.mu only.
	links  int // link count: 0 or 1
	opens  int // number of open handles
	locked bool
}

// change is one unsynced write or truncation.
type change struct {
	off    int64
	data   []byte // nil for a truncation
	size   int64  // file size after the change
	shrunk bool   // the truncation shrank the file, which zeroes all bytes from size on
}

// dirty reports whether a crash could lose any of the file's changes.
func (n *fileNode) dirty() bool { return n.mid != nil || len(n.log) > 0 || n.lost }

// record logs a change that has already been applied to cur.
func (n *fileNode) record(c change) {
	n.mod = time.Now()
	full := len(n.log) == logChanges || n.logBytes+len(c.data) > logBytes
	if full && !n.lost { // fold sets mid to cur, which already includes the change
		n.fold(c.size)
		return
	}
	c.data = append([]byte(nil), c.data...)
	n.log = append(n.log, c)
	n.logBytes += len(c.data)
	if full {
		n.fold(c.size)
	}
}

// fold merges the individually logged writes into the intermediate image mid. After that, a crash
// leaves each sector with its durable contents, its contents in mid, or those of a later write.
func (n *fileNode) fold(size int64) {
	if n.mid == nil {
		n.low = n.disk.size
	}
	n.low = min(n.low, size)
	for _, c := range n.log {
		n.low = min(n.low, c.size)
	}
	mid := n.intended()
	n.mid = &mid
	n.log = nil
	n.logBytes = 0
}

// intended returns the contents that a Sync would make durable: the current contents without the
// writes that a failed Sync dropped.
func (n *fileNode) intended() image {
	if !n.lost {
		return n.cur.snapshot()
	}
	return n.torn(allWrites, n.lastSize())
}

// lastSize returns the file size after the last change that was not lost.
func (n *fileNode) lastSize() int64 {
	switch {
	case len(n.log) > 0:
		return n.log[len(n.log)-1].size
	case n.mid != nil:
		return n.mid.size
	}
	return n.disk.size
}

// usage returns the space that the file occupies, in bytes.
func (n *fileNode) usage() int64 { return (n.cur.pages + n.reserved) * pageSize }

// memFile is an open file of a Mem.
type memFile struct {
	m      *Mem
	n      *fileNode
	name   string
	read   bool
	write  bool
	closed atomic.Bool

	// seenFailures is the number of the node's sync failures that this handle has already reported
	// or that happened before it was opened. Guarded by n.mu.
	seenFailures int
}

// check returns an error if the file is closed, its open mode does not allow the operation, or off
// is negative.
func (f *memFile) check(op string, allowed bool, off int64) error {
	switch {
	case f.closed.Load():
		return pathError(op, f.name, fs.ErrClosed)
	case !allowed:
		return pathError(op, f.name, syscall.EBADF)
	case off < 0:
		return pathError(op, f.name, errors.New("negative offset"))
	}
	return nil
}

func (f *memFile) ReadAt(p []byte, off int64) (int, error) {
	if err := f.check("read", f.read, off); err != nil {
		return 0, err
	}
	f.n.mu.RLock()
	defer f.n.mu.RUnlock()
	n := f.n.cur.read(p, off)
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

func (f *memFile) WriteAt(p []byte, off int64) (int, error) {
	one := [1][]byte{p}
	n, err := f.WriteVec(one[:], off)
	return int(n), err
}

func (f *memFile) WriteVec(bufs [][]byte, off int64) (int64, error) {
	if err := f.check("write", f.write, off); err != nil {
		return 0, err
	}
	var total int64
	for _, b := range bufs {
		total += int64(len(b))
	}
	f.m.runHook(Op{Kind: OpWrite, Path: f.name, Off: off, Len: total})
	if off > maxImage-total {
		return 0, pathError("write", f.name, syscall.EFBIG)
	}
	f.m.mu.RLock()
	defer f.m.mu.RUnlock()
	f.n.mu.Lock()
	defer f.n.mu.Unlock()
	var n int64
	for _, b := range bufs {
		w, err := f.m.store(f.n, b, off+n)
		n += int64(w)
		if err != nil {
			return n, pathError("write", f.name, err)
		}
	}
	return n, nil
}

// store writes as much of b to the node as the free space allows. The caller must hold n.mu.
func (m *Mem) store(n *fileNode, b []byte, off int64) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	var err error
	done := 0
	for done < len(b) {
		at := off + int64(done)
		k := min(len(b)-done, pageSize-int(at%pageSize))
		if n.cur.page(at/pageSize) == nil {
			switch {
			case n.reserved > 0:
				n.reserved-- // use a page that Allocate reserved
			case !m.reserve(pageSize):
				err = syscall.ENOSPC
			}
			if err != nil {
				break
			}
		}
		n.cur.put(b[done:done+k], at)
		done += k
	}
	if done > 0 {
		n.cur.size = max(n.cur.size, off+int64(done))
		n.record(change{off: off, data: b[:done], size: n.cur.size})
	}
	return done, err
}

func (f *memFile) Truncate(size int64) error {
	if err := f.check("truncate", f.write, 0); err != nil {
		return err
	}
	f.m.runHook(Op{Kind: OpTruncate, Path: f.name, Len: size})
	switch {
	case size < 0:
		return pathError("truncate", f.name, syscall.EINVAL)
	case size > maxImage:
		return pathError("truncate", f.name, syscall.EFBIG)
	}
	f.m.mu.RLock()
	defer f.m.mu.RUnlock()
	f.n.mu.Lock()
	defer f.n.mu.Unlock()
	f.m.setSize(f.n, size)
	return nil
}

// setSize truncates the node. The caller must hold n.mu, or Mem.mu for writing.
func (m *Mem) setSize(n *fileNode, size int64) {
	old := n.cur.size
	used := n.usage()
	n.cur.resize(size)
	n.reserved = 0
	m.used.Add(n.usage() - used)
	if size != old {
		n.record(change{size: size, shrunk: size < old})
	}
}

func (f *memFile) Size() (int64, error) {
	if err := f.check("stat", true, 0); err != nil {
		return 0, err
	}
	f.n.mu.RLock()
	defer f.n.mu.RUnlock()
	return f.n.cur.size, nil
}

func (f *memFile) Sync() error {
	if err := f.check("sync", true, 0); err != nil {
		return err
	}
	f.m.runHook(Op{Kind: OpSync, Path: f.name})
	f.m.mu.RLock()
	defer f.m.mu.RUnlock()
	f.n.mu.Lock()
	defer f.n.mu.Unlock()
	n := f.n
	if len(n.log) > 0 || n.mid != nil {
		n.disk = n.intended()
		n.mid = nil
		n.log = nil
		n.logBytes = 0
	}
	if f.seenFailures != n.failures {
		f.seenFailures = n.failures
		return pathError("sync", f.name, syscall.EIO)
	}
	return nil
}

// loseUnsynced simulates a failed fdatasync on Linux: the dirty pages are marked clean, so reads
// still return them but no later Sync writes them. Every open File reports the failure once, and a
// File opened later never does (errseq_t semantics).
func (f *memFile) loseUnsynced() {
	f.m.mu.RLock()
	defer f.m.mu.RUnlock()
	f.n.mu.Lock()
	defer f.n.mu.Unlock()
	n := f.n
	if n.dirty() {
		n.mid = nil
		n.log = nil
		n.logBytes = 0
		n.lost = true
	}
	n.failures++
	f.seenFailures = n.failures
}

func (f *memFile) Allocate(off, n int64) error {
	if err := f.check("allocate", f.write, off); err != nil {
		return err
	}
	f.m.runHook(Op{Kind: OpAllocate, Path: f.name, Off: off, Len: n})
	switch {
	case n <= 0:
		return pathError("allocate", f.name, syscall.EINVAL)
	case off > maxImage-n:
		return pathError("allocate", f.name, syscall.EFBIG)
	}
	f.m.mu.RLock()
	defer f.m.mu.RUnlock()
	f.n.mu.Lock()
	defer f.n.mu.Unlock()
	more := (off+n+pageSize-1)/pageSize - f.n.cur.pages - f.n.reserved
	if more <= 0 {
		return nil
	}
	if !f.m.reserve(more * pageSize) {
		return pathError("allocate", f.name, syscall.ENOSPC)
	}
	f.n.reserved += more
	return nil
}

func (f *memFile) Close() error {
	if f.closed.Swap(true) {
		return pathError("close", f.name, fs.ErrClosed)
	}
	f.m.mu.Lock()
	defer f.m.mu.Unlock()
	f.n.opens--
	f.m.free(f.n)
	return nil
}

func (f *memFile) Name() string     { return f.name }
func (f *memFile) OSFile() *os.File { return nil }
