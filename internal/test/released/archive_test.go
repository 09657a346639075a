package released_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// extract unpacks one directory of a test data archive. It returns the extracted path and the
// latest modification time of its files.
func extract(t *testing.T, archiveName, prefix string) (dir string, written time.Time) {
	t.Helper()
	f, err := os.Open(archiveName)
	check(t, err)
	defer f.Close()
	unzipped, err := gzip.NewReader(f)
	check(t, err)
	dir = t.TempDir()
	for archive := tar.NewReader(unzipped); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return dir, written
		}
		check(t, err)
		name, ok := strings.CutPrefix(h.Name, prefix+"/")
		if !ok || !filepath.IsLocal(name) {
			continue
		}
		content, err := io.ReadAll(archive)
		check(t, err)
		path := filepath.Join(dir, name)
		check(t, os.MkdirAll(filepath.Dir(path), 0o755))
		check(t, os.WriteFile(path, content, 0o644))
		check(t, os.Chtimes(path, h.ModTime, h.ModTime))
		if h.ModTime.After(written) {
			written = h.ModTime
		}
	}
}

// writeArchive replaces a test data archive with the files that fill adds.
func writeArchive(t *testing.T, name string, fill func(*tar.Writer)) {
	t.Helper()
	var packed bytes.Buffer
	zipped, err := gzip.NewWriterLevel(&packed, gzip.BestCompression)
	check(t, err)
	archive := tar.NewWriter(zipped)
	fill(archive)
	check(t, errors.Join(archive.Close(), zipped.Close()))
	check(t, os.WriteFile(name, packed.Bytes(), 0o644))
}

func readFile(t *testing.T, name string) []byte {
	t.Helper()
	content, err := os.ReadFile(name)
	check(t, err)
	return content
}

// glob returns the files below dir that match a pattern, and fails the test if there are none.
func glob(t *testing.T, dir, pattern string) []string {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(found) == 0 {
		t.Fatalf("no file in %s matches %s (%v)", dir, pattern, err)
	}
	return found
}

// pack adds the files below dir to the archive, under a prefix.
func pack(t *testing.T, archive *tar.Writer, prefix, dir string) {
	t.Helper()
	files := os.DirFS(dir)
	check(t, fs.WalkDir(files, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		check(t, err)
		content, err := fs.ReadFile(files, name)
		check(t, err)
		check(t, archive.WriteHeader(&tar.Header{
			Name:    prefix + "/" + name,
			Mode:    0o644,
			Size:    int64(len(content)),
			ModTime: info.ModTime(),
		}))
		_, err = archive.Write(content)
		return err
	}))
}
