package directory

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// An upload can stall for longer than file.minimum.age.ms. If the task took the file then, it would cut a row in two,
// and the cleanup would delete the rest. So the task asks the system whether a program has the file open for writing.
// Where the system cannot tell, a last line without its end is the sign of an unfinished file.

// unendedWait is how long a file whose last line has no end must be unchanged, if its writers are unknown.
const unendedWait = time.Minute

// errUnfinished postpones a file until a later scan.
var errUnfinished = errors.New("the file is still being written")

// checkFinished returns errUnfinished if the open file may get more content.
func (f *file) checkFinished() error {
	isOpen, isKnown := hasWriter(f.handle)
	switch {
	case isOpen && (f.policy != keep || !f.endsLine()): // a file that stays can be read as it grows
		f.postponed = f.name + " is open for writing"
	case !isKnown && !f.ageIsStated && f.size > 0 && f.isPlainLines() && !f.endsLine() && !f.changedAfterWriting() &&
		max(time.Since(f.info.ModTime()), time.Since(f.since)) < unendedWait:
		f.postponed = f.name + " ends within a line, and may be incomplete"
	default:
		return nil
	}
	return errUnfinished
}

// isPlainLines is false for the formats whose readers notice a file that is cut off.
func (f *file) isPlainLines() bool {
	return !slices.Contains([]string{".gz", ".bz2", ".json"}, strings.ToLower(filepath.Ext(f.name)))
}

func (f *file) endsLine() bool {
	end := make([]byte, min(f.size, 2)) // UTF-16 may have a zero after the line's end
	_, err := f.handle.ReadAt(end, f.size-int64(len(end)))
	text := strings.TrimSuffix(string(end), "\x00")
	return err == nil && f.isPlainLines() && (strings.HasSuffix(text, "\n") || strings.HasSuffix(text, "\r"))
}

// changedAfterWriting reports whether the file was renamed or got its attributes after its last write, as a finished
// upload does.
func (f *file) changedAfterWriting() bool {
	var stat unix.Stat_t
	return unix.Fstat(int(f.handle.Fd()), &stat) == nil && stat.Ctim.Nano() > stat.Mtim.Nano()
}
