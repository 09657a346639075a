package quorum

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A repair of corrupt metadata (repair.go) truncates logs and replaces files. If one byte in the middle of a log is
// wrong, the truncation also drops every intact batch after it, and these batches may turn out to be the cluster's last
// copy. A repair therefore first copies or moves the affected data to a directory such as
// __cluster_metadata-0/quarantine/20260102T150405Z. An operator can examine it there, and Recover reads the moved logs
// if no other controller can supply their entries.

// quarantineDirName is the directory in __cluster_metadata-0 that keeps corrupt files, in one
// subdirectory per repair. Ottla never deletes these subdirectories.
const quarantineDirName = "quarantine"

// Quarantined returns the directory with the corrupt metadata files of a log directory, or "" if it has none.
func Quarantined(fsys vfs.FS, logDir string) string {
	dir := filepath.Join(logDir, model.MetadataTopic+"-0", quarantineDirName)
	list, _ := fsys.ReadDir(dir)
	isRepair := func(e fs.DirEntry) bool {
		return !strings.HasPrefix(e.Name(), tailPrefix) && !strings.HasPrefix(e.Name(), rejoinPrefix)
	}
	if !slices.ContainsFunc(list, isRepair) {
		return ""
	}
	return dir
}

// A quarantine is the directory that preserves the data of a single repair. It is created on first use.
type quarantine struct {
	fs      vfs.FS
	from    string // path of __cluster_metadata-0
	name    string // name of this repair's subdirectory
	log     *slog.Logger
	metrics *metric.Registry
}

func newQuarantine(fsys vfs.FS, from string, now time.Time, log *slog.Logger, metrics *metric.Registry) *quarantine {
	q := &quarantine{fs: fsys, from: from, log: log, metrics: metrics}
	return q.named(now.UTC().Format("20060102T150405Z"))
}

// named gives the quarantine an unused name that starts with stem.
func (q *quarantine) named(stem string) *quarantine {
	q.name = stem
	// Two repairs within one second must not overwrite each other's files.
	for i := 2; ; i++ {
		if _, err := q.fs.Stat(q.dir()); err != nil {
			return q
		}
		q.name = fmt.Sprint(stem, "-", i)
	}
}

func (q *quarantine) dir() string { return filepath.Join(q.from, quarantineDirName, q.name) }

// corruptions registers the counter of corrupt metadata files, with a zero series for each kind of
// file.
func corruptions(m *metric.Registry) *prometheus.CounterVec {
	c := m.Counter("ottla_metadata_corruptions_total",
		"Number of corrupt or missing metadata files found since startup.", "file")
	for _, kind := range []string{stateKind, raftKind, metadataKind, snapshotKind} {
		c.WithLabelValues(kind)
	}
	return c
}

// announce logs a corrupt file and counts it in the corruption metric.
func (q *quarantine) announce(f corruptFile, action string) {
	corruptions(q.metrics).WithLabelValues(f.kind).Inc()
	q.log.Error("corrupt metadata file; "+action, "file", f.kind, "error", f.String(), "quarantine", q.dir())
}

// report logs and counts a corrupt file, and copies the affected bytes to the quarantine directory:
// the whole file or, for a log, everything from the first corrupt position on.
func (q *quarantine) report(f corruptFile, action string) error {
	q.announce(f, action)
	// The finding names no file, for example because the file is missing, so there is nothing to copy.
	if f.file == "" {
		return nil
	}
	if f.kind == stateKind || f.kind == snapshotKind {
		return q.copy(f.kind, f.file, 0)
	}
	names, _, err := segments(q.fs, filepath.Dir(f.file))
	for _, name := range names {
		if name == f.file {
			err = errors.Join(err, q.copy(f.kind, name, f.pos))
		} else if name > f.file {
			err = errors.Join(err, q.copy(f.kind, name, 0))
		}
	}
	return err
}

// copy copies a file into the quarantine, from byte pos to its end.
func (q *quarantine) copy(kind, name string, pos int64) error {
	in, err := q.fs.Open(name)
	if err != nil {
		return err
	}
	defer in.Close()
	size, err := in.Size()
	if err != nil {
		return err
	}
	return q.keep(fmt.Sprintf("%s-%s.from-%d", kind, filepath.Base(name), pos), io.NewSectionReader(in, pos, size-pos))
}

// keep durably writes a file into the quarantine.
func (q *quarantine) keep(name string, from io.Reader) error {
	if err := q.mkdir(""); err != nil {
		return err
	}
	out, err := q.fs.OpenFile(join(q.dir(), name), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.NewOffsetWriter(out, 0), from)
	if err := endPart(out, err); err != nil {
		return fmt.Errorf("copying corrupt data into %s: %w", q.dir(), err)
	}
	return q.fs.SyncDir(q.dir())
}

// mkdir creates a subdirectory of the quarantine, and syncs each parent so that the path survives a crash.
func (q *quarantine) mkdir(sub string) error {
	err := q.fs.MkdirAll(join(q.dir(), sub), 0o755)
	for _, parent := range []string{q.dir(), filepath.Dir(q.dir()), q.from} {
		if err == nil {
			err = q.fs.SyncDir(parent)
		}
	}
	return err
}

// restartRaft writes a state that describes an empty Raft log, and then moves the Raft log into the quarantine.
func (q *quarantine) restartRaft(st *state) error {
	if err := replaceState(q.fs, q.from, st); err != nil {
		return err
	}
	return q.take(raftDirName, func(string) bool { return true })
}

// takeLogs moves the metadata log and all snapshots except keep into the quarantine.
func (q *quarantine) takeLogs(keep SnapshotID) error {
	return q.take("", func(name string) bool {
		id, snapshot := parseSnapshotName(name)
		return snapshot && id != keep || isSegmentFile(name) || name == "leader-epoch-checkpoint"
	})
}

// take moves the files that want selects from a subdirectory of __cluster_metadata-0 into the quarantine.
func (q *quarantine) take(sub string, want func(name string) bool) error {
	from := join(q.from, sub)
	to := join(q.dir(), sub)
	list, err := q.fs.ReadDir(from)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = q.mkdir(sub)
	}
	for _, e := range slices.Backward(list) { // newest first, so that a crash leaves a prefix of the log
		if err == nil && !e.IsDir() && want(e.Name()) {
			err = q.fs.Rename(join(from, e.Name()), join(to, e.Name()))
		}
	}
	if err != nil {
		return err
	}
	return errors.Join(q.fs.SyncDir(to), q.fs.SyncDir(from))
}

// isSegmentFile reports whether name is a segment or one of its indexes.
func isSegmentFile(name string) bool {
	_, ok := format.BaseOf(name)
	return ok && (strings.HasSuffix(name, ".log") || strings.HasSuffix(name, "index"))
}

func truncateFile(fsys vfs.FS, name string, size int64) error {
	f, err := fsys.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return endPart(f, f.Truncate(size))
}
