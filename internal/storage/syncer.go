package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/storage/tail"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/sys/wakeup"
)

// This file holds the state that all logs on one disk share.
//
// If one goroutine synced 1,000 logs in turn, the last producer would wait for 999 other syncs. A goroutine for each
// log would block 1,000 threads. Logs that need a sync therefore join a queue, which up to 32 workers serve by default.
// The workers exist only while there is work. sync.go has the job that they run.
//
// The Syncer also classifies I/O errors. A full disk is temporary. A failed sync is permanent and stops all logs,
// because the kernel may have dropped the data and a retry could succeed without writing it (invariant D4 in doc.go).

const (
	defaultSyncs = 32   // concurrent fdatasync calls, which the file system journal merges
	defaultOpen  = 4096 // open files

	// sweepEvery is the interval at which idle files are closed and idle write buffers are freed.
	sweepEvery = 30 * time.Second

	// spaceStep is the most bytes that may be written between checks of the free disk space.
	spaceStep = 64 << 20

	// maxReserved limits the total bytes preallocated ahead of all writers.
	maxReserved = 256 << 20
)

// SyncerConfig configures a Syncer. FS and Path are required.
type SyncerConfig struct {
	FS      vfs.FS
	Path    string           // a directory on the logs' file system, used to check free space
	Syncs   int              // maximum concurrent fdatasync calls; 0 = 32
	Open    int              // size of the open file cache; 0 = 4096
	Files   int              // hard limit on open files; 0 = unlimited
	Reserve int64            // bytes of free space that appends may not use
	Scans   int              // maximum logs that recovery scans concurrently; 0 = unlimited
	Codecs  *batch.Codecs    // decompresses batches; nil = create new codecs
	Metrics *metric.Registry // may be nil
	Log     *slog.Logger     // nil = discard
	Now     func() time.Time // nil = time.Now

	// Events records the removal of records. It may be nil.
	Events *destructive.Recorder

	// Failed, if not nil, is called once when the disk has failed permanently, after the logs have
	// been notified. It must not block.
	Failed func(error)

	// Mark is the name of a marker file in Path that records a disk failure until ClearFailure is
	// called (failure_marker.go). If it is empty, failures are not recorded.
	Mark string
}

// Syncer manages the disk that a set of logs shares: the pool of sync workers, the open file cache, free space
// accounting and the disk's failure state. Each LogDir owns a Syncer. A log outside a LogDir gets its Syncer from the
// caller of OpenLog.
type Syncer struct {
	fs        vfs.FS
	path      string
	codecs    *batch.Codecs
	log       *slog.Logger
	events    *destructive.Recorder
	now       func() time.Time
	files     files
	scheduler scheduler
	bufs      sync.Pool // *[]byte of scanBuffer bytes, for reading batch headers

	// failure is set at most once (invariant D4), and failed is then called with it.
	failure atomic.Pointer[error]
	failed  func(error)

	mark    string // path of the failure marker file; empty if failures are not recorded
	suspect bool   // the failure marker existed at startup; immutable

	changed    atomic.Bool // a log's offsets or size may have changed since .ottla_durable was written
	readChecks sync.Pool   // *readCheck

	toScan atomic.Int64  // number of segments that recovery has yet to scan
	scans  chan struct{} // semaphore that limits concurrent recovery scans; nil = unlimited

	journal *journal // nil if it is disabled, or if the Syncer does not belong to a LogDir
	meter   *meter   // nil without a journal

	tails     tail.Timer
	writeback writeback

	rounds   rounds
	lastSync atomic.Int64 // when a segment or the journal was last synced, in Unix nanoseconds
	horizon  atomic.Int64 // see advanceHorizon

	pool
	members
	diskSpace
	removed
	incarnationState

	syncSeconds prometheus.Observer
	bytesOut    prometheus.Counter

	corruptions, scrubbed prometheus.Counter
}

