package directory

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"ottla.dev/ottla/connect"
)

// version tells the states of a file apart.
type version struct{ size, modified int64 }

func versionOf(info fs.FileInfo) version { return version{info.Size(), info.ModTime().UnixNano()} }

// known is what a task remembers of a file between scans.
type known struct {
	version
	name    string    // relative to input.path
	since   time.Time // when this version was first seen
	settled bool      // this version needs no more work
	warning string
	scan    int // the last one that found the file

	postponed     string    // why the file may be unfinished; see writer.go
	blocked       string    // why a marker keeps the task from the file, unless another task is reading it
	unlockedSince time.Time // of another connector's marker
}

// census is the result of a scan.
type census struct {
	ready            []*known // in the order in which to read them
	young, unmatched int
	warnings         []string
}

func (c *census) warn(text string) { c.warnings = append(c.warnings, text) }

func openDir(host connect.Host, name string) (*os.File, error) {
	return connect.OpenFile(host, name, os.O_RDONLY|syscall.O_DIRECTORY, 0)
}

// scan finds the task's files.
func (s *source) scan() (census, error) {
	var c census
	s.scans++
	if err := s.scanDir("", &c); err != nil {
		return c, fmt.Errorf("cannot list input.path: %w", err)
	}
	maps.DeleteFunc(s.known, func(_ string, k *known) bool { return k.scan != s.scans })
	slices.SortFunc(c.ready, s.compare)
	slices.Sort(c.warnings)
	return c, nil
}

func (s *source) scanDir(relative string, c *census) error {
	dir, err := openDir(s.env.Host, filepath.Join(s.input, relative))
	if err != nil {
		return err
	}
	defer dir.Close()
	for {
		entries, err := dir.ReadDir(1024)
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		for _, e := range entries {
			name := filepath.Join(relative, e.Name())
			var err error
			path := filepath.Join(s.input, name)
			marked, isMarker := strings.CutSuffix(name, s.markerSuffix)
			switch {
			case e.IsDir():
				if s.recursive && path != s.finished && path != s.failed {
					err = s.scanDir(name, c)
				}
			case isMarker && s.markerSuffix != "":
				if s.mine(marked) {
					err = s.removeOrphan(marked)
				}
			case !s.pattern.MatchString(e.Name()) || strings.HasSuffix(name, partialSuffix):
				c.unmatched++
			case s.mine(name):
				err = s.consider(name, e, c)
			}
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				c.warn(fmt.Sprintf("%s is not read: %v", name, err))
			}
		}
	}
}

// mine reports whether a file belongs to this task.
func (s *source) mine(name string) bool {
	h := fnv.New32a()
	_, _ = h.Write([]byte(name)) // cannot fail
	return int(h.Sum32()>>8)%s.count == s.index
}

func (s *source) consider(name string, e fs.DirEntry, c *census) error {
	info, err := e.Info()
	if err == nil && info.Mode()&fs.ModeSymlink != 0 {
		info, err = s.stat(name)
	}
	switch {
	case err != nil:
		return err
	case !info.Mode().IsRegular():
		return errors.New("it is not a regular file")
	case strings.ToValidUTF8(name, "") != name: // its source partition would be ambiguous
		return errors.New("its name is not UTF-8; rename it")
	}
	k := s.known[name]
	now := time.Now()
	if k == nil || k.version != versionOf(info) {
		k = &known{version: versionOf(info), name: name, since: now}
		s.known[name] = k
	}
	k.scan = s.scans
	switch {
	case k.warning != "":
		c.warn(k.warning)
	case k.settled:
	case max(now.Sub(info.ModTime()), now.Sub(k.since)) < s.minAge: // the writer's clock may be ahead
		c.young++
	default:
		c.ready = append(c.ready, k)
	}
	return nil
}

// stat describes the file that a name refers to now.
func (s *source) stat(name string) (fs.FileInfo, error) {
	path, err := s.env.Host.Path(filepath.Join(s.input, name))
	if err != nil {
		return nil, err
	}
	return os.Lstat(path)
}

func (s *source) compare(a, b *known) int {
	for _, attribute := range s.order {
		var n int
		switch {
		case strings.HasPrefix(attribute, "Name"):
			n = cmp.Compare(filepath.Base(a.name), filepath.Base(b.name))
		case strings.HasPrefix(attribute, "Length"):
			n = cmp.Compare(a.size, b.size)
		default:
			n = cmp.Compare(a.modified, b.modified)
		}
		if strings.HasSuffix(attribute, "Desc") {
			n = -n
		}
		if n != 0 {
			return n
		}
	}
	return cmp.Compare(a.name, b.name)
}
