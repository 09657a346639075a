package pebbledisk

import (
	"bufio"
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	tableSuffix      = ".sst"
	tableBufferBytes = 128 << 10
)

// A tableFile buffers the writes to a new table, for which Pebble would make a system call every 4 KiB. Pebble
// only appends to a table, and closes it before it reads it.
type tableFile struct {
	vfs.File
	buffer *bufio.Writer
}

func newTableFile(f vfs.File) tableFile {
	return tableFile{File: f, buffer: bufio.NewWriterSize(f, tableBufferBytes)}
}

func (f tableFile) Write(b []byte) (int, error) { return f.buffer.Write(b) }

func (f tableFile) Sync() error { return errors.Join(f.buffer.Flush(), f.File.Sync()) }

func (f tableFile) SyncData() error { return errors.Join(f.buffer.Flush(), f.File.SyncData()) }

func (f tableFile) Close() error { return errors.Join(f.buffer.Flush(), f.File.Close()) }

func (f tableFile) SyncTo(length int64) (full bool, err error) {
	if err := f.buffer.Flush(); err != nil {
		return false, err
	}
	return f.File.SyncTo(length)
}