// pool holds the sync workers and the queue of logs waiting for one.
type pool struct {
	work  func()    // Syncer.run, bound once: a method value allocates
	syncs int       // maximum number of workers
	spare sync.Pool // *syncJob

	// mu guards the queue of logs to sync. A log is in the queue at most once, linked by
	// Log.syncNext. mu is taken once per sync, not per append.
	mu         sync.Mutex
	head, tail *Log
	running    int // number of workers that are not in runBlocking
	workers    sync.WaitGroup
}

// members holds the set of open logs that use a Syncer.
type members struct {
	logsMu   sync.Mutex
	logs     map[*Log]struct{}
	active   map[*Log]bool // logs that have a writer allocated, each with the result of hasProducers
	sweeping bool          // a sweep is scheduled

	// producing is set while an active log has producers, and until the sweep that finds none. It changes under logsMu.
	producing atomic.Bool

	// configs interns configurations, so that logs with equal settings share one copy.
	configs map[LogConfig]*LogConfig
}

// maxConfigs limits the number of interned log configurations.
const maxConfigs = 256

// shared applies the defaults to c and returns the interned copy of the result.
func (s *Syncer) shared(c LogConfig) *LogConfig {
	c = c.withDefaults()
	s.logsMu.Lock()
	defer s.logsMu.Unlock()
	p := s.configs[c]
	if p == nil {
		if len(s.configs) >= maxConfigs { // most are probably no longer in use
			clear(s.configs)
		}
		p = &c
		s.configs[c] = p
	}
	return p
}

// NewSyncer returns a new Syncer. Call Close after closing its logs.
func NewSyncer(c SyncerConfig) *Syncer {
	s := &Syncer{
		fs: c.FS, path: c.Path, codecs: c.Codecs, log: c.Log, now: c.Now, failed: c.Failed, events: c.Events,
		files: files{fs: c.FS, max: c.Open, limit: c.Files, left: wakeup.New()},
		pool:  pool{syncs: c.Syncs},
	}
	s.scheduler.unlinking = make(chan struct{}, unlinksAtOnce)
	s.scheduler.stopping = make(chan struct{})
	s.reserve = c.Reserve
	s.account.disk = s
	if c.Mark != "" {
		s.mark = filepath.Join(c.Path, c.Mark)
		_, err := c.FS.Stat(s.mark)
		s.suspect = err == nil
	}
	if c.Scans > 0 {
		s.scans = make(chan struct{}, c.Scans)
	}
	s.logs = make(map[*Log]struct{})
	s.active = make(map[*Log]bool)
	s.configs = make(map[LogConfig]*LogConfig)
	if s.codecs == nil {
		s.codecs = batch.NewCodecs()
	}
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	if s.now == nil {
		s.now = time.Now
	}
	if s.syncs <= 0 {
		s.syncs = defaultSyncs
	}
	if s.files.max <= 0 {
		s.files.max = defaultOpen
	}
	if c.Files > 0 {
		s.files.max = min(s.files.max, c.Files/2) // leave half of the limit for files being written
	}
	s.bufs.New = func() any {
		b := make([]byte, scanBuffer)
		return &b
	}
	s.spare.New = func() any { return &syncJob{} }
	s.work = s.run
	s.files.opened = s.sweepLater
	s.syncSeconds = c.Metrics.Histogram("ottla_log_sync_seconds",
		"Duration of a sync of a log's unsynced data, in seconds.", syncBuckets(), "log_dir").WithLabelValues(c.Path)
	s.bytesOut = c.Metrics.Counter("ottla_log_written_bytes_total",
		"Bytes of record batches written to logs.", "log_dir").WithLabelValues(c.Path)
	s.corruptions = c.Metrics.Counter("ottla_log_corruptions_total",
		"Number of corrupt or missing ranges and checkpoints found in logs.", "log_dir").WithLabelValues(c.Path)
	s.scrubbed = c.Metrics.Counter("ottla_log_scrubbed_bytes_total",
		"Bytes of segments that the scrub has verified.", "log_dir").WithLabelValues(c.Path)
	s.removed = newRemoved(c.Metrics, c.Path)
	return s
}

