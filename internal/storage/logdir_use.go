package storage

import (
	"path/filepath"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file has two checks that a node makes on a log directory without opening it. WasUsed helps a node without a
// metadata log to tell a first start from the loss of that log, after which it must not found a new cluster. InUse
// detects another process on the directory, whose half-written files would otherwise look corrupt.

// WasUsed reports whether a log directory has partitions, or a broker has registered with it.
// It changes nothing. A directory that cannot be read counts as unused.
func WasUsed(fsys vfs.FS, path string) bool {
	names, _ := vfs.Names(fsys, path)
	for _, name := range names {
		tp, ok := format.ParsePartition(name)
		if ok && tp.Topic != model.MetadataTopic || name == format.IncarnationName ||
			strings.HasSuffix(name, format.FutureSuffix) {
			return true
		}
	}
	return false
}

// InUse returns ErrLocked if another process has the log directory open. It changes nothing.
func InUse(fsys vfs.FS, path string) error {
	if _, err := fsys.Stat(filepath.Join(path, format.LockName)); err != nil {
		return nil // locking would create the file
	}
	// A crashed process leaves the lock file behind, so only an attempt to lock it shows whether it is in use.
	lock, err := Lock(fsys, path)
	if err != nil {
		return err
	}
	return lock.Close()
}
