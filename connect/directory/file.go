package directory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/fileformat"
	"ottla.dev/ottla/internal/text/textfile"
)

// progressBytes is how much of a file is read between reports of progress.
const progressBytes = 256 << 10

// errChanged ends the reading of a file that has been written, replaced or removed since the scan.
var errChanged = errors.New("the file has changed")

// offset is SpoolDir's offset with more members, which SpoolDir ignores.
type offset struct {
	Offset int64 `json:"offset"` // the number of the last entry
	// Sum is a hash of the entries up to that one. It is 0 if a user or Java set the offset.
	Sum     int64 `json:"checksum,omitempty"`
	Skipped int64 `json:"skipped,omitempty"` // entries
	// Doubtful means that entries were passed over for an offset of Java's connector, which may be another file's.
	Doubtful bool `json:"doubtful,omitempty"`

	// The rest is set once a version of the file needs no more reading.
	Done     bool  `json:"done,omitempty"`
	Failed   bool  `json:"failed,omitempty"` // the rest of the file was skipped
	Size     int64 `json:"size,omitempty"`
	Modified int64 `json:"modified_ns,omitempty"`
}

func (o offset) damaged() bool { return o.Failed || o.Skipped > 0 }

// add moves the offset past an entry.
func (o *offset) add(e fileformat.Entry) {
	const prime = 1099511628211
	sum := (o.Sum ^ 0x200) * prime
	for _, part := range e.Parts {
		for i := range len(part) {
			sum = (sum ^ int64(part[i])) * prime
		}
		sum = (sum ^ 0x100) * prime
	}
	o.Offset = e.Number
	o.Sum = cmp.Or(sum, 1)
}

// file is one attempt to read a file.
type file struct {
	*source
	*known
	partition connect.SourcePartition
	at        offset

	marker  *marker // nil unless the task has it
	resumed bool    // the marker is from an earlier attempt
	cleaned bool    // the cleanup policy has been applied

	handle   *os.File
	info     fs.FileInfo
	position int64        // in the file as it is stored
	ioErr    error        // distinguishes a failed read from bad content
	stopped  func() error // a reader may consume much input without returning an entry
	warned   map[string]bool
}

// read emits the rest of the file, and advances to an offset that marks it as done.
func (f *file) read(ctx context.Context) (err error) {
	f.stopped = ctx.Err
	f.postponed = ""
	if err := f.claim(); err != nil {
		return err
	}
	var stored offset
	if _, err := f.task.Offset(ctx, f.partition, &stored); err != nil {
		return err
	}
	f.handle, err = connect.OpenFile(f.env.Host, filepath.Join(f.input, f.name), os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return errChanged
	} else if err != nil {
		return err
	}
	defer f.handle.Close()
	if f.info, err = f.handle.Stat(); err != nil {
		return err
	}
	if !f.info.Mode().IsRegular() || versionOf(f.info) != f.version {
		return errChanged
	}
	f.at = stored
	if stored.Done && f.version == (version{stored.Size, stored.Modified}) {
		return nil
	}
	if err := f.checkFinished(); err != nil {
		return err
	}
	if err := f.emitAll(ctx, stored); err != nil {
		return err
	}
	f.at.Done = true
	f.at.Size = f.size
	f.at.Modified = f.modified
	f.task.Advance(connect.Position{Partition: f.partition, Offset: f.at})
	f.env.Log.Info("file read", "file", f.name, "offset", f.at.Offset, "skipped", f.at.Skipped)
	return nil
}

// Read implements io.Reader. It reports the end only if the file is still the same, so that the
// half-written last line of a growing file is not taken for a whole one. It returns no bytes of a
// later version, so that no entry is a mixture of two.
func (f *file) Read(p []byte) (int, error) {
	if err := f.stopped(); err != nil {
		f.ioErr = err
		return 0, err
	}
	if f.position >= f.size {
		if f.ioErr = f.unchanged(); f.ioErr != nil {
			return 0, f.ioErr
		}
		return 0, io.EOF
	}
	n, err := f.handle.ReadAt(p[:min(int64(len(p)), f.size-f.position)], f.position)
	switch info, statErr := f.handle.Stat(); {
	case statErr != nil:
		n = 0
		err = statErr
	case errors.Is(err, io.EOF), versionOf(info) != f.version:
		n = 0
		err = errChanged
	}
	if f.position == 0 || f.position/progressBytes != (f.position+int64(n))/progressBytes {
		f.report(connect.Progress{Activity: "reading " + f.name, Done: f.position, Total: f.size, Unit: "bytes"})
	}
	f.position += int64(n)
	if err != nil {
		f.ioErr = err
	}
	return n, err
}

// unchanged returns errChanged unless the name still refers to the version that was opened.
func (f *file) unchanged() error {
	info, err := f.stat(f.name)
	if errors.Is(err, fs.ErrNotExist) || err == nil && (!os.SameFile(info, f.info) || versionOf(info) != f.version) {
		return errChanged
	}
	return err
}

// start returns a reader at the beginning of the file.
func (f *file) start() (fileformat.Reader, error) {
	f.position = 0
	f.at = offset{}
	in, err := fileformat.NewInput(f.name, f, f.text)
	if err != nil {
		return nil, err
	}
	in.Modified = f.modified
	in.Options.Warn = f.warnOnce
	return f.open(in)
}

func (f *file) warnOnce(err error) {
	if text := f.explain(err).Error(); !f.warned[text] && len(f.warned) < maxWarnings {
		if f.warned == nil {
			f.warned = map[string]bool{}
		}
		f.warned[text] = true
		f.warn(f.name + ": " + text)
	}
}