func syncBuckets() []float64 {
	return []float64{.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 5}
}

// Failed returns nil while the disk is healthy, and otherwise an error that wraps ErrFailed and the
// cause. A failure is permanent (invariant D4).
func (s *Syncer) Failed() error {
	if p := s.failure.Load(); p != nil {
		return *p
	}
	return nil
}

// fail marks the disk as permanently failed and notifies the owner of every log.
func (s *Syncer) fail(cause error) error {
	err := fmt.Errorf("%w: %w", ErrFailed, cause)
	if !s.failure.CompareAndSwap(nil, &err) {
		return s.Failed()
	}
	s.log.Error("log directory failed; taking its partitions offline", "log_dir", s.path, "error", cause)
	// Copy the list, so that the callbacks run without the lock.
	s.logsMu.Lock()
	logs := make([]*Log, 0, len(s.logs))
	for l := range s.logs {
		logs = append(logs, l)
	}
	s.logsMu.Unlock()
	for _, l := range logs {
		l.wakeWaiters()
		if l.notify != nil && l.next.Load() == nil {
			l.notify.Failed(l, err)
		}
	}
	if s.failed != nil {
		s.failed(err)
	}
	s.writeFailureMarker()
	return err
}

// readError returns err, and fails the disk if err is an I/O error (EIO).
func (s *Syncer) readError(err error) error {
	if errors.Is(err, syscall.EIO) {
		return s.fail(err)
	}
	return err
}

// Close stops background tasks and waits for running syncs. Files still waiting for deletion are
// removed the next time their directory is opened.
func (s *Syncer) Close() {
	s.scheduler.stop()
	s.workers.Wait()
}

// enqueue adds a log to the sync queue. The log must not already be queued.
func (s *Syncer) enqueue(l *Log) {
	s.mu.Lock()
	l.syncNext = nil
	if s.tail == nil {
		s.head = l
	} else {
		s.tail.syncNext = l
	}
	s.tail = l
	start := s.growLocked()
	s.mu.Unlock()
	if start {
		go s.work()
	}
}

// growLocked reserves a worker slot and reports whether one was free. If so, the caller must start
// the worker.
func (s *Syncer) growLocked() bool {
	if s.running >= s.syncs {
		return false
	}
	s.running++
	s.workers.Add(1)
	return true
}

// run is the loop of a sync worker. It exits when the queue is empty.
func (s *Syncer) run() {
	defer s.workers.Done()
	for {
		s.mu.Lock()
		l := s.head
		if l == nil || s.running > s.syncs { // no work is left, or a replacement was started during runBlocking
			s.running--
			s.mu.Unlock()
			return
		}
		if s.head = l.syncNext; s.head == nil {
			s.tail = nil
		}
		l.syncNext = nil
		s.mu.Unlock()
		l.runSync()
	}
}

// runBlocking calls do without counting the current worker against the pool's limit, so that
// another worker can replace it. This prevents a deadlock: a Flushed callback may append to a log
// that itself waits for a sync (roll), or for files that a sync releases (await).
func (s *Syncer) runBlocking(do func()) {
	s.mu.Lock()
	s.running--
	start := s.head != nil && s.growLocked()
	s.mu.Unlock()
	if start {
		go s.work()
	}
	do()
	s.mu.Lock()
	s.running++
	s.mu.Unlock()
}

// writeError classifies a failed write. A lack of space, file descriptors or memory is returned to
// the caller as ErrFull. Any other error fails the log directory.
func (s *Syncer) writeError(err error) error {
	if isNoSpace(err) {
		s.markFull(0)
		return fmt.Errorf("%w: %w", ErrFull, err)
	}
	if vfs.Shortage(err) {
		return shortageError{err}
	}
	return s.fail(err)
}

// shortageError is a lack of file descriptors or memory. It matches ErrFull, so that callers
// retry it in the same way.
type shortageError struct{ error }

