package vfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// fastReader is implemented by file systems with fast paths for the reads that startup performs for
// each partition.
type fastReader interface {
	// readSmall is ReadFile for small files. ok is false if the file is too large for the fast
	// path.
	readSmall(name string, max int64) (data []byte, ok bool, err error)
	names(dir string) ([]string, error)
}

// ReadFile returns a file's contents. If the file is larger than max bytes, it returns an error
// that wraps ErrTooLarge instead of loading the file. The limit protects against state files that
// another program has overwritten.
func ReadFile(fsys FS, name string, max int64) ([]byte, error) {
	if o, ok := fsys.(fastReader); ok {
		if data, ok, err := o.readSmall(name, max); ok || err != nil {
			return data, err
		}
	}
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	data, err := readAll(f, max)
	cerr := f.Close()
	if err == nil {
		err = cerr
	}
	if err != nil {
		return nil, err
	}
	return data, nil
}

func readAll(f File, max int64) ([]byte, error) {
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size > max {
		return nil, &fs.PathError{
			Op: "read", Path: f.Name(),
			Err: fmt.Errorf("size is %d bytes, limit is %d: %w", size, max, ErrTooLarge),
		}
	}
	data := make([]byte, size)
	n, err := f.ReadAt(data, 0)
	if err != nil && err != io.EOF {
		return nil, err
	}
	return data[:n], nil // n is less than size if the file was truncated concurrently
}

// Names returns the entry names of a directory in unspecified order.
func Names(fsys FS, name string) ([]string, error) {
	if o, ok := fsys.(fastReader); ok {
		return o.names(name)
	}
	entries, err := fsys.ReadDir(name)
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names, err
}

// WriteFileSync atomically and durably replaces a file's contents. It writes and syncs the
// temporary file name+".tmp", renames it to name, and syncs the directory. After a crash or an
// error, the file has either its complete old contents or its complete new contents. Once
// WriteFileSync has returned nil, it has the new contents. Callers must serialize writes to the
// same name.
func WriteFileSync(fsys FS, name string, data []byte, perm fs.FileMode) error {
	tmp := name + ".tmp"
	// A temporary file left by a crash may be read-only, so remove it rather than reopen it.
	if err := RemoveIfExists(fsys, tmp); err != nil {
		return err
	}
	if err := writeSync(fsys, tmp, data, perm); err != nil {
		return errors.Join(err, RemoveIfExists(fsys, tmp))
	}
	if err := fsys.Rename(tmp, name); err != nil {
		return errors.Join(err, RemoveIfExists(fsys, tmp))
	}
	return fsys.SyncDir(filepath.Dir(name))
}

// writeSync creates a file that contains data and syncs it. It does not sync the directory.
func writeSync(fsys FS, name string, data []byte, perm fs.FileMode) error {
	f, err := fsys.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, perm)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, 0)
	if err == nil {
		err = f.Sync()
	}
	cerr := f.Close()
	if err == nil {
		err = cerr
	}
	return err
}

// RemoveIfExists removes a file. A missing file is not an error.
func RemoveIfExists(fsys FS, name string) error {
	if err := fsys.Remove(name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