// explain adds the property that resolves a problem.
func (f *file) explain(err error) error {
	p, ok := errors.AsType[*textfile.Problem](err)
	switch {
	case ok && f.remedy[p.Remedy] != "":
		return fmt.Errorf("%w (see %s)", err, f.remedy[p.Remedy])
	case ok && p.TooLong:
		return fmt.Errorf("%w (see max.line.bytes)", err)
	case errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("the file is truncated: %w", err)
	}
	return err
}

// resume returns a reader after the stored offset if the file still has the entries up to it, and
// otherwise one at the beginning.
func (f *file) resume(ctx context.Context, stored offset) (fileformat.Reader, error) {
	r, err := f.start()
	if err != nil || stored.Offset == 0 || stored.Sum == 0 && (f.restarts || f.mayBeOfFinishedFile()) {
		return r, err
	}
	for err == nil && f.at.Offset < stored.Offset {
		var e fileformat.Entry
		if e, err = r.Next(); err == nil {
			f.at.add(e)
			err = ctx.Err()
		}
	}
	p, isProblem := errors.AsType[*textfile.Problem](err)
	switch {
	case isProblem && p.Remedy == textfile.SetEncoding:
		// The offset may belong to this file and to another charset. Reading from the start would replace it.
		return nil, err
	case err != nil && !errors.Is(err, io.EOF) && (f.at.Offset == 0 || f.ioErr != nil || ctx.Err() != nil):
		return nil, err
	case err == nil && stored.Sum == 0:
		f.warn(fmt.Sprintf("%s: continuing after offset %d, which has no checksum to show that it belongs to this file",
			f.name, stored.Offset))
		f.at.Doubtful = f.adopts
		return r, nil
	case f.at.Offset == stored.Offset && f.at.Sum == stored.Sum:
		f.at.Skipped = stored.Skipped
		f.at.Doubtful = stored.Doubtful
		return r, nil
	}
	f.env.Log.Info("the file differs from the one that its offset belongs to; reading it from the start",
		"file", f.name, "offset", stored.Offset)
	return f.start()
}

// mayBeOfFinishedFile reports whether an offset of Java's connector may belong to an earlier file with this name, as
// finished.path shows. Reading from the start then repeats entries at worst.
func (f *file) mayBeOfFinishedFile() bool {
	if !f.adopts || f.finished == "" {
		return false
	}
	path, err := f.env.Host.Path(filepath.Join(f.finished, f.name))
	if err == nil {
		_, err = os.Lstat(path)
	}
	return err == nil
}

func (f *file) emitAll(ctx context.Context, stored offset) error {
	r, err := f.resume(ctx, stored)
	if err != nil { // the stored offset stays valid for a repaired file
		f.at = offset{Offset: stored.Offset, Sum: stored.Sum, Skipped: stored.Skipped, Doubtful: stored.Doubtful}
	}
	for err == nil && ctx.Err() == nil {
		var e fileformat.Entry
		if e, err = r.Next(); err != nil {
			break
		}
		record := connect.SourceRecord{Record: connect.Record{Topic: f.topic}}
		if e.Bad == nil {
			e.Bad = r.Record(&record.Record)
		}
		if e.Bad != nil {
			if err := f.reject(e); err != nil || f.at.Failed {
				return err
			}
			continue
		}
		if err := f.emit(ctx, e, &record); err != nil {
			return err
		}
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case f.ioErr != nil:
		return f.ioErr
	case errors.Is(err, io.EOF):
		return nil
	}
	if err := f.unchanged(); err != nil { // a file that is being written is not bad
		return err
	}
	err = f.explain(err)
	if rejected := f.task.Reject(f.name, err); rejected != nil && f.halt {
		return rejected
	}
	f.abandon(err)
	return nil
}

// emit passes on the record of an entry. If a transform or a converter rejects it, the file has its only copy, so it
// counts as skipped like a malformed one.
func (f *file) emit(ctx context.Context, e fileformat.Entry, record *connect.SourceRecord) error {
	before := f.at
	f.at.add(e)
	record.Headers = append(f.headers(f, e), record.Headers...)
	record.Position = connect.Position{Partition: f.partition, Offset: f.at}
	var rejected error
	record.Rejected = func(err error) {
		rejected = err
		record.Position.Offset = before
	}
	if err := f.task.Emit(ctx, record); err != nil || rejected == nil {
		return err
	}
	// halt.on.error=false does not apply: a wrong transform would move all files to error.path.
	if err := f.task.Reject(f.where(e), rejected); err != nil {
		return err
	}
	f.countSkipped()
	return nil
}

func (f *file) where(e fileformat.Entry) string {
	if e.Line == 0 {
		return fmt.Sprintf("%s, value %d", f.name, e.Number)
	}
	return fmt.Sprintf("%s, line %d", f.name, e.Line)
}

// countSkipped stores that the entry at the offset has no record.
func (f *file) countSkipped() {
	f.at.Skipped++
	f.task.Advance(connect.Position{Partition: f.partition, Offset: f.at})
}

// reject skips a bad entry or the rest of the file, or returns the error that fails the task.
func (f *file) reject(e fileformat.Entry) error {
	if p, ok := errors.AsType[*textfile.Problem](e.Bad); ok && p.Line == e.Line { // it would repeat the line
		e.Bad = &textfile.Problem{Text: "the line " + p.Text, Remedy: p.Remedy, TooLong: p.TooLong}
	}
	err := f.task.Reject(f.where(e), f.explain(e.Bad))
	switch {
	case err == nil:
		f.at.add(e)
		f.countSkipped()
	case f.halt:
		return err
	default:
		f.abandon(err)
	}
	return nil
}

func (f *file) abandon(cause error) {
	f.at.Failed = true
	f.warn(fmt.Sprintf("%s: skipping the rest of the file after offset %d: %v", f.name, f.at.Offset, cause))
}
