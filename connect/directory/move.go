package directory

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"ottla.dev/ottla/connect"
)

// partialSuffix ends the name of a copy to another file system until it is complete.
const partialSuffix = ".ottla-partial"

// cleanUp applies the cleanup policy to a file whose offset is committed, and reports whether the
// file has left the input directory. One that was skipped in whole or in part is never deleted.
//
// All changes are relative to open directories, so that no symbolic link can redirect them.
func (f *file) cleanUp() (gone bool, err error) {
	root := f.finished
	below := filepath.Dir(f.name)
	switch damaged := f.at.damaged() || (f.at.Doubtful && f.policy == remove); {
	case damaged && f.failed == "", !damaged && f.policy == keep:
		return false, nil
	case damaged:
		root = f.failed
	case f.policy == moveByDate:
		below = filepath.Join(time.Unix(0, f.modified).Format(time.DateOnly), below)
	}
	from, err := openDir(f.env.Host, filepath.Join(f.input, filepath.Dir(f.name)))
	if err != nil {
		return false, err
	}
	defer from.Close()
	if root == "" {
		if err = f.unchanged(); err == nil {
			err = unix.Unlinkat(int(from.Fd()), filepath.Base(f.name), 0)
		}
	} else {
		err = f.moveTo(from, root, below)
	}
	if err != nil {
		return false, err
	}
	return true, from.Sync() // or a power failure could bring the file back without its offset
}

func (f *file) moveTo(from *os.File, root, below string) error {
	to, err := makeDirs(f.env.Host, root, below)
	if err != nil {
		return err
	}
	defer to.Close()
	base := filepath.Base(f.name)
	target, err := freeName(to, base)
	if err == nil {
		_, err = f.env.Host.Path(filepath.Join(to.Name(), target))
	}
	if err == nil {
		err = f.unchanged()
	}
	if err != nil {
		return err
	}
	err = unix.Renameat(int(from.Fd()), base, int(to.Fd()), target)
	if !errors.Is(err, unix.EXDEV) {
		return errors.Join(err, to.Sync())
	}
	if err := f.copyTo(to, target); err != nil {
		return err
	}
	return unix.Unlinkat(int(from.Fd()), base, 0)
}

// copyTo creates a durable copy of the file, which appears only when it is complete.
func (f *file) copyTo(dir *os.File, name string) (err error) {
	src, err := connect.OpenFile(f.env.Host, filepath.Join(f.input, f.name), os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer src.Close()
	at := int(dir.Fd())
	partial := "." + rand.Text() + partialSuffix
	fd, err := unix.Openat(at, partial, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC,
		uint32(f.info.Mode().Perm()))
	if err != nil {
		return err
	}
	dst := os.NewFile(uintptr(fd), filepath.Join(dir.Name(), partial))
	_, err = io.CopyN(dst, src, f.size)
	modified := unix.NsecToTimeval(f.modified)
	_ = unix.Futimes(fd, []unix.Timeval{modified, modified}) // not every file system allows it
	if err = errors.Join(err, dst.Sync(), dst.Close(), f.unchanged()); err == nil {
		err = unix.Renameat(at, partial, at, name)
	}
	if err != nil {
		_ = unix.Unlinkat(at, partial, 0)
		return err
	}
	return dir.Sync()
}

// makeDirs opens a directory below root, and creates it if it is missing.
func makeDirs(host connect.Host, root, below string) (*os.File, error) {
	dir, err := openDir(host, root)
	for element := range strings.SplitSeq(below, string(filepath.Separator)) {
		if err != nil || element == "." {
			break
		}
		parent := dir
		path := filepath.Join(dir.Name(), element)
		if _, err = host.Path(path); err == nil {
			if err = unix.Mkdirat(int(parent.Fd()), element, 0o777); err == nil {
				err = parent.Sync()
			}
		}
		if err == nil || errors.Is(err, fs.ErrExist) {
			dir, err = openDir(host, path)
		}
		_ = parent.Close() // read-only
	}
	return dir, err
}

// freeName returns name, or name with a number before its extensions if the directory has it already.
func freeName(dir *os.File, name string) (string, error) {
	dot := len(name)
	if i := strings.IndexByte(name[1:], '.'); i >= 0 {
		dot = i + 1
	}
	for n, candidate := 1, name; ; n, candidate = n+1, fmt.Sprintf("%s-%d%s", name[:dot], n, name[dot:]) {
		err := unix.Fstatat(int(dir.Fd()), candidate, new(unix.Stat_t), unix.AT_SYMLINK_NOFOLLOW)
		if errors.Is(err, fs.ErrNotExist) {
			return candidate, nil
		} else if err != nil {
			return "", err
		}
	}
}
