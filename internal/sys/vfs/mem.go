package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// defaultSpace is the capacity of a new Mem. It is larger than any test can fill.
const defaultSpace = 1 << 40

// Mem is an in-memory file system that tracks unsynced state, so that it can simulate a power
// failure (see CrashClone). It follows POSIX semantics: parent directories must exist, a removed
// file remains usable through open handles, a rename changes the directory entry and not the file,
// and the owner's permission bits are enforced as for a non-root user.
//
// Relative paths are resolved from the root. Timestamps come from package time, so they follow the
// fake clock in a testing/synctest bubble.
//
// Lock order: Mem.mu, then fileNode.mu. Every mutating operation holds Mem.mu throughout: the read
// lock if it changes one file's data, and the write lock if it changes directory entries.
// CrashClone takes the write lock, so it sees a consistent state with no operation in progress.
type Mem struct {
	hook  atomic.Pointer[func(Op)]
	used  atomic.Int64 // bytes in allocated or reserved pages
	total atomic.Int64
	// withheld is the value of SetReserved.
	withheld atomic.Int64

	mu   sync.RWMutex
	root *dirNode
	seq  int64 // sequence number of the last directory change
}

// NewMem returns an empty file system.
func NewMem() *Mem {
	m := &Mem{root: newDir(0o755)}
	m.total.Store(defaultSpace)
	return m
}

// OnOp registers f to be called before each mutating operation (OpCreate to OpChtimes). No lock is
// held during the call, so f may use the Mem, for example to clone its state before the operation.
// A nil f removes the hook.
func (m *Mem) OnOp(f func(Op)) {
	if f == nil {
		m.hook.Store(nil)
		return
	}
	m.hook.Store(&f)
}

func (m *Mem) runHook(op Op) {
	if f := m.hook.Load(); f != nil {
		(*f)(op)
	}
}

// SetSpace sets the capacity of the file system in bytes. A write that needs a page beyond the
// capacity writes as much as fits and fails with ENOSPC.
func (m *Mem) SetSpace(total int64) { m.total.Store(total) }

// Space returns the capacity set by SetSpace and the free space.
func (m *Mem) Space(name string) (total, usable int64, err error) {
	if _, err := m.Stat(name); err != nil {
		return 0, 0, err
	}
	total = m.total.Load()
	return total + m.withheld.Load(), max(0, total-m.used.Load()), nil
}

// SetReserved adds bytes to the capacity that no write can use.
func (m *Mem) SetReserved(n int64) { m.withheld.Store(n) }

// Reserved returns the value of SetReserved.
func (m *Mem) Reserved(string) (int64, error) { return m.withheld.Load(), nil }

// reserve claims n bytes of free space and reports whether they were available.
func (m *Mem) reserve(n int64) bool {
	if m.used.Add(n) > m.total.Load() {
		m.used.Add(-n)
		return false
	}
	return true
}

// free releases the node's space if it has no links and no open handles. The caller must hold
// Mem.mu for writing.
func (m *Mem) free(n *fileNode) {
	if n.links == 0 && n.opens == 0 {
		m.used.Add(-n.usage())
		n.reserved = 0
	}
}

// Open opens a file for reading.
func (m *Mem) Open(name string) (File, error) { return m.OpenFile(name, os.O_RDONLY, 0) }

