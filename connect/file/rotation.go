package file

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"
)

// This file keeps a source's place when its file is rotated. Say app.log becomes app.log.2, its successor becomes
// app.log.1, and a third file has the name. The task finishes the first, reads the second and then follows the third.
// It goes on watching the first two, because a program writes to its old log until it is told to reopen it.

const (
	// maxEarlier is the number of rotated files that are watched for late lines.
	maxEarlier = 4
	// deletedQuiet is how long a deleted file stays open without new lines. logrotate deletes a file that it has
	// compressed, even if a program still writes to it.
	deletedQuiet = time.Minute
)

// encodeMarks returns POSITION:HEAD for each file with content, separated by spaces. An offset cannot hold an array.
func encodeMarks(tails []*tail) string {
	var marks []string
	for _, t := range tails {
		if t.Position > 0 {
			marks = append(marks, fmt.Sprintf("%d:%d", t.Position, t.Head))
		}
	}
	return strings.Join(marks, " ")
}

// resume finds the files of a stored offset. s.current is the file that has the name.
func (s *source) resume(stored offset) {
	for text := range strings.FieldsSeq(stored.Earlier) {
		var m mark
		if _, err := fmt.Sscanf(text, "%d:%d", &m.Position, &m.Head); err != nil {
			continue
		}
		if t := s.findRotated(m); t != nil { // otherwise it has been deleted since it was read to its end
			s.earlier = append(s.earlier, t)
		}
	}
	s.earlierMarks = encodeMarks(s.earlier)
	s.current.mark = stored.mark
	s.current.info = nil
	s.since = stored.Since
}

// checkContent makes s.current the file that has the next lines, if the open file no longer has the content that has
// been read. That happens after a copy and a truncation, and after any rotation while the task was stopped.
func (s *source) checkContent() error {
	t := s.current
	if t.unzipped != nil {
		return nil
	}
	before := t.info // nil until the file has been compared with the stored offset
	var err error
	if t.info, err = t.file.Stat(); err != nil {
		return err
	}
	sum, err := headSum(t.file, t.Position)
	read := t.Position + int64(len(t.pending))
	switch {
	case err != nil:
		return err
	case read == 0:
		return s.checkUnread()
	case t.Position >= 0 && t.info.Size() >= read && (t.Head == 0 || t.Head == sum):
		t.Head = sum
		return nil
	}
	if rotated := s.findRotated(t.mark); rotated != nil {
		s.env.Log.Info("reading the rest of the rotated file", "file", rotated.file.Name(), "position", t.Position)
		t.close()
		s.current = rotated
		return nil
	}
	if before == nil && t.Position > 0 || before != nil && before.Size() > read {
		s.lose(fmt.Sprintf("%s was replaced, and no rotated file has its earlier content, "+
			"so any lines after byte %d of that were not read", s.name, t.Position))
	}
	s.env.Log.Info("the file was truncated or replaced; reading it from the start",
		"file", s.name, "position", t.Position)
	if t.Position != 0 { // a rotated file may have some of the lines that have been emitted
		s.since = 0
	}
	s.current = newTail(t.file, t.info)
	s.task.Advance(s.position())
	return s.checkUnread()
}

// checkUnread handles a current file of which nothing has been read. It may have been filled and rotated unseen, and
// only the times of the rotated files can show that.
func (s *source) checkUnread() error {
	if rotated, _, err := replaced(s.env.Host, s.name, s.current.info); rotated || err != nil {
		return err
	}
	files := s.rotatedFiles()
	if s.since != 0 {
		if missed := s.oldestAfter(files, s.since, ""); missed != nil {
			s.current.close()
			s.current = missed
			return nil
		}
	}
	since := max(s.since, 1)
	if len(files) > 0 {
		since = max(since, files[0].ModTime().UnixNano())
	}
	changed := since != s.since
	s.since = since
	if changed && s.current.info.Size() == 0 { // otherwise the first line brings a position
		s.task.Advance(s.position())
	}
	return nil
}

// moveOn starts the successor of the current file, which has lost the name and has been read to its end. While the
// successor is missing or empty, the program may still be writing to the old file, and moveOn only waits.
func (s *source) moveOn(ctx context.Context) error {
	old := s.current
	// The name is opened first. Otherwise a rotation between the two steps could be missed.
	f, info, err := open(s.env.Host, s.name, os.O_RDONLY)
	if errors.Is(err, os.ErrNotExist) {
		err = nil
	} else if err != nil {
		return err
	}
	live := newTail(f, info)
	files := s.rotatedFiles()
	var oldName string
	if i := slices.IndexFunc(files, func(info os.FileInfo) bool { return os.SameFile(info, old.info) }); i >= 0 {
		oldName = files[i].Name()
	}
	since := max(s.since, old.info.ModTime().UnixNano())
	next := s.oldestAfter(files, since, oldName)
	if next == nil && f != nil && info.Size() > 0 {
		next = live
	} else {
		live.close()
	}
	switch {
	case next == nil && f == nil:
		return awaitPoll(ctx)
	case next == nil:
		return s.awaitChange(ctx, info)
	case len(old.pending) > 0: // the program may complete the line when it closes the old file, just after the reopening
		err = awaitPoll(ctx)
	}
	if err == nil {
		err = s.drain(ctx, old)
	}
	if err == nil {
		err = s.emitLines(ctx, old, true)
	}
	if err != nil {
		next.close()
		return err
	}
	s.env.Log.Info("the file was rotated; reading its successor", "file", next.file.Name())
	s.earlier = append(s.earlier, old)
	s.earlierMarks = encodeMarks(s.earlier)
	s.current = next
	s.since = since
	s.task.Advance(s.position())
	return nil
}

// followEarlier emits the late lines of rotated files, and closes the files that will get no more.
func (s *source) followEarlier(ctx context.Context) error {
	for i := 0; i < len(s.earlier); i++ {
		t := s.earlier[i]
		if t.isIntact() { // otherwise a later rotation has been copied over it
			if err := s.drain(ctx, t); err != nil {
				return err
			}
			if len(s.earlier) <= maxEarlier && (time.Since(t.lastRead) < deletedQuiet || !isDeleted(t.file)) {
				continue
			}
		}
		if err := s.emitLines(ctx, t, true); err != nil {
			return err
		}
		t.close()
		s.earlier = slices.Delete(s.earlier, i, i+1)
		s.earlierMarks = encodeMarks(s.earlier)
		i--
	}
	return nil
}

func isDeleted(f *os.File) bool {
	info, err := f.Stat()
	return err != nil || info.Sys().(*syscall.Stat_t).Nlink == 0
}
