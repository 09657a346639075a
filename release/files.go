package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"
)

// files maps slash-separated relative paths to file contents.
type files map[string][]byte

func (f files) names() []string { return slices.Sorted(maps.Keys(f)) }

// add copies the files in other into f, under the directory dir.
func (f files) add(dir string, other files) {
	for name, content := range other {
		f[path.Join(dir, name)] = content
	}
}

// read adds the named files and directory trees, relative to root, to the set of files.
func (f files) read(root string, names ...string) error {
	tree := os.DirFS(root)
	for _, name := range names {
		err := fs.WalkDir(tree, name, func(name string, d fs.DirEntry, err error) error {
			if err == nil && !d.IsDir() {
				f[name], err = fs.ReadFile(tree, name)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// write stores the files under dir.
func (f files) write(dir string) error {
	for name, content := range f {
		name = filepath.Join(dir, filepath.FromSlash(name))
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(name, content, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// archive returns a reproducible .tar.gz that has the given files under the directory dir. File
// order, owners, modes and times do not depend on the machine.
func archive(dir string, content files, modified time.Time) ([]byte, error) {
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	for _, name := range content.names() {
		header := &tar.Header{
			Name:    path.Join(dir, name),
			Size:    int64(len(content[name])),
			Mode:    0o644,
			ModTime: modified,
			Uname:   "root",
			Gname:   "root",
		}
		if name == "ottla" {
			header.Mode = 0o755
		}
		if err := w.WriteHeader(header); err != nil {
			return nil, err
		}
		if _, err := w.Write(content[name]); err != nil {
			return nil, err
		}
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return compress(buf.Bytes())
}

// compress returns data in gzip format, without a name or a timestamp.
func compress(data []byte) ([]byte, error) {
	var buf bytes.Buffer
	w := gzip.NewWriter(&buf)
	_, err := w.Write(data)
	err = errors.Join(err, w.Close())
	return buf.Bytes(), err
}
