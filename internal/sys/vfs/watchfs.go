package vfs

import (
	"io/fs"
	"time"
)

// Wrap returns a file system whose operations the Watch observes. A nil Watch returns fsys.
func (w *Watch) Wrap(fsys FS) FS {
	if w == nil {
		return fsys
	}
	if r, ok := fsys.(*retryFS); ok { // time spent between retries is not the disk's
		return Retry(w.Wrap(r.base), r.policy)
	}
	return &watchedFS{fsys, w}
}

// watchedFS reports operations to a Watch. RemoveAll is not reported: it is a series of operations,
// which can take arbitrarily long on a healthy disk.
type watchedFS struct {
	FS
	w *Watch
}

func (f *watchedFS) Open(name string) (File, error) {
	defer f.w.start().end()
	return f.opened(f.FS.Open(name))
}

func (f *watchedFS) OpenFile(name string, flag int, perm fs.FileMode) (File, error) {
	defer f.w.start().end()
	return f.opened(f.FS.OpenFile(name, flag, perm))
}

func (f *watchedFS) opened(file File, err error) (File, error) {
	if err != nil {
		return nil, err
	}
	return &watchedFile{file, f.w}, nil
}

func (f *watchedFS) SyncDir(name string) error {
	defer f.w.endSync(f.w.start())
	return f.FS.SyncDir(name)
}

func (f *watchedFS) readSmall(name string, max int64) (data []byte, ok bool, err error) {
	fast, ok := f.FS.(fastReader)
	if !ok {
		return nil, false, nil
	}
	defer f.w.start().end()
	return fast.readSmall(name, max)
}

func (f *watchedFS) names(dir string) ([]string, error) {
	defer f.w.start().end()
	return Names(f.FS, dir)
}

func (f *watchedFS) Mkdir(name string, perm fs.FileMode) error {
	defer f.w.start().end()
	return f.FS.Mkdir(name, perm)
}

func (f *watchedFS) MkdirAll(name string, perm fs.FileMode) error {
	defer f.w.start().end()
	return f.FS.MkdirAll(name, perm)
}

func (f *watchedFS) Remove(name string) error {
	defer f.w.start().end()
	return f.FS.Remove(name)
}

func (f *watchedFS) Rename(oldname, newname string) error {
	defer f.w.start().end()
	return f.FS.Rename(oldname, newname)
}

func (f *watchedFS) ReadDir(name string) ([]fs.DirEntry, error) {
	defer f.w.start().end()
	return f.FS.ReadDir(name)
}

func (f *watchedFS) Stat(name string) (fs.FileInfo, error) {
	defer f.w.start().end()
	return f.FS.Stat(name)
}

func (f *watchedFS) Space(name string) (total, usable int64, err error) {
	defer f.w.start().end()
	return f.FS.Space(name)
}

func (f *watchedFS) Reserved(name string) (int64, error) {
	defer f.w.start().end()
	return f.FS.Reserved(name)
}

func (f *watchedFS) Chmod(name string, perm fs.FileMode) error {
	defer f.w.start().end()
	return f.FS.Chmod(name, perm)
}

func (f *watchedFS) Chtimes(name string, mod time.Time) error {
	defer f.w.start().end()
	return f.FS.Chtimes(name, mod)
}

// watchedFile reports operations to a Watch.
type watchedFile struct {
	File
	w *Watch
}

// watchOf returns the Watch that observes f, or nil. It is for I/O that bypasses the File.
func watchOf(f File) *Watch {
	switch f := f.(type) {
	case *watchedFile:
		return f.w
	case *retryFile:
		return watchOf(f.File)
	}
	return nil
}

func (f *watchedFile) Sync() error {
	defer f.w.endSync(f.w.start())
	return f.File.Sync()
}

func (f *watchedFile) ReadAt(p []byte, off int64) (int, error) {
	defer f.w.start().end()
	return f.File.ReadAt(p, off)
}

func (f *watchedFile) WriteAt(p []byte, off int64) (int, error) {
	defer f.w.start().end()
	return f.File.WriteAt(p, off)
}

func (f *watchedFile) WriteVec(bufs [][]byte, off int64) (int64, error) {
	defer f.w.start().end()
	return f.File.WriteVec(bufs, off)
}

func (f *watchedFile) Truncate(size int64) error {
	defer f.w.start().end()
	return f.File.Truncate(size)
}

func (f *watchedFile) Size() (int64, error) {
	defer f.w.start().end()
	return f.File.Size()
}

func (f *watchedFile) Allocate(off, n int64) error {
	defer f.w.start().end()
	return f.File.Allocate(off, n)
}
