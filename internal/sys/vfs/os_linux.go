package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// maxVec is IOV_MAX, the maximum number of buffers per pwritev call.
const maxVec = 1024

// call holds the arguments and the result of one system call on a pinned descriptor.
// RawConn.Control takes a func, and a closure would allocate on every write and sync, so run is
// bound once and calls are pooled.
type call struct {
	run  func(fd uintptr)
	do   func(c *call, fd int)
	vecs []unix.Iovec // pwritev: the buffers that remain to be written
	off  int64
	len  int64 // fallocate: the length of the range
	n    int64 // pwritev: the number of bytes written
	err  error
}

func newCall() *call {
	c := &call{}
	c.run = func(fd uintptr) { c.do(c, int(fd)) }
	return c
}

// invoke runs c on the file's descriptor. It returns a failure as an *fs.PathError for operation
// op.
func (f *osFile) invoke(c *call, op string) error {
	c.err = nil
	if err := f.raw.Control(c.run); err != nil {
		c.err = fs.ErrClosed // Control fails only on a closed file, but does not return fs.ErrClosed
	}
	if c.err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: f.f.Name(), Err: c.err}
}

// openFile is like os.OpenFile, but does not try to register the file with the runtime poller. For
// regular files that attempt fails after five system calls, which took a sixth of the time that a
// node needed to open 50,000 logs.
func openFile(name string, flag int, perm fs.FileMode) (*os.File, error) {
	// Even with relatime, each read that follows a write would update the inode's access time.
	noAtime := unix.O_NOATIME
	if flag&os.O_EXCL != 0 { // a rejected attempt may have created the file, so it cannot be repeated
		noAtime = 0
	}
	fd, err := openFD(name, flag|noAtime, perm)
	if errors.Is(err, unix.EPERM) { // only the file's owner may set the flag
		fd, err = openFD(name, flag, perm)
	}
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}

func openFD(name string, flag int, perm fs.FileMode) (fd int, err error) {
	err = ignoringEINTR(func() error {
		fd, err = unix.Open(name, flag|unix.O_CLOEXEC, uint32(perm.Perm()))
		return err
	})
	if err != nil {
		return -1, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return fd, nil
}

// setDirect sets or clears O_DIRECT.
func setDirect(f *os.File, on bool) error {
	flags, err := unix.FcntlInt(f.Fd(), unix.F_GETFL, 0)
	if err != nil {
		return err
	}
	flags &^= unix.O_DIRECT
	if on {
		flags |= unix.O_DIRECT
	}
	_, err = unix.FcntlInt(f.Fd(), unix.F_SETFL, flags)
	return err
}

func honorsDsync(f *os.File) bool {
	var s unix.Statfs_t
	return unix.Fstatfs(int(f.Fd()), &s) == nil && (s.Type == unix.EXT4_SUPER_MAGIC || s.Type == unix.XFS_SUPER_MAGIC)
}

func writeThrough(f *os.File, p []byte, off int64) (done bool, err error) {
	n, err := unix.Pwritev2(int(f.Fd()), [][]byte{p}, off, unix.RWF_DSYNC)
	switch err {
	case nil:
		return n == len(p), nil
	case unix.EINTR, unix.ENOSYS, unix.EOPNOTSUPP, unix.EINVAL, unix.EPERM: // a sandbox may reject the call or the flag
		return false, nil
	case unix.ENOSPC, unix.EDQUOT, unix.ENOMEM: // separate calls show whether the write or the sync fails
		return false, nil
	}
	return false, pathError("pwritev2", f.Name(), err)
}

// startWriteback must not use the flags that wait: they would consume an error that the next Sync has to report.
func startWriteback(f *os.File) {
	_ = unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE)
}

// readSmall reads a file that fits in a smallBuf and has at most max bytes. ok is false if the file
// may be larger. It avoids *os.File, which would double the number of system calls, because a node
// reads several such files per partition at startup.
func (o *osFS) readSmall(name string, max int64) (data []byte, ok bool, err error) {
	fd, err := openFD(name, os.O_RDONLY, 0)
	if err != nil {
		return nil, false, err
	}
	defer unix.Close(fd)
	p := o.smallBufs.Get().(*smallBuf)
	defer o.smallBufs.Put(p)
	var n int
	err = ignoringEINTR(func() error {
		n, err = unix.Pread(fd, p[:], 0)
		return err
	})
	if err != nil {
		return nil, false, &fs.PathError{Op: "read", Path: name, Err: err}
	}
	if n == len(p) || int64(n) > max {
		return nil, false, nil
	}
	return append(make([]byte, 0, n), p[:n]...), true, nil
}

