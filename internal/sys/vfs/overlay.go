package vfs

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Overlay is a copy-on-write layer over a base file system, which it never modifies. Writes,
// truncations, renames and removals take effect in memory only. This allows a dry run of code that
// modifies a disk, after which Changes reports what the code did. Memory use grows with the bytes
// written, not with the size of the files that are read or truncated.
//
// Nothing in an Overlay is durable, and Sync is a no-op. Directories cannot be renamed. Lock always
// succeeds and does not lock the base file. The base files must not change while the Overlay is in
// use.
type Overlay struct {
	base FS

	// mu guards the map over, which holds the overlay's entries by cleaned path. A nil value marks
	// a removed entry.
	mu   sync.Mutex
	over map[string]*overNode
}

// overPage is the size of the pages that hold written data.
const overPage = 4096

// overNode is a file or directory in an Overlay.
type overNode struct {
	dir  bool
	from string // path of the base file that backs this node, or "" if there is none

	mu    sync.RWMutex
	size  int64
	limit int64 // bytes before this offset that are not in pages are read from the base file
	pages map[int64]*[overPage]byte
	mode  fs.FileMode
	mod   time.Time
}

// NewOverlay returns an empty overlay on top of base.
func NewOverlay(base FS) *Overlay { return &Overlay{base: base, over: make(map[string]*overNode)} }

// find returns the node for a path, creating it from the base file system if necessary. The caller
// must hold mu. Disk I/O under the lock is acceptable because no latency-sensitive code uses an
// Overlay.
func (o *Overlay) find(name string) (*overNode, error) {
	name = filepath.Clean(name)
	if n, ok := o.over[name]; ok {
		if n == nil {
			return nil, fs.ErrNotExist
		}
		return n, nil
	}
	for dir := filepath.Dir(name); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if n, ok := o.over[dir]; ok && (n == nil || n.from == "") { // a removed or newly created directory hides the base entries under it
			return nil, fs.ErrNotExist
		}
	}
	info, err := o.base.Stat(name)
	if err != nil {
		return nil, err
	}
	n := &overNode{
		dir:   info.IsDir(),
		from:  name,
		size:  info.Size(),
		limit: info.Size(),
		mode:  info.Mode(),
		mod:   info.ModTime(),
	}
	if !n.dir {
		o.over[name] = n
	}
	return n, nil
}

// Open opens a file for reading.
func (o *Overlay) Open(name string) (File, error) { return o.OpenFile(name, os.O_RDONLY, 0) }

// OpenFile opens a file; see FS.
func (o *Overlay) OpenFile(name string, flag int, perm fs.FileMode) (File, error) {
	if err := checkFlag(name, flag); err != nil {
		return nil, err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	n, err := o.find(name)
	switch {
	case errors.Is(err, fs.ErrNotExist) && flag&os.O_CREATE != 0:
		if parent, err := o.find(filepath.Dir(name)); err != nil || !parent.dir {
			return nil, pathError("open", name, syscall.ENOENT)
		}
		n = &overNode{mode: perm, mod: time.Now()}
		o.over[filepath.Clean(name)] = n
	case err != nil:
		return nil, pathError("open", name, cause(err))
	case n.dir:
		return nil, pathError("open", name, syscall.EISDIR)
	case flag&(os.O_CREATE|os.O_EXCL) == os.O_CREATE|os.O_EXCL:
		return nil, pathError("open", name, syscall.EEXIST)
	}
	f := &overFile{n: n, name: name, readable: flag&os.O_WRONLY == 0, writable: flag&(os.O_WRONLY|os.O_RDWR) != 0}
	if flag&os.O_TRUNC != 0 {
		n.truncate(0)
	}
	if n.from != "" {
		if f.base, err = o.base.Open(n.from); err != nil {
			return nil, err
		}
	}
	return f, nil
}

// cause returns the underlying error of an *fs.PathError, or err itself.
func cause(err error) error {
	if p := (*fs.PathError)(nil); errors.As(err, &p) {
		return p.Err
	}
	return err
}

// Mkdir creates a directory.
func (o *Overlay) Mkdir(name string, perm fs.FileMode) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, err := o.find(name); err == nil {
		return pathError("mkdir", name, syscall.EEXIST)
	}
	if _, err := o.find(filepath.Dir(name)); err != nil {
		return pathError("mkdir", name, cause(err))
	}
	o.over[filepath.Clean(name)] = &overNode{dir: true, mode: perm | fs.ModeDir, mod: time.Now()}
	return nil
}

