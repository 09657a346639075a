package vfs

import (
	"errors"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// call is used only on Linux.
type call struct{}

func newCall() *call { return nil }

func openFile(name string, flag int, perm fs.FileMode) (*os.File, error) {
	return os.OpenFile(name, flag, perm)
}

func (f *osFile) WriteVec(bufs [][]byte, off int64) (int64, error) { return writeEach(f.f, bufs, off) }

// Sync uses F_FULLFSYNC, through os.File.Sync. On macOS, a plain fsync leaves the data in the
// drive's cache.
func (f *osFile) Sync() error { return f.f.Sync() }

// Allocate does nothing, because F_PREALLOCATE can only reserve space from the end of the file.
func (f *osFile) Allocate(off, n int64) error { return nil }

func setDirect(*os.File, bool) error { return errors.ErrUnsupported }

func shrinkStep(*os.File) int64 { return 0 }

func unreachable(*os.File) bool { return false }

func honorsDsync(*os.File) bool { return false }

func writeThrough(*os.File, []byte, int64) (bool, error) { return false, nil }

func onTmpfs(string) (bool, error) { return false, nil }

// lock takes a flock lock. It belongs to the open file rather than the process, so it also excludes
// other callers in the same process.
func lock(f *os.File) error {
	for {
		err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		switch err {
		case unix.EINTR:
		case unix.EWOULDBLOCK:
			return ErrLocked
		default:
			return err
		}
	}
}

// bootID returns the kernel's boot ID, or "" if it is unavailable.
func bootID() string {
	id, err := unix.Sysctl("kern.bootsessionuuid")
	if err != nil {
		return ""
	}
	return id
}

func space(name string) (total, usable, free int64, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(name, &st); err != nil {
		return 0, 0, 0, err
	}
	block := int64(st.Bsize)
	return int64(st.Blocks) * block, int64(st.Bavail) * block, int64(st.Bfree) * block, nil
}

func startWriteback(*os.File) {}

// readLocking is empty, because only XFS needs it (read_linux.go).
type readLocking struct{}

func (f *osFile) ReadAt(p []byte, off int64) (int, error) { return f.f.ReadAt(p, off) }
