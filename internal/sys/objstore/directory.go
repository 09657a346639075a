package objstore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"ottla.dev/ottla/internal/sys/vfs"
)

const (
	// uploadSuffix ends the name of a file that is being written: NAME.RANDOM.ottla-upload.
	uploadSuffix = ".ottla-upload"
	copyBytes    = 1 << 20
	// syncBytes is how much is written between syncs, so that no single sync outlasts the timeout.
	syncBytes = 16 << 20
	// maxDiskCalls bounds the threads that a hung mount can hold.
	maxDiskCalls = 64
	// Objects hold the users' records, so they are not for everyone on the machine.
	fileMode = 0o640
	dirMode  = 0o750
)

// A directory is the back end of file://. Each object is a file, with its key as the path. Several
// processes may share the directory.
type directory struct {
	fs    vfs.FS
	root  string
	calls chan struct{} // holds a token for each call in progress
	// existed is set once the root has been seen. If it is missing after that, its mount is gone.
	existed atomic.Bool
}

func newDirectory(fsys vfs.FS, root string) *directory {
	return &directory{fs: fsys, root: root, calls: make(chan struct{}, maxDiskCalls)}
}

func (d *directory) path(key string) string {
	return filepath.Join(d.root, filepath.FromSlash(key))
}

// call runs work when there is room for it, and adds the remedy to its error.
func (d *directory) call(ctx context.Context, work func() error) error {
	select {
	case d.calls <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-d.calls }()
	err := work()
	switch {
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return Permanent(fmt.Errorf("%w; let Ottla's user read and write %s", err, d.root))
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return Permanent(fmt.Errorf("%w; free space in %s", err, d.root))
	case errors.Is(err, syscall.ENOTDIR), errors.Is(err, syscall.ENAMETOOLONG):
		return Permanent(err)
	}
	return err
}

func isMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// findRoot reports whether the root exists. It is an error if it does not, but did before.
func (d *directory) findRoot() (bool, error) {
	existed := d.existed.Load()
	info, err := d.fs.Stat(d.root)
	if isMissing(err) && !existed {
		return false, nil
	}
	if isMissing(err) || err == nil && !info.IsDir() {
		return false, missingDirectory(d.root)
	}
	if err != nil {
		return false, err
	}
	d.existed.Store(true)
	return true, nil
}

// notFound returns ErrNotFound, unless the whole directory is missing, as when it is not mounted.
func (d *directory) notFound() error {
	found, err := d.findRoot()
	if err != nil {
		return err
	}
	if !found {
		return missingDirectory(d.root)
	}
	return ErrNotFound
}

func missingDirectory(dir string) error {
	return Permanent(fmt.Errorf("%w %s; create or mount it, or correct the store's URL", ErrNoDirectory, dir))
}

func (d *directory) Put(ctx context.Context, key string, body io.ReaderAt, size int64) error {
	return d.call(ctx, func() error {
		temporary := d.path(key) + "." + rand.Text() + uploadSuffix
		file, err := d.create(temporary)
		if err != nil {
			return err
		}
		err = errors.Join(copyAndSync(ctx, file, body, size), file.Close())
		if err == nil {
			err = ctx.Err()
		}
		if err == nil {
			err = d.fs.Rename(temporary, d.path(key))
		}
		if err != nil {
			_ = d.fs.Remove(temporary) // or else AbortUploads removes it
			return err
		}
		return d.syncParents(key)
	})
}

// makeRoot creates the root, but not its parents and not a second time, so that a mistyped path or a missing
// mount is less likely to go unnoticed.
func (d *directory) makeRoot() error {
	found, err := d.findRoot()
	if found || err != nil {
		return err
	}
	err = d.fs.Mkdir(d.root, dirMode)
	if isMissing(err) {
		return missingDirectory(filepath.Dir(d.root))
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	d.existed.Store(true)
	return d.fs.SyncDir(filepath.Dir(d.root))
}

// create makes a file and its directories.
func (d *directory) create(name string) (vfs.File, error) {
	if err := d.makeRoot(); err != nil {
		return nil, err
	}
	// If Delete removes the empty directory between these steps, the attempt fails and is retried.
	if err := d.fs.MkdirAll(filepath.Dir(name), dirMode); err != nil {
		return nil, err
	}
	return d.fs.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode)
}

// syncParents syncs every directory above key, since another call may have created them without a sync yet.
func (d *directory) syncParents(key string) error {
	for key != "." {
		key = path.Dir(key)
		if err := d.fs.SyncDir(d.path(key)); err != nil {
			return err
		}
	}
	return nil
}

func copyAndSync(ctx context.Context, file vfs.File, body io.ReaderAt, size int64) error {
	buffer := make([]byte, min(size, copyBytes))
	for offset := int64(0); offset < size; offset += copyBytes {
		if err := ctx.Err(); err != nil {
			return err
		}
		if offset > 0 && offset%syncBytes == 0 {
			if err := file.Sync(); err != nil {
				return err
			}
		}
		chunk := buffer[:min(size-offset, copyBytes)]
		if _, err := body.ReadAt(chunk, offset); err != nil {
			return err
		}
		if _, err := file.WriteAt(chunk, offset); err != nil {
			return err
		}
		Progress(ctx)
	}
	return file.Sync()
}

func (d *directory) stat(key string) (Object, error) {
	info, err := d.fs.Stat(d.path(key))
	if isMissing(err) || err == nil && info.IsDir() {
		return Object{}, d.notFound()
	}
	if err != nil {
		return Object{}, err
	}
	return Object{Key: key, Size: info.Size(), Modified: info.ModTime()}, nil
}