// MkdirAll creates a directory and any missing parents.
func (o *Overlay) MkdirAll(name string, perm fs.FileMode) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	for dir := filepath.Clean(name); ; dir = filepath.Dir(dir) {
		if n, err := o.find(dir); err == nil {
			if !n.dir {
				return pathError("mkdir", dir, syscall.ENOTDIR)
			}
			return nil
		}
		o.over[dir] = &overNode{dir: true, mode: perm | fs.ModeDir, mod: time.Now()}
		if dir == filepath.Dir(dir) {
			return nil
		}
	}
}

// Remove removes a file or an empty directory.
func (o *Overlay) Remove(name string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	n, err := o.find(name)
	if err != nil {
		return pathError("remove", name, cause(err))
	}
	if n.dir {
		names, err := o.namesLocked(name)
		if err != nil {
			return err
		}
		if len(names) > 0 {
			return pathError("remove", name, syscall.ENOTEMPTY)
		}
	}
	o.over[filepath.Clean(name)] = nil
	return nil
}

// RemoveAll removes name and its children.
func (o *Overlay) RemoveAll(name string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	name = filepath.Clean(name)
	for path := range o.over {
		if strings.HasPrefix(path, name+string(filepath.Separator)) {
			delete(o.over, path)
		}
	}
	o.over[name] = nil
	return nil
}

// Rename renames a file.
func (o *Overlay) Rename(oldname, newname string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	n, err := o.find(oldname)
	if err == nil && n.dir {
		err = errors.ErrUnsupported
	}
	if to, terr := o.find(newname); err == nil && terr == nil && to.dir {
		err = fs.ErrExist
	}
	if err != nil {
		return &os.LinkError{Op: "rename", Old: oldname, New: newname, Err: cause(err)}
	}
	if filepath.Clean(oldname) != filepath.Clean(newname) {
		o.over[filepath.Clean(oldname)] = nil
		o.over[filepath.Clean(newname)] = n
	}
	return nil
}

// ReadDir returns a directory's entries, sorted by name.
func (o *Overlay) ReadDir(name string) ([]fs.DirEntry, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	names, err := o.namesLocked(name)
	if err != nil {
		return nil, err
	}
	list := make([]fs.DirEntry, 0, len(names))
	for base, info := range names {
		if info == nil {
			n := o.over[filepath.Join(name, base)]
			info = n.info(base)
		}
		list = append(list, fs.FileInfoToDirEntry(info))
	}
	slices.SortFunc(list, func(a, b fs.DirEntry) int { return cmp.Compare(a.Name(), b.Name()) })
	return list, nil
}

// namesLocked lists a directory. It maps each name to its FileInfo in the base file system, or to
// nil if the overlay has its own node for the name.
func (o *Overlay) namesLocked(name string) (map[string]fs.FileInfo, error) {
	n, err := o.find(name)
	if err != nil || !n.dir {
		return nil, pathError("readdir", name, cmp.Or(cause(err), error(syscall.ENOTDIR)))
	}
	names := make(map[string]fs.FileInfo)
	if _, made := o.over[filepath.Clean(name)]; !made {
		list, err := o.base.ReadDir(name)
		if err != nil {
			return nil, err
		}
		for _, e := range list {
			if _, known := o.over[filepath.Join(name, e.Name())]; known {
				continue
			}
			if names[e.Name()], err = e.Info(); err != nil {
				return nil, err
			}
		}
	}
	for path, n := range o.over {
		if n != nil && filepath.Dir(path) == filepath.Clean(name) {
			names[filepath.Base(path)] = nil
		}
	}
	return names, nil
}

// Stat returns information about a file or directory.
func (o *Overlay) Stat(name string) (fs.FileInfo, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	n, err := o.find(name)
	if err != nil {
		return nil, pathError("stat", name, cause(err))
	}
	return n.info(filepath.Base(name)), nil
}

