package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file drives `ottla log check`: New locks the log directory of a stopped node, Run checks it without changing its
// data, and Repair applies the plans that Run has made.
//
// A list of faults alone would not tell an operator whether to act. Half a batch at the end of a log is normal after a
// crash, and the next start removes it. A wrong index entry in an old segment is still there after a start. So checkLog
// scans a log's files, runs the real recovery on an in-memory overlay of them, and scans again. A finding that has
// disappeared is Recoverable, and a finding that remains is Corrupt.

// Severity classifies a finding or a change.
type Severity int8

// The severities, in ascending order.
const (
	Note        Severity = iota // informational; nothing is wrong
	Recoverable                 // the next startup fixes the problem
	Corrupt                     // startup does not fix the problem
)

// String returns the name that `ottla log check` prints for the severity.
func (g Severity) String() string { return [...]string{"note", "recoverable", "damaged"}[g] }

// Finding is a problem or note that a check reports.
type Finding struct {
	Severity Severity
	File     string // path of the affected file
	format.CorruptionError
	Repair string // description of the fix, if there is one
}

// Change is a modification that startup or a repair makes to a log's files.
type Change struct {
	Severity Severity // Note for routine changes, Recoverable for recovery
	File     string
	What     string

	// For a truncated or removed segment: the position and number of the removed bytes, and the
	// number of intact batches and records in them.
	Pos, Bytes, Batches, Records int64
}

// Log is the result of checking one log.
type Log struct {
	model.TopicPartition // set if the log belongs to a partition
	Dir                  string

	Segments         int
	Bytes            int64
	Batches, Records int64

	// Start and End are the log start and end offsets after the next startup. Found is the offset
	// after the last batch that is on disk now.
	Start, End, Found model.Offset

	Findings []Finding
	More     int           // number of findings omitted after the first maxFindings
	Changes  []Change      // changes that the next startup will make
	Loss     *storage.Loss // offsets that are lost after the next startup; nil if none
	Fails    error         // the error with which the next startup fails to open the log, or nil

	// Repair is the plan that Checker.Repair runs when truncation is not allowed, and Cut is the
	// plan that runs when truncation is allowed. Each is nil if there is nothing to do.
	Repair, Cut *Repair

	task checkTask
}

// Severity returns the highest severity of the log's findings and changes, or Corrupt if the log
// cannot be opened.
func (c *Log) Severity() Severity {
	worst := Note
	for _, f := range c.Findings {
		worst = max(worst, f.Severity)
	}
	for _, x := range c.Changes {
		worst = max(worst, x.Severity)
	}
	if c.Fails != nil {
		worst = Corrupt
	}
	return worst
}

// maxFindings limits the findings reported for one log, since every byte could be corrupt.
const maxFindings = 1000

// LogDir is the result of checking a log directory.
type LogDir struct {
	Path     string
	Meta     format.Meta // zero if meta.properties cannot be read
	Clean    bool        // the shutdown was clean, so the next startup skips recovery
	Journal  bool        // there is a journal, which Repair replays and removes even if nothing was found
	Findings []Finding
	Changes  []Change
	Logs     []*Log // ordered by path
}

// Severity returns the highest severity found in the log directory and its logs.
func (c *LogDir) Severity() Severity {
	worst := Note
	for _, f := range c.Findings {
		worst = max(worst, f.Severity)
	}
	for _, l := range c.Logs {
		worst = max(worst, l.Severity())
	}
	return worst
}

// Options configures a Checker. FS and Path are required.
type Options struct {
	FS   vfs.FS
	Path string // a log directory, or one partition directory in any location

	// Config returns the configuration with which the next startup will open a log. Only Compact
	// and FlushMessages are used. If Config is nil, Ottla's defaults apply.
	Config func(model.TopicPartition) storage.LogConfig

	Codecs   *batch.Codecs // nil = create new codecs
	Workers  int           // number of logs checked concurrently; 0 = 2
	Progress func(done, total int64)
}

