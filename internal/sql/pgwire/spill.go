package pgwire

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/sys/vfs"
)

// configurationLimitExceeded is the code that PostgreSQL has for its temp_file_limit.
const configurationLimitExceeded sqlstate.Code = "53400"

// spillSpace is the disk for the state that does not fit into the memory of queries. All queries share one limit,
// because a limit for each would grow with the number of connections and cursors.
type spillSpace struct {
	dir   string
	limit int64
	used  atomic.Int64
}

// create is sql.Options.TempFile.
func (s *spillSpace) create() (store.File, error) {
	file, err := createNameless(vfs.OS(), s.dir)
	if err != nil {
		return nil, sqlstate.Errorf(sqlstate.OutOfMemory,
			"the query exceeds ottla.sql.listener.query.memory.bytes, and cannot spill to disk: %v", err)
	}
	return &spillFile{File: file, space: s}, nil
}

// createNameless returns a file that disappears however the process ends.
func createNameless(fsys vfs.FS, dir string) (vfs.File, error) {
	if err := fsys.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, "ottla-sql-"+rand.Text())
	file, err := fsys.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	if err := fsys.Remove(path); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// reserve takes bytes from the space, or fails and takes none.
func (s *spillSpace) reserve(bytes int64) error {
	if s.used.Add(bytes) <= s.limit {
		return nil
	}
	s.release(bytes)
	return sqlstate.Errorf(configurationLimitExceeded,
		"the running queries need more than the %d bytes of disk that they share\n"+
			"Select fewer rows or columns, use a materialized view, or use `ottla sql`, which has no such limit",
		s.limit)
}

func (s *spillSpace) release(bytes int64) { s.used.Add(-bytes) }

// spillFile counts against its space until it is closed.
type spillFile struct {
	vfs.File
	space *spillSpace
	size  int64
}

func (f *spillFile) Write(data []byte) (int, error) {
	bytes := int64(len(data))
	if err := f.space.reserve(bytes); err != nil {
		return 0, err
	}
	end := f.size
	f.size += bytes
	return f.WriteAt(data, end)
}

func (f *spillFile) Close() error {
	f.space.release(f.size)
	f.size = 0
	return f.File.Close()
}
