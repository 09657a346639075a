package vfs

import (
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// dirChanges is the maximum number of unsynced changes that a directory tracks. Beyond that, the
// older half becomes durable without a SyncDir, like the periodic commit of a journaling file
// system.
const dirChanges = 4096

// entry is the target of a directory entry: a *fileNode or a *dirNode.
type entry interface {
	info(base string) fs.FileInfo
	chmod(perm fs.FileMode)
	chtimes(mod time.Time)
}

// dirNode is a directory. All fields are guarded by Mem.mu.
type dirNode struct {
	entries map[string]entry
	// log holds the changes to entries since the last SyncDir, oldest first. A crash undoes any
	// number of them, newest first.
	log  []dirChange
	mode fs.FileMode
	mod  time.Time
}

// dirChange is one atomic change to a directory's entries, with the information needed to undo it.
type dirChange struct {
	seq  int64 // increases within a directory's log
	undo []bind
	// peer is the other directory of a cross-directory rename. Its log holds the other half of the
	// rename under the same seq. Journaling file systems persist both halves or neither.
	peer *dirNode
}

// bind assigns a target to a name in a directory. A nil target removes the name.
type bind struct {
	dir  *dirNode
	name string
	to   entry
}

func newDir(perm fs.FileMode) *dirNode {
	return &dirNode{entries: map[string]entry{}, mode: perm | fs.ModeDir, mod: time.Now()}
}

// set applies the binding and returns the binding that undoes it.
func (b bind) set() (undo bind) {
	undo = bind{b.dir, b.name, b.dir.entries[b.name]}
	if b.to == nil {
		delete(b.dir.entries, b.name)
	} else {
		b.dir.entries[b.name] = b.to
	}
	return undo
}

// changeLocked applies bindings to one or two directories as one atomic change, and records how to
// undo it.
func (m *Mem) changeLocked(binds ...bind) {
	m.seq++
	now := time.Now()
	for i, b := range binds {
		d := b.dir
		if n := len(d.log); n == 0 || d.log[n-1].seq != m.seq {
			d.log = append(d.log, dirChange{seq: m.seq})
		}
		c := &d.log[len(d.log)-1]
		c.undo = append(c.undo, b.set())
		if other := binds[len(binds)-1-i].dir; other != d {
			c.peer = other
		}
		d.mod = now
		if len(d.log) > dirChanges {
			d.persist(d.log[dirChanges/2].seq)
		}
	}
}

// persist makes the changes up to seq durable. For a cross-directory rename, it also persists the
// other directory's changes up to and including that rename.
func (d *dirNode) persist(seq int64) {
	n := 0
	for n < len(d.log) && d.log[n].seq <= seq {
		n++
	}
	done := d.log[:n]
	d.log = slices.Clone(d.log[n:])
	for _, c := range done {
		if c.peer != nil {
			c.peer.persist(c.seq)
		}
	}
}

// contains reports whether other is d or a descendant of d.
func (d *dirNode) contains(other *dirNode) bool {
	if d == other {
		return true
	}
	for _, n := range d.entries {
		if sub, ok := n.(*dirNode); ok && sub.contains(other) {
			return true
		}
	}
	return false
}

// names returns the sorted entry names.
func (d *dirNode) names() []string { return slices.Sorted(maps.Keys(d.entries)) }

// nodeLocked resolves a path to a file or directory.
func (m *Mem) nodeLocked(name string) (entry, error) {
	d, base, err := m.parentLocked(name)
	if err != nil {
		return nil, err
	}
	if base == "" {
		return m.root, nil
	}
	if n := d.entries[base]; n != nil {
		return n, nil
	}
	return nil, syscall.ENOENT
}

// dirLocked resolves a path to a directory.
func (m *Mem) dirLocked(name string) (*dirNode, error) {
	n, err := m.nodeLocked(name)
	if err != nil {
		return nil, err
	}
	if d, ok := n.(*dirNode); ok {
		return d, nil
	}
	return nil, syscall.ENOTDIR
}

// parentLocked returns a path's parent directory and base name. The base name is "" for the root,
// which has no parent.
func (m *Mem) parentLocked(name string) (d *dirNode, base string, err error) {
	if name == "" {
		return nil, "", syscall.ENOENT
	}
	const sep = string(filepath.Separator)
	if !strings.HasPrefix(name, sep) {
		name = sep + name
	}
	rest := strings.TrimPrefix(filepath.Clean(name), sep)
	d = m.root
	for {
		part, more, found := strings.Cut(rest, sep)
		if !found {
			return d, part, nil
		}
		switch n := d.entries[part].(type) {
		case nil:
			return nil, "", syscall.ENOENT
		case *fileNode:
			return nil, "", syscall.ENOTDIR
		case *dirNode:
			d = n
			rest = more
		}
	}
}

// memInfo implements fs.FileInfo with a copy of an entry's attributes.
type memInfo struct {
	name string
	size int64
	mode fs.FileMode
	mod  time.Time
}

func (i memInfo) Name() string       { return i.name }
func (i memInfo) Size() int64        { return i.size }
func (i memInfo) Mode() fs.FileMode  { return i.mode }
func (i memInfo) ModTime() time.Time { return i.mod }
func (i memInfo) IsDir() bool        { return i.mode.IsDir() }
func (i memInfo) Sys() any           { return nil }

func (d *dirNode) info(base string) fs.FileInfo { return memInfo{base, 0, d.mode, d.mod} }

func (n *fileNode) info(base string) fs.FileInfo {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return memInfo{base, n.cur.size, n.mode, n.mod}
}

func (d *dirNode) chmod(perm fs.FileMode) { d.mode = perm | fs.ModeDir }

func (n *fileNode) chmod(perm fs.FileMode) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mode = perm
}

func (d *dirNode) chtimes(mod time.Time) { d.mod = mod }

func (n *fileNode) chtimes(mod time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mod = mod
}
