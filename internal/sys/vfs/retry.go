package vfs

import (
	"errors"
	"io"
	"io/fs"
	"syscall"
	"time"
)

// Shortage reports whether err means that the process or the machine ran out of file
// descriptors or memory. The disk is intact, and the operation can succeed later.
func Shortage(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM)
}

// NoSpace reports whether err means that the file system or a quota is full.
func NoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// A RetryPolicy reports whether to retry an operation on path that failed with err. It may block
// before it returns. failures is the number of earlier failures of the same operation.
type RetryPolicy func(path string, err error, failures int) bool

// Retry wraps fsys in an FS that retries each failed operation for as long as policy returns true.
//
// File.Sync is never retried: the kernel may have dropped the unsynced data, and a second call
// would report success.
func Retry(fsys FS, policy RetryPolicy) FS { return &retryFS{fsys, policy} }

type retryFS struct {
	base   FS
	policy RetryPolicy
}

// isOS reports whether fsys is the operating system's file system, with or without Retry and a
// Watch.
func isOS(fsys FS) bool {
	switch f := fsys.(type) {
	case *retryFS:
		return isOS(f.base)
	case *watchedFS:
		return isOS(f.FS)
	case *osFS:
		return true
	}
	return false
}

func (r *retryFS) do(path string, op func() error) error {
	for failures := 0; ; failures++ {
		if err := op(); err == nil || !r.policy(path, err, failures) {
			return err
		}
	}
}

func retryValue[T any](r *retryFS, path string, op func() (T, error)) (T, error) {
	for failures := 0; ; failures++ {
		if v, err := op(); err == nil || !r.policy(path, err, failures) {
			return v, err
		}
	}
}

func (r *retryFS) open(name string, op func() (File, error)) (File, error) {
	f, err := retryValue(r, name, op)
	if err != nil {
		return nil, err
	}
	return &retryFile{f, r, name}, nil
}

func (r *retryFS) Open(name string) (File, error) {
	return r.open(name, func() (File, error) { return r.base.Open(name) })
}

func (r *retryFS) OpenFile(name string, flag int, perm fs.FileMode) (File, error) {
	return r.open(name, func() (File, error) { return r.base.OpenFile(name, flag, perm) })
}

func (r *retryFS) Mkdir(name string, perm fs.FileMode) error {
	return r.do(name, func() error { return r.base.Mkdir(name, perm) })
}

func (r *retryFS) MkdirAll(name string, perm fs.FileMode) error {
	return r.do(name, func() error { return r.base.MkdirAll(name, perm) })
}

func (r *retryFS) Remove(name string) error {
	return r.do(name, func() error { return r.base.Remove(name) })
}

func (r *retryFS) RemoveAll(name string) error {
	return r.do(name, func() error { return r.base.RemoveAll(name) })
}

func (r *retryFS) Rename(oldname, newname string) error {
	return r.do(newname, func() error { return r.base.Rename(oldname, newname) })
}

func (r *retryFS) ReadDir(name string) ([]fs.DirEntry, error) {
	return retryValue(r, name, func() ([]fs.DirEntry, error) { return r.base.ReadDir(name) })
}

func (r *retryFS) Stat(name string) (fs.FileInfo, error) {
	return retryValue(r, name, func() (fs.FileInfo, error) { return r.base.Stat(name) })
}

func (r *retryFS) SyncDir(name string) error {
	return r.do(name, func() error { return r.base.SyncDir(name) })
}

func (r *retryFS) Lock(name string) (io.Closer, error) {
	return retryValue(r, name, func() (io.Closer, error) { return r.base.Lock(name) })
}

func (r *retryFS) Reserved(name string) (int64, error) {
	return retryValue(r, name, func() (int64, error) { return r.base.Reserved(name) })
}

func (r *retryFS) Space(name string) (total, usable int64, err error) {
	err = r.do(name, func() error {
		total, usable, err = r.base.Space(name)
		return err
	})
	return total, usable, err
}

func (r *retryFS) Chmod(name string, perm fs.FileMode) error {
	return r.do(name, func() error { return r.base.Chmod(name, perm) })
}

func (r *retryFS) Chtimes(name string, mod time.Time) error {
	return r.do(name, func() error { return r.base.Chtimes(name, mod) })
}

func (r *retryFS) readSmall(name string, max int64) (data []byte, ok bool, err error) {
	if q, is := r.base.(fastReader); is {
		err = r.do(name, func() error {
			data, ok, err = q.readSmall(name, max)
			return err
		})
	}
	return data, ok, err
}

func (r *retryFS) names(dir string) ([]string, error) {
	return retryValue(r, dir, func() ([]string, error) { return Names(r.base, dir) })
}

// retryFile retries whole reads and writes, which is safe because each has an explicit offset.
type retryFile struct {
	File
	r    *retryFS
	name string
}

func (f *retryFile) ReadAt(p []byte, off int64) (int, error) {
	return retryValue(f.r, f.name, func() (int, error) { return f.File.ReadAt(p, off) })
}

func (f *retryFile) WriteAt(p []byte, off int64) (int, error) {
	return retryValue(f.r, f.name, func() (int, error) { return f.File.WriteAt(p, off) })
}

func (f *retryFile) WriteVec(bufs [][]byte, off int64) (int64, error) {
	return retryValue(f.r, f.name, func() (int64, error) { return f.File.WriteVec(bufs, off) })
}

func (f *retryFile) Truncate(size int64) error {
	return f.r.do(f.name, func() error { return f.File.Truncate(size) })
}

func (f *retryFile) Size() (int64, error) { return retryValue(f.r, f.name, f.File.Size) }
