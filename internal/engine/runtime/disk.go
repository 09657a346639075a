package runtime

import (
	"errors"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A disk is Pebble's file system. Pebble panics if it cannot write its log or its manifest, and blocks
// writers for ever if it cannot flush, so it never sees a failed write. From the first failure on, all
// changes are discarded instead. That leaves the directory as a crash would, and Storage reports the
// failure and opens the database again.
type disk struct {
	vfs.FS
	failure atomic.Pointer[error]
}

// errDiskFailed keeps Pebble from reading a table whose writes may have been discarded. It reads its
// other files only when it starts.
var errDiskFailed = errors.New("an earlier write has failed")

// fail records an error, unless it is nil or there is one.
func (d *disk) fail(err error) {
	if err != nil {
		failure := err // only this copy escapes
		d.failure.CompareAndSwap(nil, &failure)
	}
}

func (d *disk) err() error {
	if err := d.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// change runs f unless the disk has failed. It always returns nil.
func (d *disk) change(f func() error) error {
	if d.err() == nil {
		d.fail(f())
	}
	return nil
}

func (d *disk) create(open func() (vfs.File, error)) (f vfs.File, err error) {
	if err = d.err(); err == nil {
		f, err = open()
	}
	if err != nil {
		d.fail(err)
		f, err = vfs.NewMem().Create("discarded", vfs.WriteCategoryUnspecified)
	}
	return diskFile{f, d}, err
}

func (d *disk) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return d.create(func() (vfs.File, error) { return d.FS.Create(name, category) })
}

func (d *disk) ReuseForWrite(old, name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return d.create(func() (vfs.File, error) { return d.FS.ReuseForWrite(old, name, category) })
}

func (d *disk) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return d.create(func() (vfs.File, error) { return d.FS.OpenReadWrite(name, category, opts...) })
}

func (d *disk) OpenDir(name string) (vfs.File, error) {
	return d.create(func() (vfs.File, error) { return d.FS.OpenDir(name) })
}

func (d *disk) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if d.err() != nil && strings.HasSuffix(name, ".sst") {
		return nil, errDiskFailed
	}
	return d.FS.Open(name, opts...)
}

func (d *disk) Rename(old, name string) error {
	return d.change(func() error { return d.FS.Rename(old, name) })
}

// Remove keeps the file after a failure, because the manifest on disk may still need it.
func (d *disk) Remove(name string) error {
	if d.err() == nil {
		return d.FS.Remove(name) // Pebble tolerates a failure
	}
	return nil
}

type diskFile struct {
	vfs.File
	disk *disk
}

func (f diskFile) Write(b []byte) (int, error) {
	return len(b), f.disk.change(func() error {
		_, err := f.File.Write(b)
		return err
	})
}

func (f diskFile) WriteAt(b []byte, offset int64) (int, error) {
	return len(b), f.disk.change(func() error {
		_, err := f.File.WriteAt(b, offset)
		return err
	})
}

func (f diskFile) Sync() error     { return f.disk.change(f.File.Sync) }
func (f diskFile) SyncData() error { return f.disk.change(f.File.SyncData) }

func (f diskFile) SyncTo(length int64) (full bool, err error) {
	err = f.disk.change(func() (err error) {
		full, err = f.File.SyncTo(length)
		return err
	})
	return full, err
}

func (f diskFile) Close() error {
	f.disk.fail(f.File.Close())
	return nil
}
