package vfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"
)

// osFS is the operating system's file system. The platform-specific parts (vectored writes, sync,
// preallocation, locks, free space) are in os_linux.go and os_darwin.go.
type osFS struct {
	// calls pools *call values, which hold the arguments of one system call; see os_linux.go.
	calls sync.Pool

	// smallBufs pools *smallBuf values for reading small files and directories.
	smallBufs sync.Pool
}

// smallBuf is a buffer for reading a small file or directory entries.
type smallBuf [8 << 10]byte

// OS returns the file system of the operating system.
func OS() FS {
	o := &osFS{}
	o.calls.New = func() any { return newCall() }
	o.smallBufs.New = func() any { return new(smallBuf) }
	return o
}

// Boot returns the boot ID of the operating system. While it is unchanged, the page cache still
// holds the unsynced data of processes that have exited. Boot returns "" if the ID is unknown or if
// fsys is not the operating system's file system or an Overlay on it.
func Boot(fsys FS) string {
	if o, ok := fsys.(*Overlay); ok {
		return Boot(o.base)
	}
	if !isOS(fsys) {
		return ""
	}
	return bootID()
}

// InMemory reports whether the files at path are only in memory: fsys is not the operating system's
// file system, or path is on a tmpfs. If path does not exist, its nearest existing parent counts.
func InMemory(fsys FS, path string) bool {
	if !isOS(fsys) {
		return true
	}
	for {
		tmpfs, err := onTmpfs(path)
		if err == nil || path == filepath.Dir(path) {
			return tmpfs
		}
		path = filepath.Dir(path)
	}
}

// osFile is an open operating system file. The *os.File pins the descriptor while a system call
// uses it, so it is safe to call Close during a read or write.
type osFile struct {
	f    *os.File
	fsys *osFS
	// raw runs a function on the pinned descriptor. It is cached because creating it allocates.
	raw     syscall.RawConn
	locking readLocking
}

func (o *osFS) Open(name string) (File, error) { return o.OpenFile(name, os.O_RDONLY, 0) }

func (o *osFS) OpenFile(name string, flag int, perm fs.FileMode) (File, error) {
	if err := checkFlag(name, flag); err != nil {
		return nil, err
	}
	f, err := openFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	raw, err := f.SyscallConn()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &osFile{f: f, fsys: o, raw: raw}, nil
}

// checkFlag rejects O_APPEND for every FS implementation, because on Linux pwrite ignores its
// offset on a descriptor opened with that flag.
func checkFlag(name string, flag int) error {
	if flag&os.O_APPEND != 0 {
		return &fs.PathError{Op: "open", Path: name, Err: fmt.Errorf("O_APPEND: %w", errors.ErrUnsupported)}
	}
	return nil
}

func (o *osFS) Mkdir(name string, perm fs.FileMode) error    { return os.Mkdir(name, perm) }
func (o *osFS) MkdirAll(name string, perm fs.FileMode) error { return os.MkdirAll(name, perm) }
func (o *osFS) Remove(name string) error                     { return os.Remove(name) }
func (o *osFS) RemoveAll(name string) error                  { return os.RemoveAll(name) }
func (o *osFS) Rename(oldname, newname string) error         { return os.Rename(oldname, newname) }
func (o *osFS) ReadDir(name string) ([]fs.DirEntry, error)   { return os.ReadDir(name) }
func (o *osFS) Stat(name string) (fs.FileInfo, error)        { return os.Stat(name) }
func (o *osFS) Chmod(name string, perm fs.FileMode) error    { return os.Chmod(name, perm) }

func (o *osFS) Chtimes(name string, mod time.Time) error {
	return os.Chtimes(name, time.Time{}, mod) // the zero time leaves the access time unchanged
}

func (o *osFS) SyncDir(name string) error { return syncDir(name) }

func (o *osFS) Lock(name string) (io.Closer, error) {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return nil, err
	}
	if err := lock(f); err != nil {
		return nil, errors.Join(&fs.PathError{Op: "lock", Path: name, Err: err}, f.Close())
	}
	return f, nil
}

func (o *osFS) Space(name string) (total, usable int64, err error) {
	total, usable, _, err = space(name)
	if errors.Is(err, errors.ErrUnsupported) || err == nil && (total <= 0 || usable < 0) {
		return 0, 0, nil // capacity unknown: some FUSE and network file systems report none, or the value overflowed
	}
	if err != nil {
		return 0, 0, &fs.PathError{Op: "statfs", Path: name, Err: err}
	}
	return total, usable, nil
}

func (o *osFS) Reserved(name string) (int64, error) {
	_, usable, free, err := space(name)
	if err != nil {
		return 0, &fs.PathError{Op: "statfs", Path: name, Err: err}
	}
	return max(0, free-usable), nil
}

func (f *osFile) WriteAt(p []byte, off int64) (int, error) { return f.f.WriteAt(p, off) }
func (f *osFile) Truncate(size int64) error                { return f.f.Truncate(size) }
func (f *osFile) Close() error                             { return f.f.Close() }
func (f *osFile) Name() string                             { return f.f.Name() }
func (f *osFile) OSFile() *os.File                         { return f.f }

func (f *osFile) Size() (int64, error) {
	info, err := f.f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// CreateUnnamed returns a file in the temporary directory that has no name, so that it disappears however the process
// ends. pattern is as for os.CreateTemp.
func CreateUnnamed(pattern string) (*os.File, error) {
	file, err := os.CreateTemp("", pattern)
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		file.Close()
		return nil, err
	}
	return file, nil
}

func syncDir(name string) error {
	d, err := os.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
