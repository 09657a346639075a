package vfs

import (
	"fmt"
	"io"
	"io/fs"
)

// OpKind is a kind of operation on an FS or a File.
type OpKind int8

// The operation kinds. OpCreate to OpChtimes are the mutating operations, which Mem.OnOp reports. A
// Rule can match any kind.
const (
	OpAny OpKind = iota // matches every operation in a Rule

	OpCreate   // OpenFile or Lock of a name that does not exist, with O_CREATE
	OpMkdir    // Mkdir, and each directory that MkdirAll creates
	OpWrite    // WriteAt, WriteVec
	OpTruncate // Truncate, OpenFile with O_TRUNC
	OpAllocate
	OpSync
	OpRename
	OpRemove // Remove, and each entry that RemoveAll removes
	OpSyncDir
	OpChmod
	OpChtimes

	OpOpen // Open and OpenFile of a name that exists
	OpRead // ReadAt
	OpReadDir
	OpStat // FS.Stat, File.Size
	OpLock
	OpSpace
	OpClose

	numOps
)

// String returns the name of the kind, such as "write".
func (k OpKind) String() string {
	names := [numOps]string{
		"any",
		"create", "mkdir", "write", "truncate", "allocate", "sync", "rename", "remove", "syncdir", "chmod", "chtimes",
		"open", "read", "readdir", "stat", "lock", "space", "close",
	}
	if k < 0 || k >= numOps {
		return fmt.Sprintf("op %d", int8(k))
	}
	return names[k]
}

// Op is one operation that is about to happen.
type Op struct {
	Kind OpKind
	Path string
	To   string // the new name, for a rename
	Off  int64  // file offset, for read, write and allocate
	Len  int64  // byte count for read, write and allocate; the new size for truncate

	forWriting bool // the file is being opened for writing; set only by Injected
}

// String returns a human-readable form of the operation, such as "write a/b 100+512".
func (o Op) String() string {
	switch o.Kind {
	case OpRename:
		return fmt.Sprintf("rename %s to %s", o.Path, o.To)
	case OpWrite, OpRead, OpAllocate:
		return fmt.Sprintf("%v %s %d+%d", o.Kind, o.Path, o.Off, o.Len)
	case OpTruncate:
		return fmt.Sprintf("truncate %s %d", o.Path, o.Len)
	}
	return fmt.Sprintf("%v %s", o.Kind, o.Path)
}

// pathError wraps err with the operation and the path, as package os does.
func pathError(op, path string, err error) error {
	return &fs.PathError{Op: op, Path: path, Err: err}
}

// writeEach implements WriteVec with one WriteAt per buffer.
func writeEach(w io.WriterAt, bufs [][]byte, off int64) (int64, error) {
	var n int64
	for _, b := range bufs {
		m, err := w.WriteAt(b, off+n)
		n += int64(m)
		if err != nil {
			return n, err
		}
	}
	return n, nil
}
