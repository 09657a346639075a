package file

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/loss"
)

// This file finds the rest of a file that was rotated while the task was stopped, or by a copy and a truncation.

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
	for _, info := range entries {
		if info.Mode().IsRegular() && names.MatchString(info.Name()) {
			files = append(files, info)
		}
	}
	slices.SortFunc(files, func(a, b os.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	return files
}

// finishRotated emits the lines after the offset from the rotated file that the offset belongs to.
func (s *source) finishRotated(ctx context.Context) error {
	files := s.rotatedFiles()
	for i, info := range files {
		f := s.openAtOffset(info)
		if f == nil {
			continue
		}
		wasMissed := func(other os.FileInfo) bool { return s.isLaterRotation(other, info) }
		if last := slices.IndexFunc(files[:i], wasMissed); last >= 0 {
			s.lose(fmt.Sprintf("%s was rotated more than once, so the lines of the files after %s, up to %s, were "+
				"not read", s.name, info.Name(), files[last].Name()))
		}
		return s.finish(ctx, f)
	}
	// A running task has read what the file had before it was overwritten.
	if !s.watching && s.at.Position > 0 {
		s.lose(fmt.Sprintf("%s was replaced while the task was stopped, and no rotated file has its earlier content, "+
			"so any lines after byte %d of that were not read", s.name, s.at.Position))
	}
	return nil
}

// isLaterRotation reports whether other has lines that the file had after it was rotated to the file rotated. A name
// such as app-2.log may be that of another program's log, so it counts only if rotated is named in the same way.
func (s *source) isLaterRotation(other, rotated os.FileInfo) bool {
	numbers := regexp.MustCompile("[0-9]+")
	isNamedAlike := numbers.ReplaceAllString(other.Name(), "0") == numbers.ReplaceAllString(rotated.Name(), "0")
	hasSuffix := filepath.Ext(s.name) != "" && strings.HasPrefix(other.Name(), filepath.Base(s.name))
	return (isNamedAlike || hasSuffix) && other.Size() > 0 && other.ModTime().After(rotated.ModTime())
}

// openAtOffset opens a rotated file if it has the content that has been read, and otherwise returns nil.
func (s *source) openAtOffset(info os.FileInfo) *os.File {
	if s.at.Head == 0 || info.Size() < s.at.Position {
		return nil
	}
	f, _, err := open(s.env.Host, filepath.Join(filepath.Dir(s.name), info.Name()), os.O_RDONLY)
	if err != nil {
		return nil
	}
	if sum, err := headSum(f, s.at.Position); err != nil || sum != s.at.Head {
		_ = f.Close() // it was only read
		return nil
	}
	return f
}

// finish emits the rest of a rotated file, and closes it.
func (s *source) finish(ctx context.Context, f *os.File) error {
	defer f.Close()
	s.env.Log.Info("reading the rest of the rotated file", "file", f.Name(), "position", s.at.Position)
	for {
		n, err := s.readMore(f)
		if err != nil {
			return err
		}
		atEnd := n == 0
		if err := s.emitLines(ctx, atEnd); err != nil || atEnd {
			return err
		}
	}
}

// openLosses takes over the warnings of the stored offset, unless the config accepts them.
func (s *source) openLosses() {
	var accepts bool
	if s.losses, accepts = loss.Open(s.at.Losses, s.env.Config.Int(loss.AcceptProperty)); accepts {
		s.at.Losses = ""
		s.task.Advance(s.position())
	}
}

// lose adds a lasting warning, which is stored with the next position.
func (s *source) lose(message string) {
	s.env.Log.Warn(message)
	s.losses.Add("rotated", message)
	s.at.Losses = s.losses.String()
}

func (s *source) report(p connect.Progress) {
	p.Warnings = s.losses.Messages()
	s.env.Host.Report(p)
}
