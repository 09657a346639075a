package standbycmd

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/recordcmd"
	"ottla.dev/ottla/internal/sys/vfs"
)

// savedRecords is the file of `standby failback --save`, in the format of `consume -o json`. It is written under another
// name, so it exists only when it is complete.
type savedRecords struct {
	path      string
	count     int64
	committed bool

	partial *os.File
	digest  hash.Hash
	printer *recordcmd.Writer
}

func (s *savedRecords) open() (err error) {
	if s.partial != nil {
		return nil
	}
	if s.partial, err = os.CreateTemp(filepath.Dir(s.path), filepath.Base(s.path)+".partial-*"); err != nil {
		return fmt.Errorf("--save: %w", err)
	}
	s.digest = sha256.New()
	s.printer = recordcmd.NewWriter(io.MultiWriter(s.partial, s.digest))
	return nil
}

// Add implements standbyctl.Saver.
func (s *savedRecords) Add(r *kgo.Record) error {
	if err := s.open(); err != nil {
		return err
	}
	s.count++
	return s.printer.Write(r)
}

// Commit implements standbyctl.Saver. It keeps an existing file that has the same records, as after an interruption.
func (s *savedRecords) Commit() error {
	if err := s.open(); err != nil {
		return err
	}
	if err := errors.Join(s.printer.Finish(), s.partial.Sync()); err != nil {
		return fmt.Errorf("--save: %w", err)
	}
	existing, size, err := digestOfFile(s.path)
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && size == 0:
		err = os.Rename(s.partial.Name(), s.path)
	case err != nil:
	case s.count == 0: // the file is that of an earlier failback
		return nil
	case !bytes.Equal(existing, s.digest.Sum(nil)):
		err = fmt.Errorf("%s exists and has other contents; nothing has been removed, so run the "+
			"command again with another file", s.path)
	}
	if err == nil {
		err = vfs.OS().SyncDir(filepath.Dir(s.path))
	}
	if err != nil {
		return fmt.Errorf("--save: %w", err)
	}
	s.committed = true
	return nil
}

// discard removes what has not been committed.
func (s *savedRecords) discard() {
	if s.partial != nil {
		_ = s.partial.Close()
		_ = os.Remove(s.partial.Name())
	}
}

// digestOfFile also syncs the file, which may be a copy that another program has made.
func digestOfFile(path string) (digest []byte, size int64, _ error) {
	if info, err := os.Stat(path); err != nil {
		return nil, 0, err
	} else if !info.Mode().IsRegular() {
		return nil, 0, fmt.Errorf("%s is not a regular file", path)
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, 0, err
	}
	defer f.Close()
	h := sha256.New()
	size, err = io.Copy(h, f)
	return h.Sum(nil), size, errors.Join(err, f.Sync())
}