// Checker checks one log directory and keeps it locked until Close.
type Checker struct {
	Options
	disk    vfs.FS // the real file system; during and after Run, FS may be an overlay with the journal replayed
	lock    io.Closer
	ownLock bool   // the Checker created the lock file
	only    string // if not empty, the only partition directory to check
	alone   bool   // the partition directory is not inside a log directory

	points struct {
		recovery, start, cleaned map[model.TopicPartition]model.Offset
	}
	highs       map[model.TopicPartition]model.Offset
	extents     storage.Extents
	done, total atomic.Int64
}

// New locks a log directory and returns a Checker for it. The error is storage.ErrLocked if a node
// is using the directory, and fs.ErrNotExist if it does not exist.
func New(c Options) (*Checker, error) {
	k := &Checker{Options: c, disk: c.FS}
	k.Path = filepath.Clean(k.Path)
	info, err := c.FS.Stat(k.Path)
	if err == nil && !info.IsDir() {
		err = fmt.Errorf("%s is not a directory", k.Path)
	}
	if err != nil {
		return nil, err
	}
	if k.Codecs == nil {
		k.Codecs = batch.NewCodecs()
	}
	if k.Workers <= 0 {
		k.Workers = 2
	}
	// A single log still needs the lock and the checkpoints of its log directory, unless it was copied elsewhere.
	if k.isLog() {
		k.only = k.Path
		k.Path = filepath.Dir(k.Path)
		k.alone = !k.isLogDir()
	} else if !k.isLogDir() { // otherwise a repair would turn any directory named like a partition into a log
		return nil, fmt.Errorf("%s is not a log directory: it has no %s, lock file or offset checkpoint",
			k.Path, format.MetaName)
	}
	if k.alone {
		return k, nil
	}
	name := filepath.Join(k.Path, format.LockName)
	_, err = c.FS.Stat(name)
	k.ownLock = errors.Is(err, fs.ErrNotExist)
	k.lock, err = c.FS.Lock(name)
	switch {
	case errors.Is(err, vfs.ErrLocked):
		return nil, fmt.Errorf("log directory %s: %w", k.Path, storage.ErrLocked)
	case errors.Is(err, syscall.EROFS): // a read-only file system needs no lock
		k.lock = nil
		k.ownLock = false
	case err != nil:
		return nil, fmt.Errorf("log directory %s: %w", k.Path, err)
	}
	return k, nil
}

// Close unlocks the log directory.
func (k *Checker) Close() error {
	if k.lock == nil {
		return nil
	}
	var err error
	if k.ownLock {
		err = vfs.RemoveIfExists(k.disk, filepath.Join(k.Path, format.LockName))
	}
	return errors.Join(err, k.lock.Close())
}

// isLog reports whether Path is the directory of a single log.
func (k *Checker) isLog() bool {
	list, err := k.FS.ReadDir(k.Path)
	if err != nil {
		return false
	}
	has := func(f func(name string) bool) bool {
		return slices.ContainsFunc(list, func(e fs.DirEntry) bool { return f(e.Name()) })
	}
	if has(func(name string) bool { return name == format.MetaName || format.KindOf(name) == format.OffsetFile }) {
		return false
	}
	_, named := format.ParsePartition(filepath.Base(k.Path))
	return named || has(func(name string) bool {
		_, _, ok := format.ParseName(name)
		return ok
	})
}

// isLogDir reports whether Path is a log directory.
func (k *Checker) isLogDir() bool {
	list, err := k.FS.ReadDir(k.Path)
	return err == nil && slices.ContainsFunc(list, func(e fs.DirEntry) bool {
		return e.Name() == format.MetaName || e.Name() == format.LockName ||
			format.KindOf(e.Name()) == format.OffsetFile
	})
}

// checkTask is a log to be checked.
type checkTask struct {
	dir     string
	tp      model.TopicPartition
	options storage.LogOptions // the options that the next startup will use
}