// names returns the entry names of a directory without allocating a DirEntry for each.
func (o *osFS) names(name string) (names []string, err error) {
	fd, err := openFD(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	p := o.smallBufs.Get().(*smallBuf)
	defer o.smallBufs.Put(p)
	names = make([]string, 0, 8) // enough for a log with one segment
	for {
		var n int
		err = ignoringEINTR(func() error {
			n, err = unix.ReadDirent(fd, p[:])
			return err
		})
		if err != nil {
			return nil, &fs.PathError{Op: "readdirent", Path: name, Err: err}
		}
		if n == 0 {
			return names, nil
		}
		_, _, names = unix.ParseDirent(p[:n], -1, names)
	}
}

func (f *osFile) WriteVec(bufs [][]byte, off int64) (int64, error) {
	if len(bufs) == 1 {
		n, err := f.f.WriteAt(bufs[0], off)
		return int64(n), err
	}
	if off < 0 {
		return 0, &fs.PathError{Op: "pwritev", Path: f.f.Name(), Err: errors.New("negative offset")}
	}
	c := f.fsys.calls.Get().(*call)
	c.do = pwritev
	c.n = 0
	var err error
	for len(bufs) > 0 && err == nil {
		chunk := bufs[:min(len(bufs), maxVec)]
		bufs = bufs[len(chunk):]
		vecs := vectors(c.vecs[:0], chunk)
		c.vecs = vecs
		c.off = off + c.n
		err = f.invoke(c, "pwritev")
		clear(vecs) // a pooled call must not keep the caller's buffers alive
		c.vecs = vecs[:0]
	}
	n := c.n
	f.fsys.calls.Put(c)
	return n, err
}

// vectors appends an iovec for each non-empty buffer.
func vectors(vecs []unix.Iovec, bufs [][]byte) []unix.Iovec {
	for _, b := range bufs {
		if len(b) > 0 {
			v := unix.Iovec{Base: unsafe.SliceData(b)}
			v.SetLen(len(b))
			vecs = append(vecs, v)
		}
	}
	return vecs
}

// pwritev writes c.vecs at c.off, continuing after short writes until all data is written or a
// write fails. A write can be short at the 2 GiB limit, on a full disk, or after a signal.
func pwritev(c *call, fd int) {
	for len(c.vecs) > 0 {
		// The offset is passed as two longs, low and high. A 64-bit kernel ignores the high one.
		n, _, errno := unix.Syscall6(unix.SYS_PWRITEV, uintptr(fd),
			uintptr(unsafe.Pointer(&c.vecs[0])), uintptr(len(c.vecs)),
			uintptr(c.off), uintptr(uint64(c.off)>>32), 0)
		switch {
		case errno == unix.EINTR:
			continue
		case errno != 0:
			c.err = errno
			return
		case n == 0:
			c.err = io.ErrShortWrite
			return
		}
		c.n += int64(n)
		c.off += int64(n)
		c.vecs = advance(c.vecs, uint64(n))
	}
}

// advance drops the first n bytes of vecs.
func advance(vecs []unix.Iovec, n uint64) []unix.Iovec {
	for n > 0 {
		v := &vecs[0]
		if n < uint64(v.Len) {
			v.Base = (*byte)(unsafe.Add(unsafe.Pointer(v.Base), n))
			v.SetLen(int(uint64(v.Len) - n))
			return vecs
		}
		n -= uint64(v.Len)
		vecs = vecs[1:]
	}
	return vecs
}

func (f *osFile) Sync() error {
	c := f.fsys.calls.Get().(*call)
	c.do = fdatasync
	err := f.invoke(c, "fdatasync")
	f.fsys.calls.Put(c)
	return err
}

// fdatasync flushes the data and the file size. It skips the timestamps, which would cost a second
// journal write.
func fdatasync(c *call, fd int) {
	c.err = ignoringEINTR(func() error { return unix.Fdatasync(fd) })
}

func (f *osFile) Allocate(off, n int64) error {
	c := f.fsys.calls.Get().(*call)
	c.do = fallocate
	c.off = off
	c.len = n
	err := f.invoke(c, "fallocate")
	f.fsys.calls.Put(c)
	if errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}

func fallocate(c *call, fd int) {
	var s unix.Statfs_t
	if c.err = unix.Fstatfs(fd, &s); c.err != nil || s.Type == unix.TMPFS_MAGIC {
		return // on tmpfs, preallocation would allocate and zero memory
	}
	c.err = ignoringEINTR(func() error { return unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, c.off, c.len) })
}

func onTmpfs(path string) (bool, error) {
	var s unix.Statfs_t
	err := ignoringEINTR(func() error { return unix.Statfs(path, &s) })
	return err == nil && s.Type == unix.TMPFS_MAGIC, err
}

// ignoringEINTR calls f, retrying for as long as it fails with EINTR.
func ignoringEINTR(f func() error) error {
	for {
		if err := f(); err != unix.EINTR {
			return err
		}
	}
}

// lock takes a flock lock and an open file description (OFD) lock on the whole file. Both belong to
// the open file rather than the process, so they also exclude other callers in the same process.
// The OFD lock conflicts with the fcntl locks that Java's FileLock uses: with flock alone, Apache
// Kafka and Ottla could open the same log directory at the same time.
func lock(f *os.File) error {
	err := ignoringEINTR(func() error { return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) })
	if err == unix.EWOULDBLOCK {
		return ErrLocked
	}
	if err != nil {
		return err
	}
	all := unix.Flock_t{Type: unix.F_WRLCK, Whence: io.SeekStart}
	switch err := ignoringEINTR(func() error { return unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &all) }); err {
	case unix.EWOULDBLOCK, unix.EACCES:
		return ErrLocked
	case unix.EINVAL, unix.ENOSYS, unix.ENOLCK, unix.EOPNOTSUPP: // OFD locks are not supported; rely on flock
		return nil
	default:
		return err
	}
}

// bootID returns the kernel's boot ID, or "" if it is unavailable.
func bootID() string {
	text, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(text))
}

func space(name string) (total, usable, free int64, err error) {
	var st unix.Statfs_t
	if err := ignoringEINTR(func() error { return unix.Statfs(name, &st) }); err != nil {
		return 0, 0, 0, err
	}
	unit := st.Frsize
	if unit == 0 {
		unit = st.Bsize
	}
	block := int64(unit)
	return int64(st.Blocks) * block, int64(st.Bavail) * block, int64(st.Bfree) * block, nil
}