func (e shortageError) Unwrap() []error { return []error{ErrFull, e.error} }

// isDeviceError reports whether err indicates a fault of the storage device rather than of one
// file.
func isDeviceError(err error) bool {
	for _, no := range []syscall.Errno{syscall.EIO, syscall.EROFS, syscall.ENXIO, syscall.ENODEV} {
		if errors.Is(err, no) {
			return true
		}
	}
	return false
}

// isDirUnusable reports whether err means that a log directory cannot accept new logs because it is
// missing or not writable. Another log directory may still accept them.
func isDirUnusable(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

func isNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// register adds an open log to the Syncer.
func (s *Syncer) register(l *Log) {
	s.logsMu.Lock()
	s.logs[l] = struct{}{}
	s.logsMu.Unlock()
}

func (s *Syncer) unregister(l *Log) {
	s.logsMu.Lock()
	delete(s.logs, l)
	delete(s.active, l)
	s.logsMu.Unlock()
}

// activate records that a log has a writer, so that sweep checks it for idleness.
func (s *Syncer) activate(l *Log, hasProducers bool) {
	s.advanceHorizon()
	s.logsMu.Lock()
	s.active[l] = hasProducers
	if hasProducers {
		s.producing.Store(true)
	}
	s.logsMu.Unlock()
	s.sweepLater()
}

// sweepLater schedules a sweep unless one is already scheduled.
func (s *Syncer) sweepLater() {
	s.logsMu.Lock()
	start := !s.sweeping
	s.sweeping = true
	s.logsMu.Unlock()
	if start {
		s.scheduler.afterAsync(sweepEvery, s.sweep)
	}
}

// sweep releases the writers of logs that had no appends since the last sweep, and closes unused
// files.
func (s *Syncer) sweep() {
	s.advanceHorizon()
	s.logsMu.Lock()
	var idle []*Log
	producing := false
	for l, hasProducers := range s.active {
		if l.touched.Swap(false) {
			producing = producing || hasProducers
			continue
		}
		idle = append(idle, l)
		delete(s.active, l)
	}
	s.producing.Store(producing)
	s.logsMu.Unlock()
	// Releasing a log syncs it, so it happens without the lock.
	for _, l := range idle {
		switch err := l.releaseIdle(); {
		case errors.Is(err, ErrFull): // retry at the next sweep, or its files and buffers would never be released
			s.activate(l, false)
		case err != nil && !errors.Is(err, ErrClosed):
			s.log.Warn("cannot flush an idle log", "log", l.dir, "error", err)
		}
	}
	more := s.files.sweep()
	if s.journal != nil && s.journal.sweep() {
		more = true
	}

	// An idle directory needs no timer. The next append or opened file schedules a sweep again.
	s.logsMu.Lock()
	s.sweeping = more || len(s.active) > 0
	again := s.sweeping
	s.logsMu.Unlock()
	if again {
		s.scheduler.afterAsync(sweepEvery, s.sweep)
	}
}

// sequential is a buffered reader for scanning the batches of a file in order.
type sequential struct {
	f    io.ReaderAt
	buf  []byte
	from int64 // position of buf[0]
	n    int   // bytes in buf
}

// scanBuffer is the buffer size of a sequential reader.
const scanBuffer = 16 << 10

// at returns the n bytes at pos, or io.ErrUnexpectedEOF if the file has fewer. n must not exceed
// the buffer size. It does not read ahead past limit.
func (r *sequential) at(pos int64, n int, limit int64) ([]byte, error) {
	if pos >= r.from && pos+int64(n) <= r.from+int64(r.n) {
		return r.buf[pos-r.from:][:n], nil
	}
	want := min(int64(len(r.buf)), limit-pos)
	if want < int64(n) {
		return nil, io.ErrUnexpectedEOF
	}
	got, err := r.f.ReadAt(r.buf[:want], pos)
	r.from = pos
	r.n = got
	if got >= n {
		return r.buf[:n], nil
	}
	if err == nil || err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return nil, err
}