// SyncDir only checks that the directory exists.
func (o *Overlay) SyncDir(name string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	_, err := o.find(name)
	return err
}

// Lock always succeeds.
func (o *Overlay) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

// Space returns the capacity and free space of the base file system.
func (o *Overlay) Space(name string) (total, usable int64, err error) { return o.base.Space(name) }

// Reserved returns the reserved space of the base file system.
func (o *Overlay) Reserved(name string) (int64, error) { return o.base.Reserved(name) }

// Chmod sets permission bits.
func (o *Overlay) Chmod(name string, perm fs.FileMode) error {
	return o.change("chmod", name, func(n *overNode) { n.mode = n.mode&^fs.ModePerm | perm })
}

// Chtimes sets the modification time.
func (o *Overlay) Chtimes(name string, mod time.Time) error {
	return o.change("chtimes", name, func(n *overNode) { n.mod = mod })
}

func (o *Overlay) change(op, name string, f func(n *overNode)) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	n, err := o.find(name)
	if err != nil {
		return pathError(op, name, cause(err))
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	f(n)
	return nil
}

func (n *overNode) info(base string) fs.FileInfo {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return memInfo{base, n.size, n.mode, n.mod}
}

// truncate sets the file size.
func (n *overNode) truncate(size int64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for i, p := range n.pages {
		if at := i * overPage; at >= size {
			delete(n.pages, i)
		} else if at+overPage > size {
			clear(p[size-at:])
		}
	}
	n.size = size
	n.limit = min(n.limit, size)
	n.mod = time.Now()
}

// overFile is an open file of an Overlay.
type overFile struct {
	n        *overNode
	name     string
	base     File // nil if no base file backs the node
	readable bool
	writable bool

	mu     sync.Mutex
	closed bool
}

func (f *overFile) check(op string, write bool, off int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case off < 0:
		return pathError(op, f.name, syscall.EINVAL)
	case f.closed:
		return pathError(op, f.name, fs.ErrClosed)
	case write && !f.writable, op == "read" && !f.readable:
		return pathError(op, f.name, syscall.EBADF)
	}
	return nil
}

// ReadAt implements io.ReaderAt.
func (f *overFile) ReadAt(p []byte, off int64) (int, error) {
	if err := f.check("read", false, off); err != nil {
		return 0, err
	}
	f.n.mu.RLock()
	defer f.n.mu.RUnlock()
	return f.n.readLocked(f.base, p, off)
}

func (n *overNode) readLocked(base File, p []byte, off int64) (done int, err error) {
	for done < len(p) && off < n.size {
		part := p[done:][:min(int64(len(p)-done), n.size-off)]
		page := n.pages[off/overPage]
		switch {
		case page != nil:
			part = part[:copy(part, page[off%overPage:])]
		case off < n.limit:
			if len(n.pages) > 0 {
				part = part[:min(int64(len(part)), overPage-off%overPage)]
			}
			part = part[:min(int64(len(part)), n.limit-off)]
			if got, err := base.ReadAt(part, off); got < len(part) {
				return done + got, cmp.Or(err, io.ErrUnexpectedEOF)
			}
		default:
			part = part[:min(int64(len(part)), overPage-off%overPage)]
			clear(part)
		}
		done = done + len(part)
		off = off + int64(len(part))
	}
	if done < len(p) {
		return done, io.EOF
	}
	return done, nil
}

// WriteAt implements io.WriterAt.
func (f *overFile) WriteAt(p []byte, off int64) (int, error) {
	if err := f.check("write", true, off); err != nil {
		return 0, err
	}
	n := f.n
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.pages == nil {
		n.pages = make(map[int64]*[overPage]byte)
	}
	for done := 0; done < len(p); {
		i := off / overPage
		page := n.pages[i]
		if page == nil {
			page = new([overPage]byte)
			if _, err := n.readLocked(f.base, page[:], i*overPage); err != nil && err != io.EOF {
				return done, err
			}
			n.pages[i] = page
		}
		k := copy(page[off%overPage:], p[done:])
		done = done + k
		off = off + int64(k)
		n.size = max(n.size, off)
	}
	n.mod = time.Now()
	return len(p), nil
}