// OpenFile opens a file, creating it if it is missing and O_CREATE is set.
func (m *Mem) OpenFile(name string, flag int, perm fs.FileMode) (File, error) {
	if err := checkFlag(name, flag); err != nil {
		return nil, err
	}
	if flag&(os.O_CREATE|os.O_TRUNC) != 0 {
		m.runOpenHook(name, flag)
	}
	f := &memFile{m: m, name: name}
	switch flag & (os.O_RDONLY | os.O_WRONLY | os.O_RDWR) {
	case os.O_RDONLY:
		f.read = true
	case os.O_WRONLY:
		f.write = true
	default:
		f.read = true
		f.write = true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	n, err := m.openLocked(name, flag, perm, f)
	if err != nil {
		return nil, pathError("open", name, err)
	}
	n.opens++
	f.n = n
	f.seenFailures = n.failures
	return f, nil
}

// runOpenHook calls the OnOp hook if OpenFile is about to create or truncate the file.
func (m *Mem) runOpenHook(name string, flag int) {
	_, err := m.Stat(name)
	switch {
	case err != nil && flag&os.O_CREATE != 0:
		m.runHook(Op{Kind: OpCreate, Path: name})
	case err == nil && flag&os.O_TRUNC != 0:
		m.runHook(Op{Kind: OpTruncate, Path: name})
	}
}

func (m *Mem) openLocked(name string, flag int, perm fs.FileMode, f *memFile) (*fileNode, error) {
	d, base, err := m.parentLocked(name)
	if err != nil {
		return nil, err
	}
	if base == "" {
		return nil, syscall.EISDIR
	}
	switch n := d.entries[base].(type) {
	case *dirNode:
		if flag&os.O_CREATE != 0 && flag&os.O_EXCL != 0 {
			return nil, syscall.EEXIST
		}
		return nil, syscall.EISDIR
	case *fileNode:
		if flag&os.O_CREATE != 0 && flag&os.O_EXCL != 0 {
			return nil, syscall.EEXIST
		}
		if f.read && n.mode&0o400 == 0 || f.write && n.mode&0o200 == 0 {
			return nil, syscall.EACCES
		}
		if flag&os.O_TRUNC != 0 && f.write {
			n.mu.Lock()
			m.setSize(n, 0)
			n.mu.Unlock()
		}
		return n, nil
	}
	if flag&os.O_CREATE == 0 {
		return nil, syscall.ENOENT
	}
	n := &fileNode{mode: perm.Perm(), mod: time.Now(), links: 1}
	m.changeLocked(bind{d, base, n})
	return n, nil
}

// Mkdir creates a directory.
func (m *Mem) Mkdir(name string, perm fs.FileMode) error {
	m.runHook(Op{Kind: OpMkdir, Path: name})
	m.mu.Lock()
	defer m.mu.Unlock()
	d, base, err := m.parentLocked(name)
	if err == nil && (base == "" || d.entries[base] != nil) {
		err = syscall.EEXIST
	}
	if err != nil {
		return pathError("mkdir", name, err)
	}
	m.changeLocked(bind{d, base, newDir(perm.Perm())})
	return nil
}

// MkdirAll creates a directory and any missing parents.
func (m *Mem) MkdirAll(name string, perm fs.FileMode) error {
	info, err := m.Stat(name)
	if err == nil && info.IsDir() {
		return nil
	}
	if err == nil {
		return pathError("mkdir", name, syscall.ENOTDIR)
	}
	if up := filepath.Dir(filepath.Clean(name)); up != name {
		if err := m.MkdirAll(up, perm); err != nil {
			return err
		}
	}
	if err := m.Mkdir(name, perm); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// Remove removes a file or an empty directory.
func (m *Mem) Remove(name string) error {
	m.runHook(Op{Kind: OpRemove, Path: name})
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.removeLocked(name); err != nil {
		return pathError("remove", name, err)
	}
	return nil
}

func (m *Mem) removeLocked(name string) error {
	d, base, err := m.parentLocked(name)
	if err != nil {
		return err
	}
	if base == "" {
		return syscall.EBUSY
	}
	switch n := d.entries[base].(type) {
	case nil:
		return syscall.ENOENT
	case *dirNode:
		if len(n.entries) > 0 {
			return syscall.ENOTEMPTY
		}
	case *fileNode:
		n.links--
		m.free(n)
	}
	m.changeLocked(bind{d, base, nil})
	return nil
}

// RemoveAll removes name and its children one entry at a time, as on a real file system.
func (m *Mem) RemoveAll(name string) error {
	info, err := m.Stat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if info.IsDir() {
		entries, err := m.ReadDir(name)
		if err != nil {
			return err
		}
		for _, e := range entries {
			if err := m.RemoveAll(filepath.Join(name, e.Name())); err != nil {
				return err
			}
		}
	}
	return m.Remove(name)
}

// Rename atomically renames a file or directory.
func (m *Mem) Rename(oldname, newname string) error {
	m.runHook(Op{Kind: OpRename, Path: oldname, To: newname})
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.renameLocked(oldname, newname); err != nil {
		return &os.LinkError{Op: "rename", Old: oldname, New: newname, Err: err}
	}
	return nil
}

func (m *Mem) renameLocked(oldname, newname string) error {
	from, oldbase, err := m.parentLocked(oldname)
	if err != nil {
		return err
	}
	to, newbase, err := m.parentLocked(newname)
	if err != nil {
		return err
	}
	if oldbase == "" || newbase == "" {
		return syscall.EBUSY
	}
	n := from.entries[oldbase]
	existing := to.entries[newbase]
	if n == nil {
		return syscall.ENOENT
	}
	if n == existing {
		return nil
	}
	d, isDir := n.(*dirNode)
	if isDir && d.contains(to) {
		return syscall.EINVAL
	}
	switch old := existing.(type) {
	case *dirNode:
		return syscall.EEXIST
	case *fileNode:
		if isDir {
			return syscall.ENOTDIR
		}
		old.links--
		m.free(old)
	}
	m.changeLocked(bind{from, oldbase, nil}, bind{to, newbase, n})
	return nil
}

// ReadDir returns a directory's entries, sorted by name.
func (m *Mem) ReadDir(name string) ([]fs.DirEntry, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	d, err := m.dirLocked(name)
	if err != nil {
		return nil, pathError("open", name, err)
	}
	entries := make([]fs.DirEntry, 0, len(d.entries))
	for _, base := range d.names() {
		entries = append(entries, fs.FileInfoToDirEntry(d.entries[base].info(base)))
	}
	return entries, nil
}

// Stat returns information about a file or directory.
func (m *Mem) Stat(name string) (fs.FileInfo, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	n, err := m.nodeLocked(name)
	if err != nil {
		return nil, pathError("stat", name, err)
	}
	return n.info(filepath.Base(name)), nil
}

// SyncDir makes a directory's entries durable.
func (m *Mem) SyncDir(name string) error {
	m.runHook(Op{Kind: OpSyncDir, Path: name})
	m.mu.Lock()
	defer m.mu.Unlock()
	d, err := m.dirLocked(name)
	if err != nil {
		return pathError("sync", name, err)
	}
	d.persist(m.seq)
	return nil
}

// Chmod sets the permission bits. Unlike on a real disk, the change is durable immediately.
func (m *Mem) Chmod(name string, perm fs.FileMode) error {
	m.runHook(Op{Kind: OpChmod, Path: name})
	m.mu.Lock()
	defer m.mu.Unlock()
	n, err := m.nodeLocked(name)
	if err != nil {
		return pathError("chmod", name, err)
	}
	n.chmod(perm.Perm())
	return nil
}

// Chtimes sets a file's modification time. Unlike on a real disk, the change is durable
// immediately.
func (m *Mem) Chtimes(name string, mod time.Time) error {
	m.runHook(Op{Kind: OpChtimes, Path: name})
	m.mu.Lock()
	defer m.mu.Unlock()
	n, err := m.nodeLocked(name)
	if err != nil {
		return pathError("chtimes", name, err)
	}
	n.chtimes(mod)
	return nil
}

// Lock locks the file, creating it if necessary.
func (m *Mem) Lock(name string) (io.Closer, error) {
	f, err := m.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return nil, err
	}
	l := &memLock{f.(*memFile)}
	m.mu.Lock()
	held := l.n.locked
	l.n.locked = true
	m.mu.Unlock()
	if held {
		return nil, errors.Join(pathError("lock", name, ErrLocked), f.Close())
	}
	return l, nil
}

// memLock is a file lock acquired by Mem.Lock.
type memLock struct{ *memFile }

// Close releases the lock and closes the file.
func (l *memLock) Close() error {
	if !l.closed.Load() {
		l.m.mu.Lock()
		l.n.locked = false
		l.m.mu.Unlock()
	}
	return l.memFile.Close()
}