// Run checks the log directory. It returns an error only for I/O failures and context cancellation.
// Corruption is reported in the result.
func (k *Checker) Run(ctx context.Context) (*LogDir, error) {
	r := &LogDir{Path: k.Path}
	if err := k.previewJournal(r); err != nil {
		return nil, err
	}
	tasks, err := k.listLogs(r)
	if err != nil {
		return nil, err
	}
	k.done.Store(0)
	k.total.Store(0)
	for _, t := range tasks {
		k.total.Add(k.sizeOf(t.dir))
	}
	r.Logs = make([]*Log, len(tasks))
	errs := make([]error, len(tasks))
	each(k.Workers, len(tasks), func(i int) {
		if errs[i] = ctx.Err(); errs[i] == nil {
			r.Logs[i], errs[i] = k.checkLog(ctx, tasks[i])
		}
	})
	if err := errors.Join(errs...); err != nil {
		return nil, cmp.Or(ctx.Err(), err)
	}
	k.checkPoints(r)
	return r, nil
}

// progress adds n to the bytes read and calls the Progress callback.
func (k *Checker) progress(n int64) {
	done := k.done.Add(n)
	if k.Progress != nil {
		k.Progress(min(done, k.total.Load()), k.total.Load())
	}
}

// sizeOf returns the total size of a log's segments.
func (k *Checker) sizeOf(dir string) (n int64) {
	list, err := k.FS.ReadDir(dir)
	if err != nil {
		return 0
	}
	for _, e := range list {
		if info, err := e.Info(); err == nil && filepath.Ext(e.Name()) == format.LogSuffix {
			n += info.Size()
		}
	}
	return n
}

// checkLog checks one log and simulates its next startup.
func (k *Checker) checkLog(ctx context.Context, t checkTask) (*Log, error) {
	c := &Log{TopicPartition: t.tp, Dir: t.dir, task: t}
	now := k.scanLog(ctx, k.FS, t, true)
	if now.err != nil {
		return nil, now.err
	}
	c.Segments = now.segments
	c.Bytes = now.bytes
	c.Batches = now.batches
	c.Records = now.records
	c.Found = now.next
	c.Findings = now.findings
	c.More = now.more

	// Run the next start's recovery. Its writes go to memory, and its failure is a result, not an error of the check.
	over := vfs.NewOverlay(k.FS)
	s, err := k.start(ctx, over, t.dir, t.options)
	if err != nil {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		c.Fails = err
	} else {
		c.Start = s.Start
		c.End = s.End
		if c.Changes, err = k.changes(over, t, s, &Repair{}); err != nil {
			return nil, err
		}
	}
	// Scan the recovered files to see which findings remain.
	left := now
	if len(c.Changes) > 0 && len(c.Findings) > 0 {
		left = k.scanLog(ctx, over, t, false)
		if left.err != nil {
			return nil, left.err
		}
		left.mark(c.Findings)
	}
	c.noteLoss(s.Loss)
	return c, k.plan(ctx, c, left, s)
}

// noteLoss adds a finding for each range of lost offsets.
func (c *Log) noteLoss(x *storage.Loss) {
	c.Loss = x
	if x == nil {
		return
	}
	for _, h := range x.Holes[:min(len(x.Holes), maxFindings)] {
		d := format.Corruptf(-1, h.From,
			"this replica cannot serve them, and does not become leader unless it is the only replica",
			"offsets %d to %d are lost", h.From, h.To-1)
		c.Findings = append(c.Findings, Finding{
			Severity:        Corrupt,
			File:            c.Dir,
			CorruptionError: *d,
			Repair:          "start the node to restore them from another replica; if there is none, run `ottla topic accept-loss`",
		})
	}
}

