package maintain

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"

	"ottla.dev/ottla/internal/sys/vfs"
)

// spoolMemoryBytes is the size up to which a new file stays in memory.
const spoolMemoryBytes = 4 << 20

// A spool holds a new file until it is uploaded.
type spool struct {
	dir    string
	size   int64
	memory []byte
	file   vfs.File // nil while the content is in memory
}

func (s *spool) Write(p []byte) (int, error) {
	if s.file == nil && len(s.memory)+len(p) <= spoolMemoryBytes {
		s.memory = append(s.memory, p...)
		s.size += int64(len(p))
		return len(p), nil
	}
	if s.file == nil {
		if err := s.moveToDisk(); err != nil {
			return 0, fmt.Errorf("cannot write a temporary file: %w", err)
		}
	}
	n, err := s.file.WriteAt(p, s.size)
	s.size += int64(n)
	return n, err
}

func (s *spool) moveToDisk() error {
	const ownerOnly = 0o600
	name := filepath.Join(s.dir, "ottla-iceberg-"+rand.Text())
	file, err := vfs.OS().OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, ownerOnly)
	if err != nil {
		return err
	}
	s.file = file
	// Without a name, the file disappears even if the process is killed. Windows refuses; close tries again.
	_ = vfs.OS().Remove(name)
	_, err = file.WriteAt(s.memory, 0)
	s.memory = nil
	return err
}

func (s *spool) ReadAt(p []byte, offset int64) (int, error) {
	if s.file != nil {
		return s.file.ReadAt(p, offset)
	}
	return bytes.NewReader(s.memory).ReadAt(p, offset)
}

func (s *spool) close() {
	if s.file != nil {
		_ = s.file.Close() // the content is no longer needed
		_ = vfs.OS().Remove(s.file.Name())
	}
}
