package directory

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// A marker is SpoolDir's NAME.PROCESSING, which keeps other connectors from a file. Java's is empty, and blocks the
// file for good after a crash. Ottla's names its connector, and is locked while a task has it, so a crash shows.
const (
	markerPrefix   = "ottla connector "
	maxMarkerBytes = 4096
	// markerTimeout is how long an unlocked marker is left to its connector, which alone can continue the file without
	// duplicates. It is twice the time for which a Java cluster waits for a worker by default.
	markerTimeout = 10 * time.Minute
)

// errClaimed means that another connector has the file.
var errClaimed = errors.New("the file has a marker")

// A marker is an open marker file.
type marker struct {
	*os.File
	dir *os.File
}

// openMarker opens the marker of a file. It follows no symbolic link.
func (s *source) openMarker(name string, flag int) (*marker, error) {
	dir, err := openDir(s.env.Host, filepath.Join(s.input, filepath.Dir(name)))
	if err != nil {
		return nil, err
	}
	base := filepath.Base(name) + s.markerSuffix
	flag |= unix.O_NOFOLLOW | unix.O_NONBLOCK | unix.O_CLOEXEC
	fd, err := unix.Openat(int(dir.Fd()), base, flag|unix.O_RDWR, 0o666) // NFS locks only what is open for writing
	if errors.Is(err, fs.ErrPermission) && flag&unix.O_CREAT == 0 {
		fd, err = unix.Openat(int(dir.Fd()), base, flag|unix.O_RDONLY, 0)
	}
	if err != nil {
		_ = dir.Close() // read-only
		return nil, err
	}
	return &marker{File: os.NewFile(uintptr(fd), base), dir: dir}, nil
}

// close also ends the lock.
func (m *marker) close() {
	_ = m.Close() // a marker that has lost its content is like one of Java
	_ = m.dir.Close()
}

// lock reports whether no other task has the marker. On a file system without locks, only markerTimeout protects it.
func (m *marker) lock() bool {
	return !errors.Is(unix.Flock(int(m.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) && m.isLinked()
}

// isLinked reports whether the marker's name still refers to it.
func (m *marker) isLinked() bool {
	var opened, named unix.Stat_t
	return unix.Fstat(int(m.Fd()), &opened) == nil &&
		unix.Fstatat(int(m.dir.Fd()), m.Name(), &named, unix.AT_SYMLINK_NOFOLLOW) == nil && opened.Ino == named.Ino
}

func (m *marker) remove() error {
	if !m.isLinked() {
		return nil
	}
	return unix.Unlinkat(int(m.dir.Fd()), m.Name(), 0)
}

// owner returns the marker's connector, which is empty for Java's. It fails for a file that is no marker.
func (m *marker) owner() (string, error) {
	content, err := io.ReadAll(io.LimitReader(m, maxMarkerBytes))
	owner, isOttlas := strings.CutPrefix(string(content), markerPrefix)
	if err == nil && !isOttlas && len(content) > 0 {
		err = errors.New("it has content that no connector has written")
	}
	return strings.TrimSuffix(owner, "\n"), err
}

// claim gives the file a marker of this task, or returns errClaimed.
func (f *file) claim() error {
	if f.markerSuffix == "" {
		return nil
	}
	f.blocked = ""
	err := f.createMarker()
	if errors.Is(err, fs.ErrExist) {
		return f.takeMarker()
	}
	return err
}

// createMarker fails only with fs.ErrExist. A full disk, for example, must not stop the task that would empty it.
func (f *file) createMarker() error {
	m, err := f.openMarker(f.name, unix.O_CREAT|unix.O_EXCL)
	if err == nil {
		f.marker = m
		_ = unix.Flock(int(m.Fd()), unix.LOCK_EX) // another task may be inspecting it; see also lock
		_, err = m.WriteString(markerPrefix + f.env.Connector + "\n")
	}
	switch {
	case errors.Is(err, fs.ErrExist):
		return err
	case err != nil && !errors.Is(err, fs.ErrNotExist): // read notices a directory that has been removed
		f.warn(fmt.Sprintf("%s: cannot write its %s file, so another connector may read it too: %v",
			f.name, f.markerSuffix, err))
	}
	return nil
}

// takeMarker takes an existing marker if it is this connector's, or has been abandoned.
func (f *file) takeMarker() error {
	block := func(reason any) error {
		f.blocked = fmt.Sprintf("%s is not read because of %[1]s%s: %v", f.name, f.markerSuffix, reason)
		return errClaimed
	}
	m, err := f.openMarker(f.name, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return errClaimed
	} else if err != nil {
		return block(err)
	}
	if !m.lock() {
		m.close()
		f.unlockedSince = time.Time{}
		return errClaimed
	}
	owner, err := m.owner()
	if err == nil && owner != "" && owner == f.env.Connector {
		f.marker = m
		f.resumed = true
		return nil
	}
	defer m.close()
	if err != nil {
		return block(err)
	}

	who := "a Java connector"
	if owner != "" {
		who = "the connector " + owner
	}
	if f.unlockedSince.IsZero() {
		f.unlockedSince = time.Now()
	}
	if time.Since(f.unlockedSince) < markerTimeout {
		return block(fmt.Sprintf("%s has started it; to have it read now and not after %v, delete that file",
			who, markerTimeout))
	}
	if err := m.remove(); err != nil {
		return block(err)
	}
	if f.createMarker() != nil {
		return errClaimed
	}
	f.warn(fmt.Sprintf("%s: %s has not finished it within %v; reading it, which may repeat records",
		f.name, who, markerTimeout))
	return nil
}

// release ends the claim. The marker of a file that has been started stays, so that this connector continues it.
func (f *file) release() {
	if f.marker == nil {
		return
	}
	defer f.marker.close()
	_, err := f.stat(f.name)
	isStarted := f.resumed || f.at.Offset > 0
	if isStarted && !f.cleaned && f.policy != keep && !errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err := f.marker.remove(); err != nil {
		f.warn(fmt.Sprintf("cannot delete %s%s: %v", f.name, f.markerSuffix, err))
	}
}

// removeOrphan deletes a marker of Ottla whose file is missing: a user has removed it, or a crash followed its cleanup.
func (s *source) removeOrphan(name string) error {
	if _, err := s.stat(name); !errors.Is(err, fs.ErrNotExist) {
		return nil //nolint:nilerr // the scan reports the file itself
	}
	m, err := s.openMarker(name, 0)
	if err != nil {
		return err
	}
	defer m.close()
	if !m.lock() {
		return nil
	}
	if owner, err := m.owner(); err == nil && owner != "" {
		return m.remove()
	}
	return nil
}