// WriteVec writes the buffers one after another.
func (f *overFile) WriteVec(bufs [][]byte, off int64) (int64, error) { return writeEach(f, bufs, off) }

// Truncate sets the size.
func (f *overFile) Truncate(size int64) error {
	if err := f.check("truncate", true, size); err != nil {
		return err
	}
	f.n.truncate(size)
	return nil
}

// Size returns the file size.
func (f *overFile) Size() (int64, error) {
	f.n.mu.RLock()
	defer f.n.mu.RUnlock()
	return f.n.size, f.check("stat", false, 0)
}

// Sync does nothing.
func (f *overFile) Sync() error { return f.check("sync", false, 0) }

// Allocate does nothing.
func (f *overFile) Allocate(off, _ int64) error { return f.check("allocate", true, off) }

// Close closes the file and its base file.
func (f *overFile) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return pathError("close", f.name, fs.ErrClosed)
	}
	f.closed = true
	if f.base != nil {
		return f.base.Close()
	}
	return nil
}

func (f *overFile) Name() string     { return f.name }
func (f *overFile) OSFile() *os.File { return nil }

// Changed describes a file that differs between an Overlay and its base file system.
type Changed struct {
	Path string

	// From is the path of the base file that was renamed to Path, or "" if there was no rename.
	From string

	// Was and Size are the file's sizes in the base file system and in the overlay. -1 means that
	// the file does not exist there.
	Was, Size int64

	// Truncated reports whether the new contents are a prefix of the original contents.
	Truncated bool
}

// Changes returns the files in dir that were created, removed or modified, sorted by path. It does
// not descend into subdirectories.
func (o *Overlay) Changes(dir string) ([]Changed, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	var list []Changed
	for path, n := range o.over {
		if filepath.Dir(path) != filepath.Clean(dir) || n != nil && n.dir {
			continue
		}
		c, same, err := o.compare(path, n)
		if err != nil {
			return nil, err
		}
		if !same {
			list = append(list, c)
		}
	}
	slices.SortStableFunc(list, func(a, b Changed) int { return cmp.Compare(a.Path, b.Path) })
	return list, nil
}

// compare compares a node with the base file at the same path.
func (o *Overlay) compare(path string, n *overNode) (c Changed, same bool, err error) {
	c = Changed{Path: path, Was: -1, Size: -1}
	info, err := o.base.Stat(path)
	if err == nil {
		c.Was = info.Size()
	} else if !errors.Is(err, fs.ErrNotExist) {
		return c, false, err
	}
	if n == nil {
		return c, c.Was < 0, nil
	}
	n.mu.RLock()
	defer n.mu.RUnlock()
	c.Size = n.size
	if n.from != "" && n.from != path {
		c.From = n.from
	}
	if c.Was < 0 {
		return c, false, nil
	}
	if n.from == path && n.limit == n.size && len(n.pages) == 0 {
		c.Truncated = true
		return c, c.Size == c.Was, nil
	}
	if c.Size > c.Was {
		return c, false, nil
	}
	c.Truncated, err = o.isPrefixOfBase(path, n)
	return c, c.Truncated && c.Size == c.Was, err
}

// isPrefixOfBase reports whether the node's contents are a prefix of the base file at path.
func (o *Overlay) isPrefixOfBase(path string, n *overNode) (bool, error) {
	baseFile, err := o.base.Open(path)
	if err != nil {
		return false, err
	}
	defer baseFile.Close()
	var from File
	if n.from != "" {
		if from, err = o.base.Open(n.from); err != nil {
			return false, err
		}
		defer from.Close()
	}
	a := make([]byte, min(16*overPage, n.size))
	b := make([]byte, len(a))
	for off := int64(0); off < n.size; off += int64(len(a)) {
		k := min(int64(len(a)), n.size-off)
		if got, err := n.readLocked(from, a[:k], off); int64(got) < k {
			return false, err
		}
		if got, err := baseFile.ReadAt(b[:k], off); int64(got) < k {
			return false, err
		}
		if !bytes.Equal(a[:k], b[:k]) {
			return false, nil
		}
	}
	return true, nil
}
