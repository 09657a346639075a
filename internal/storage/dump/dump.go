package dump

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file is the entry point of `ottla dump`. It walks the given paths, and chooses a printer for each file by its
// name, because most of Kafka's file formats have no magic number. Operators use the dump on damaged disks, so a
// corrupt file is printed as far as possible and listed in the Result, and the dump goes on with the next file.

// Options selects what Files prints, and how.
type Options struct {
	Records  bool   // print the records of each batch
	Metadata bool   // decode records as metadata records, regardless of the file's location
	Verify   bool   // check indexes against their segments, and decode every batch
	JSON     bool   // print one JSON object per line instead of text
	Encoding string // encoding of keys and values: "text", "hex" or "json"
}

// Result summarizes a call of Files.
type Result struct {
	Files   int      // the number of files printed
	Skipped int      // the number of empty logs skipped
	Corrupt []string // the paths of the corrupt files
}

// Files prints the given files to w, and for a directory all known files below it. If there
// are several paths, empty logs are skipped unless opts.Verify is set. Corruption is printed
// and listed in the result. The error reports an I/O failure or an unsupported file name.
func Files(w io.Writer, paths []string, opts Options) (Result, error) {
	d := newDumper(vfs.OS(), w, opts)
	err := cmp.Or(d.all(paths), d.out.Flush())
	return Result{d.files, d.skipped, d.corruptFiles}, err
}

func newDumper(fsys vfs.FS, w io.Writer, opts Options) *dumper {
	return &dumper{opts: opts, fs: fsys, out: bufio.NewWriterSize(w, 64<<10), codecs: batch.NewCodecs()}
}

// dumper prints files one after another.
type dumper struct {
	opts   Options
	fs     vfs.FS
	out    *bufio.Writer
	codecs *batch.Codecs

	path         string // the file being printed
	previous     segmentEnd
	corrupt      bool     // the current file is corrupt
	files        int      // the number of files printed
	skipped      int      // the number of empty logs skipped
	corruptFiles []string // the paths of the corrupt files
}

func (d *dumper) all(paths []string) error {
	for _, path := range paths {
		info, err := d.fs.Stat(path)
		if err != nil {
			return err
		}
		if !info.IsDir() {
			if err := d.file(path, info.Size()); err != nil {
				return err
			}
			continue
		}
		// A pattern such as data/__consumer_offsets-* matches many empty logs, which would bury the others.
		if len(paths) > 1 && !d.opts.Verify && d.emptyLog(path) {
			d.skipped++
			continue
		}
		if err := d.directory(path); err != nil {
			return err
		}
	}
	return nil
}

// emptyLog reports whether dir is a partition directory whose segments are all empty.
func (d *dumper) emptyLog(dir string) bool {
	entries, err := d.fs.ReadDir(dir)
	segments := 0
	for _, e := range entries {
		info, ierr := e.Info()
		if ierr != nil || e.IsDir() {
			return false
		}
		switch format.KindOf(e.Name()) {
		case format.SegmentFile:
			segments++
			if info.Size() > 0 {
				return false
			}
		case format.SnapshotFile:
			return false
		}
	}
	return err == nil && segments > 0
}

// directory prints the known files in dir and below it. It skips files that a running node deletes in the meantime.
func (d *dumper) directory(dir string) error {
	entries, err := d.fs.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		var info fs.FileInfo
		switch path := filepath.Join(dir, e.Name()); {
		case e.IsDir():
			err = d.directory(path)
		case e.Type().IsRegular() && known(path):
			if info, err = e.Info(); err == nil {
				err = d.file(path, info.Size())
			}
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// known reports whether the dump supports a file, judging by its name.
func known(path string) bool {
	name := filepath.Base(path)
	return format.KindOf(path) != format.OtherFile || name == quorumFile || name == raftStateFile
}

// file prints one file. Corruption is printed and recorded in corruptFiles; the returned error is
// an I/O failure or an unsupported file name.
func (d *dumper) file(path string, size int64) error {
	if !known(path) {
		return fmt.Errorf(
			"%s: unsupported file name; expected a file from a log directory: NNN.log, .index, .timeindex, "+
				".txnindex or .snapshot, NNN-NNN.checkpoint, "+
				"a *-checkpoint file, partition.metadata, meta.properties, .kafka_cleanshutdown, .ottla_journal_N or quorum-state",
			path)
	}
	d.path = path
	d.corrupt = false
	d.files++
	err := d.content(path, size)
	if d.corrupt {
		d.corruptFiles = append(d.corruptFiles, path)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// content prints a file with the printer for its type.
func (d *dumper) content(path string, size int64) error {
	base, hasBase := format.BaseOf(path)
	switch kind := format.KindOf(path); kind {
	case format.SegmentFile, format.SnapshotFile:
		return d.segment(path, size, kind == format.SnapshotFile)
	case format.IndexFile, format.TimeIndexFile, format.TxnIndexFile:
		if !hasBase {
			return errors.New(
				"invalid index file name: it must be the segment's base offset in 20 digits, which is needed to decode the entries")
		}
		return d.index(path, size, kind, base)
	case format.ProducerFile:
		return d.producers(path, size)
	case format.EpochFile:
		return d.epochs(path, size)
	case format.OffsetFile:
		return d.offsets(path, size)
	case format.TopicIDFile:
		return d.topicID(path, size)
	case format.MetaFile:
		return d.meta(path, size)
	case format.CleanFile:
		return d.clean(path, size)
	case format.JournalFile:
		return d.journal(path, size)
	}
	if filepath.Base(path) == quorumFile {
		return d.quorumState(path, size)
	}
	return d.raftState(path, size)
}