func (d *directory) Stat(ctx context.Context, key string) (object Object, err error) {
	err = d.call(ctx, func() error {
		object, err = d.stat(key)
		return err
	})
	return object, err
}

func (d *directory) Get(ctx context.Context, key string, offset, _ int64) (download Download, err error) {
	err = d.call(ctx, func() error {
		object, err := d.stat(key)
		if err != nil {
			return err
		}
		file, err := d.fs.Open(d.path(key))
		if err != nil {
			return err
		}
		size, err := file.Size()
		if err != nil {
			return errors.Join(err, file.Close())
		}
		download.Body = &fileBody{directory: d, ctx: ctx, file: file, offset: offset}
		download.Size = size
		download.Version = fmt.Sprint(size, object.Modified.UnixNano())
		return nil
	})
	return download, err
}

type fileBody struct {
	directory *directory
	ctx       context.Context
	file      vfs.File
	offset    int64
}

func (b *fileBody) Read(p []byte) (n int, err error) {
	err = b.directory.call(b.ctx, func() error {
		n, err = b.file.ReadAt(p, b.offset)
		return err
	})
	b.offset += int64(n)
	return n, err
}

func (b *fileBody) Close() error { return b.file.Close() }

// walk visits, in key order, the files in and below dir whose keys start with prefix and sort after the key
// after. dir is empty or ends with a slash. The walk ends when visit returns an error.
func (d *directory) walk(ctx context.Context, dir, prefix, after string, visit func(key string) error) error {
	entries, err := d.fs.ReadDir(d.path(dir))
	if isMissing(err) {
		return nil
	}
	if err != nil {
		return err
	}
	keys := make([]string, len(entries))
	for i, entry := range entries {
		keys[i] = dir + entry.Name()
		if entry.IsDir() || entry.Type() == fs.ModeSymlink && d.isDir(keys[i]) {
			keys[i] += "/"
		}
	}
	slices.Sort(keys) // with its slash, the directory "a" comes after the file "a.b"
	for _, key := range keys {
		Progress(ctx)
		isDir := strings.HasSuffix(key, "/")
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case !strings.HasPrefix(key, prefix), key == "lost+found/": // of a mount point; only root can read it
		case isDir && (key > after || strings.HasPrefix(after, key)):
			err = d.walk(ctx, key, prefix, after, visit)
		case !isDir && key > after:
			err = visit(key)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (d *directory) isDir(key string) bool {
	info, err := d.fs.Stat(d.path(key))
	return err == nil && info.IsDir()
}

// List takes a root that does not exist yet for an empty one, since the first Put creates it.
func (d *directory) List(ctx context.Context, prefix, token string) (page Page, err error) {
	dir, _ := path.Split(prefix)
	err = d.call(ctx, func() error {
		if _, err := d.findRoot(); err != nil {
			return err
		}
		return d.walk(ctx, dir, prefix, token, func(key string) error {
			if CheckKey(key) != nil {
				return nil // an upload in progress, or a file of another program
			}
			object, err := d.stat(key)
			if errors.Is(err, ErrNotFound) {
				return nil
			}
			if err != nil {
				return err
			}
			page.Objects = append(page.Objects, object)
			if len(page.Objects) == PageSize {
				page.Next = key
				return fs.SkipAll
			}
			return nil
		})
	})
	if errors.Is(err, fs.SkipAll) {
		return page, nil
	}
	return page, err
}

func (d *directory) Delete(ctx context.Context, keys []string) error {
	return d.call(ctx, func() error {
		var dirs []string
		for _, key := range keys {
			if err := ctx.Err(); err != nil {
				return err
			}
			_, err := d.stat(key)
			if err == nil {
				err = d.fs.Remove(d.path(key))
			}
			if err != nil && !isMissing(err) && !errors.Is(err, ErrNotFound) {
				return err
			}
			dirs = append(dirs, path.Dir(key))
			Progress(ctx)
		}
		slices.Sort(dirs)
		for _, dir := range slices.Compact(dirs) {
			if err := d.fs.SyncDir(d.path(dir)); err != nil && !isMissing(err) {
				return err
			}
			d.prune(dir)
			Progress(ctx)
		}
		return nil
	})
}

// prune removes dir and its parents below the root, as far as they are empty.
func (d *directory) prune(dir string) {
	for ; dir != "."; dir = path.Dir(dir) {
		// Remove would also take a file, or a symbolic link that an operator has made.
		siblings, _ := d.fs.ReadDir(d.path(path.Dir(dir)))
		plain := slices.ContainsFunc(siblings, func(e fs.DirEntry) bool {
			return e.Name() == path.Base(dir) && e.IsDir()
		})
		if !plain || d.fs.Remove(d.path(dir)) != nil {
			return
		}
	}
}

func (d *directory) AbortUploads(ctx context.Context, prefix string, before time.Time) error {
	dir, _ := path.Split(prefix)
	return d.call(ctx, func() error {
		return d.walk(ctx, dir, prefix, "", func(key string) error {
			if !strings.HasSuffix(key, uploadSuffix) {
				return nil
			}
			info, err := d.fs.Stat(d.path(key))
			if err == nil && info.ModTime().Before(before) {
				err = d.fs.Remove(d.path(key))
				d.prune(path.Dir(key))
			}
			if isMissing(err) {
				return nil
			}
			return err
		})
	})
}