// mark lowers the severity of a finding to Recoverable if the simulated startup fixed it. before
// holds the findings from before that startup, and w is the scan after it.
func (w *logWalk) mark(before []Finding) {
	type key struct {
		file string
		format.CorruptionError
	}
	left := make(map[key]bool, len(w.findings))
	for _, f := range w.findings {
		left[key{f.File, f.CorruptionError}] = true
	}
	for i := range before {
		f := &before[i]
		if f.Severity == Corrupt && !left[key{f.File, f.CorruptionError}] {
			f.Severity = Recoverable
			f.Repair = "the next startup or a repair fixes it"
		}
	}
}

// Repair replays the journal, and runs startup recovery and the Log.Repair plan on each log of the
// directory. If cut is set, it runs the Log.Cut plan where there is one. r must be the result of the
// immediately preceding Run.
func (k *Checker) Repair(ctx context.Context, r *LogDir, cut bool) error {
	k.FS = k.disk
	if !k.alone { // recovery revokes a log's journal entries, so replay them first
		if _, err := storage.ReplayJournal(k.disk, k.Path, false); err != nil {
			return err
		}
	}
	errs := make([]error, len(r.Logs))
	events := make([][]destructive.Event, len(r.Logs))
	each(k.Workers, len(r.Logs), func(i int) {
		c := r.Logs[i]
		plan := c.Repair
		if cut && c.Cut != nil {
			plan = c.Cut
		}
		if plan == nil {
			return
		}
		if errs[i] = ctx.Err(); errs[i] == nil {
			errs[i] = k.repair(ctx, c, plan)
			events[i] = eventsOf(c, plan)
		}
	})
	err := errors.Join(errs...)
	if err == nil {
		err = k.lowerPoints(r)
	}
	if k.alone { // the path is a single log, which may be a copy outside any node
		return err
	}
	history := destructive.File{FS: k.disk, Dir: k.Path, Cluster: r.Meta.ClusterID.String()}
	return errors.Join(err, history.Append(time.Now(), slices.Concat(events...)...))
}

// eventsOf returns the event for the node's history, if a repair discards any bytes of a log.
func eventsOf(c *Log, plan *Repair) []destructive.Event {
	var bytes int64
	for _, x := range plan.Changes {
		bytes += x.Bytes
	}
	switch {
	case plan == c.Cut:
		cause := destructive.LossAccepted.Because("`ottla log check --repair --cut` truncated the log")
		return []destructive.Event{cause.In(c.TopicPartition, plan.End, max(plan.End, c.Found), bytes)}
	case bytes > 0 && c.Loss != nil:
		cause := destructive.Corruption.Because("`ottla log check --repair` quarantined the invalid bytes")
		return []destructive.Event{cause.In(c.TopicPartition, 0, 0, bytes)}
	case bytes > 0:
		cause := destructive.TornTail.Because("`ottla log check --repair`")
		return []destructive.Event{cause.In(c.TopicPartition, plan.End, plan.End, bytes)}
	}
	return nil
}

// repair applies a repair plan to one log on disk.
func (k *Checker) repair(ctx context.Context, c *Log, plan *Repair) error {
	if err := plan.prepare(k.FS); err != nil {
		return err
	}
	s, err := k.start(ctx, k.FS, c.Dir, plan.options)
	if err != nil {
		return err
	}
	c.Start = s.Start
	c.End = s.End
	return nil
}

// leftover reports whether a file name has the suffix of a temporary or deleted file, and returns
// that suffix.
func leftover(name string) (suffix string, ok bool) {
	for _, s := range []string{format.DeletedSuffix, format.CleanedSuffix, format.SwapSuffix, format.TmpSuffix} {
		if strings.HasSuffix(name, s) {
			return s, true
		}
	}
	return "", false
}

// each calls f for 0 to n-1, at most workers at a time, and waits for all calls.
func each(workers, n int, f func(i int)) {
	var wg sync.WaitGroup
	slots := make(chan struct{}, workers)
	for i := range n {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			f(i)
		})
	}
	wg.Wait()
}
