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
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/recordcmd"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/text/human"
)

// savedRecords is the file for the records that a command discards, in the format of `consume -o json`. It is written
// under another name, so it exists only when it is complete. Only its owner can read it.
type savedRecords struct {
	path      string
	declined  bool // by --no-save
	isDefault bool // the command has chosen the path, and creates the file only if there are records
	count     int64
	committed bool

	partial *os.File
	digest  hash.Hash
	printer *recordcmd.Writer
}

// addFlags adds --save and --no-save. records describes what the command discards.
func (s *savedRecords) addFlags(cmd *cobra.Command, records string) {
	cmd.Flags().StringVar(&s.path, "save", "", "`file` for "+records+" (default: a new file in the current directory)")
	cmd.Flags().BoolVar(&s.declined, "no-save", false, "discard "+records+" without saving them")
}

// choose applies the flags. Unless the user has named a file or declined it, the file is named after the standby, the
// command and the time.
func (s *savedRecords) choose(standby, verb string) error {
	if s.declined && s.path != "" {
		return command.UsageErrorf("--save excludes --no-save")
	}
	if !s.declined && s.path == "" {
		s.path = fmt.Sprintf("%s-%s-%s.json", standby, verb, time.Now().UTC().Format("20060102T150405.000Z"))
		s.isDefault = true
	}
	return nil
}

// report names the file, if this run has written it.
func (s *savedRecords) report(w io.Writer) {
	if s.committed {
		fmt.Fprintf(w, "saved %s in %s\n", human.Count(s.count, "record", "records"), s.path)
	}
}

func (s *savedRecords) open() (err error) {
	if s.partial != nil {
		return nil
	}
	if s.partial, err = os.CreateTemp(filepath.Dir(s.path), filepath.Base(s.path)+".partial-*"); err != nil {
		return fmt.Errorf("cannot save the records: %w; name another file with --save", err)
	}
	s.digest = sha256.New()
	s.printer = recordcmd.NewWriter(io.MultiWriter(s.partial, s.digest))
	return nil
}

// Add implements standbyctl.Saver.
func (s *savedRecords) Add(r *kgo.Record) error {
	if s.declined {
		return nil
	}
	if err := s.open(); err != nil {
		return err
	}
	s.count++
	return s.printer.Write(r)
}

// Commit implements standbyctl.Saver. It keeps an existing file that has the same records, as after an interruption.
func (s *savedRecords) Commit() error {
	if s.declined || s.isDefault && s.count == 0 {
		return nil
	}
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
