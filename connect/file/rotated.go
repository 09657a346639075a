package file

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
)

// This file finds the files that a rotation has left beside the source's file.

const gzipSuffix = ".gz"

// rotatedNames matches the names that rotation gives a file. For app.log those are such as app.log.1, app.log.old and
// app-2026-01-31.log, but not app-errors.log, which may well start with the same line.
func rotatedNames(name string) *regexp.Regexp {
	base := filepath.Base(name)
	extension := filepath.Ext(base)
	stem := strings.TrimSuffix(base, extension)
	quote := func(text string) string { return regexp.QuoteMeta(strings.ToValidUTF8(text, "\uFFFD")) }
	withSuffix := quote(base) + "[-._]([0-9]|old|bak)"
	withInfix := quote(stem) + "[-._][0-9].*" + quote(extension)
	return regexp.MustCompile("^(" + withSuffix + "|" + withInfix + ")")
}

// rotatedFiles returns the regular files with such names, the latest first. It returns none if the worker allows only
// the file itself.
func (s *source) rotatedFiles() (files []os.FileInfo) {
	dir, err := connect.OpenFile(s.env.Host, filepath.Dir(s.name), os.O_RDONLY, 0)
	if err != nil {
		return nil
	}
	defer dir.Close()
	entries, _ := dir.Readdir(0) // a file that is left out counts as missing
	names := rotatedNames(s.name)
	unfinished := map[string]bool{}
	for _, info := range entries {
		if info.Mode().IsRegular() && names.MatchString(info.Name()) {
			files = append(files, info)
			unfinished[info.Name()+gzipSuffix] = true
		}
	}
	// While gzip runs, both files exist, and only the original is complete.
	files = slices.DeleteFunc(files, func(info os.FileInfo) bool { return unfinished[info.Name()] })
	slices.SortFunc(files, func(a, b os.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	return files
}

// findRotated opens the rotated file that has the content up to a mark, and is not open yet. It returns nil if there is
// none.
func (s *source) findRotated(m mark) *tail {
	if m.Head == 0 {
		return nil
	}
	for _, info := range s.rotatedFiles() {
		if s.isOpen(info) {
			continue
		}
		if t, _ := s.openAt(info, m); t != nil { // a file that cannot be read counts as missing
			return t
		}
	}
	return nil
}

// oldestAfter opens the first of the files that had the name after a time, or returns nil. previous is the name of
// the file before it, or "" if that is unknown.
func (s *source) oldestAfter(files []os.FileInfo, since int64, previous string) *tail {
	for _, info := range slices.Backward(files) {
		if info.ModTime().UnixNano() <= since || info.Size() == 0 || !s.isRotation(info.Name(), previous) ||
			s.isOpen(info) || s.isCopyOfDeleted(info) {
			continue
		}
		t, err := s.openAt(info, mark{})
		if t != nil {
			return t
		} else if errors.Is(err, os.ErrNotExist) { // it has just been renamed again
			return s.oldestAfter(s.rotatedFiles(), since, previous)
		}
		s.lose(fmt.Sprintf("%s was rotated to %s, whose lines were not read: %v", s.name, info.Name(), err))
	}
	return nil
}

func (s *source) isOpen(info os.FileInfo) bool {
	isSame := func(t *tail) bool { return t.info != nil && os.SameFile(t.info, info) }
	return isSame(s.current) || slices.ContainsFunc(s.earlier, isSame)
}

// isCopyOfDeleted reports whether a file has the content of an open file that has been compressed or moved since.
func (s *source) isCopyOfDeleted(info os.FileInfo) bool {
	return slices.ContainsFunc(append([]*tail{s.current}, s.earlier...), func(t *tail) bool {
		if t.Position == 0 || !isDeleted(t.file) {
			return false
		}
		same, _ := s.openAt(info, t.mark)
		same.close()
		return same != nil
	})
}

// isRotation reports whether the file with a name of rotatedNames once had the configured name. A name such as
// app-2.log may be that of another program's log, so it counts only if the previous file is named in the same way.
func (s *source) isRotation(name, previous string) bool {
	numbers := regexp.MustCompile("[0-9]+")
	form := func(name string) string { return numbers.ReplaceAllString(strings.TrimSuffix(name, gzipSuffix), "0") }
	base := filepath.Base(s.name)
	suffix, hasSuffix := strings.CutPrefix(name, base)
	switch {
	case form(name) == form(previous):
		return true
	case hasSuffix && !strings.ContainsAny(suffix, "0123456789"): // such as app.log.bak, which may be a copy
		return false
	}
	return hasSuffix && (filepath.Ext(base) != "" || suffix[0] == '.') ||
		regexp.MustCompile(`\d{4}-?\d\d-?\d\d`).MatchString(name)
}

// openAt opens a rotated file at a mark. It fails if the file does not have the content up to the mark.
func (s *source) openAt(listed os.FileInfo, m mark) (*tail, error) {
	if slices.Contains([]string{".bz2", ".xz", ".zst", ".lz4", ".zip", ".Z"}, filepath.Ext(listed.Name())) {
		return nil, errors.New("only the compression gzip is supported")
	}
	f, info, err := open(s.env.Host, filepath.Join(filepath.Dir(s.name), listed.Name()), os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	t := newTail(f, info)
	if !os.SameFile(info, listed) {
		err = os.ErrNotExist
	} else if !t.seek(m, strings.HasSuffix(listed.Name(), gzipSuffix)) {
		err = errors.New("it does not have the expected content")
	}
	if err != nil {
		t.close()
		return nil, err
	}
	return t, nil
}
