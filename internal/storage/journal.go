package storage

import (
	"encoding/binary"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/storage/tail"
	"ottla.dev/ottla/internal/sys/stack"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A log directory's write-ahead journal makes the cost of durability independent of the number of partitions. Without
// it, a request with 1 KB for each of 500 partitions needs 500 fdatasync calls before it can be acknowledged. With it,
// a copy of a small write (journal_limit.go), called an entry, goes to the journal. The pending entries of all logs
// form a frame, which takes one write and one sync. The write itself waits in memory, in its segment's tail, until
// enough has collected for one large write (writer.mayHold).
//
// A checkpoint later syncs the segments in the background, after which the journal's space is reused
// (journal_checkpoint.go). A node reads the journal only at startup, to restore the writes that a crash has kept from
// the segments (journal_replay.go).
//
// The code cites the following invariants. Guards and marks are empty files in a partition's directory.
//
//	J1  A journal file is reused or removed only after the segment writes that it copies
//	    have been synced. Once the disk has failed, it is neither reused nor removed.
//	J2  An entry is replayed only if its guard file is in the partition's directory. The
//	    guard is durable before an entry counts as flushed. It is removed, after a sync of
//	    the segments, before any journaled byte is changed (journal_log.go).
//	J3  An entry advances the flushed offset only if all earlier records, and the metadata
//	    of invariant D1, are durable. It never advances the recovery point.
//	J4  .ottla_life does not claim synced segments while an acknowledged record may be
//	    only in the journal.
//	J5  A frame is written only after the previous one has been synced, and to other blocks.
//	J6  A record that follows journal entries and is not in the journal counts as flushed
//	    only after a mark above these entries is durable, unless the last mark is
//	    very recent (journal_mark.go).
//
// Nothing waits for the journal: whenever it is off, starting, full or out of disk space, the log
// syncs its segment instead.

// JournalConfig configures a log directory's journal. The zero value disables it. A journal left by
// an earlier process is replayed regardless.
type JournalConfig struct {
	Bytes         int64 // maximum total size of the files
	MinPartitions int   // the journal is used while at least this many logs receive small writes

	// Tails limits the memory in which journaled writes wait for their segments. If it is nil, they are written at once.
	Tails *tail.Budget
}

const (
	// demandWindow times MinPartitions is the number of small writes over which distinct logs are counted.
	demandWindow = 64

	// The journal's files are created only after more than startAfter times (MinPartitions - 1) small writes have
	// arrived between two of the Syncer's periodic sweeps. A few scattered writes thus do not start the journal.
	startAfter = 16

	// eagerFrame is the size at which a frame is written even if Append.More has announced further appends.
	eagerFrame = 1 << 20

	// Beyond eagerFrame, a writer yields its processor whenever the frame has grown by yieldStep; see mustYield.
	yieldStep = 128 << 10
)

type journalState int8

const (
	journalOff      journalState = iota // no files, buffers or goroutines
	journalStarting                     // the files are being created
	journalOn
	journalPaused // off until the next sweep, because its files could not be created or are being removed
)

// journal is the write-ahead journal of a log directory. One goroutine at a time, the flusher, owns the files
// (journal_file.go). The flusher exists only while there is work.
type journal struct {
	JournalConfig
	disk   *Syncer
	newID  func() model.UUID
	step   func()    // journal.flush, bound once: a method value allocates
	frames sync.Pool // *frame
	tasks  sync.WaitGroup

	checkpointAt func(logs int) int64 // checkpointSize, except in tests

	// mu guards the following fields. It is never held across I/O or while a log is locked.
	mu            sync.Mutex
	state         journalState
	closed        bool
	demand        demand
	pending       *frame // entries that wait for the flusher; nil if there are none
	maxFrame      int
	due           bool // pending must be written now
	flushing      bool // the flusher is running
	checkpointing bool // the file that is not being written awaits its checkpoint
	blocked       bool // there is no space until the next checkpoint or sweep
	aged          bool // the flusher must switch files now, however small the current file is
	overdue       bool // a running checkpoint prevented that switch; aged is set again when it ends
	used          bool // an entry was added since the last sweep

	pace checkpointPace // of the latest checkpoint

	journalFiles

	syncSeconds                              prometheus.Observer
	written, appends, overflows, checkpoints prometheus.Counter
	size                                     prometheus.Gauge
}

// frame is a group of entries that share one write and one sync.
type frame struct {
	data   []byte
	writes []journaledWrite
}

// reserve makes room for a frame of the given size and its padding, in memory that is aligned for
// direct I/O.
func (f *frame) reserve(size int) {
	if size = format.FrameSpace(size); size > cap(f.data) {
		f.data = append(vfs.Aligned(max(size, min(2*cap(f.data), format.MaxFrame)))[:0], f.data...)
	}
}

// journaledWrite is a log's write of the offsets [from, to).
type journaledWrite struct {
	l        *Log
	guard    uint64
	from, to model.Offset
	raised   bool // the entry advanced the log's flushed offset
}

// demand estimates how many logs receive small writes, without a clock: it counts the distinct logs
// in consecutive windows of writes.
type demand struct {
	window         uint32
	writes         int // in this window
	logs, previous int // distinct logs in this window and in the previous one
	sinceSweep     int
}

// note counts a write, and reports whether at least want logs are active. seen points to the writing log's own record
// of the window in which it was last counted.
func (d *demand) note(seen *uint32, want int) bool {
	if d.writes >= demandWindow*want || d.window == 0 {
		d.window = d.window + 1
		d.writes = 0
		d.logs, d.previous = 0, d.logs
	}
	if *seen != d.window {
		*seen = d.window
		d.logs++
	}
	d.writes++
	d.sinceSweep++
	// The previous window counts too, or the journal would be switched off at the start of every window.
	return max(d.logs, d.previous) >= want
}

// newJournal returns the journal for a log directory, or nil if it is disabled. It does no I/O.
func newJournal(c LogDirConfig, disk *Syncer) *journal {
	if c.Journal.Bytes <= 0 {
		return nil
	}
	j := &journal{JournalConfig: c.Journal, disk: disk, newID: c.NewID, checkpointAt: checkpointSize}
	j.MinPartitions = max(j.MinPartitions, 1)
	j.step = j.flush
	j.frames.New = func() any { return new(frame) }
	counter := func(name, help string) prometheus.Counter {
		return c.Metrics.Counter(name, help, "log_dir").WithLabelValues(c.Path)
	}
	j.syncSeconds = c.Metrics.Histogram("ottla_log_journal_sync_seconds",
		"Duration of a write and sync of the journal, in seconds.", syncBuckets(), "log_dir").WithLabelValues(c.Path)
	j.written = counter("ottla_log_journal_written_bytes_total",
		"Bytes written to the journal, including headers and padding.")
	j.appends = counter("ottla_log_journal_appends_total", "Number of writes to logs that the journal made durable.")
	j.overflows = counter("ottla_log_journal_overflows_total",
		"Number of small writes that synced their segment because the journal had no space.")
	j.checkpoints = counter("ottla_log_journal_checkpoints_total",
		"Number of times that a journal file became reusable because its segments were synced.")
	j.size = c.Metrics.Gauge("ottla_log_journal_size_bytes",
		"Size of the journal's files in bytes; 0 while the journal is not in use.", "log_dir").WithLabelValues(c.Path)
	disk.tails = tail.Timer{
		Budget: j.Tails, After: disk.scheduler.afterAsync, Failed: func(err error) { _ = disk.fail(err) },
	}
	disk.meter = newMeter(disk, c.Metrics.Gauge("ottla_log_journal_write_limit_bytes",
		"Size in bytes of the largest write that is journaled; larger ones sync their segment.", "log_dir",
	).WithLabelValues(c.Path))
	return j
}

// random returns a random number other than 0.
func (j *journal) random() uint64 {
	id := j.newID()
	return max(1, binary.BigEndian.Uint64(id[:])^binary.BigEndian.Uint64(id[8:]))
}

// offer counts a small write and, if the journal is in use, copies it to the pending frame. e is nil if the log cannot
// use the journal yet. With hold, the frame is not written until FlushJournal is called or another write needs it. If
// taken is false, the caller must sync its segment. wanted reports whether the journal is in use, so that the log can
// prepare for its next write.
func (j *journal) offer(w journaledWrite, e *format.JournalEntry, batches [][]byte, hold bool) (taken, wanted bool) {
	j.mu.Lock()
	taken, wanted = j.offerLocked(w, e, batches, hold)
	yields := taken && mustYield(len(j.pending.data), e.Space())
	j.mu.Unlock()
	if yields {
		j.disk.meter.yield()
	}
	return taken, wanted
}

// mustYield reports whether a writer lets other goroutines run after its entry has grown the pending frame to a size.
//
// On a node that is short of CPU time, the flusher waits for a processor behind the connections, each of which may
// append megabytes in its turn. The frame would reach its maximum size although the disk is idle, and every further
// write would sync its segment, which costs several times as much CPU time. If the flusher is waiting for the disk
// instead, yielding delays nothing.
func mustYield(size, added int) bool {
	return size >= eagerFrame && size/yieldStep != (size-added)/yieldStep
}

func (j *journal) offerLocked(
	w journaledWrite, e *format.JournalEntry, batches [][]byte, hold bool,
) (taken, wanted bool) {
	// With few active logs, syncing each of them costs less than writing everything twice.
	if !j.demand.note(&w.l.demandWindow, j.MinPartitions) || j.closed {
		return false, false
	}
	// The flusher creates the files in the background. Until then, the logs sync their segments.
	if j.state == journalOff && j.demand.sinceSweep > startAfter*(j.MinPartitions-1) {
		j.state = journalStarting
		j.wakeLocked()
	}
	if j.state != journalOn || e == nil {
		return false, j.state == journalOn
	}
	size := format.FrameHeaderSize
	if j.pending != nil {
		size = len(j.pending.data)
	}
	if j.blocked || size+e.Space() > j.maxFrame {
		j.overflows.Inc()
		return false, true
	}

	// A new frame starts with space for its header, which is filled in when the frame is written.
	f := j.pending
	if f == nil {
		f = j.frames.Get().(*frame)
		f.data = append(f.data[:0], make([]byte, format.FrameHeaderSize)...)
		j.pending = f
	}
	f.reserve(size + e.Space())
	f.data = format.AppendJournalEntry(f.data, e, batches)
	f.writes = append(f.writes, w)
	j.used = true
	if !hold || len(f.data) >= eagerFrame {
		j.due = true
		j.wakeLocked()
	}
	return true, true
}

// FlushJournal starts the sync of the appends that were made with Append.More. It does not wait.
func (f *LogDir) FlushJournal() {
	j := f.disk.journal
	if j == nil {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.pending != nil {
		j.due = true
		j.wakeLocked()
	}
}

// wakeLocked starts the flusher unless it is running.
func (j *journal) wakeLocked() {
	if !j.flushing && !j.closed {
		j.flushing = true
		j.tasks.Add(1)
		go j.step()
	}
}

// flush does one step of the flusher's work, which is usually to write the pending frame.
func (j *journal) flush() {
	stack.Grow()
	defer j.tasks.Done()
	// Take the pending work. Entries that arrive during the I/O below collect in the next frame.
	j.mu.Lock()
	starting := j.state == journalStarting
	aged := j.aged
	var f *frame
	if j.due {
		f = j.pending
		j.pending = nil
	}
	j.due = false
	j.aged = false
	j.mu.Unlock()

	if starting {
		j.start()
	}
	// A file that has only its header block needs no checkpoint.
	if aged && j.current().end > format.JournalBlock {
		j.rotate(true)
	}
	if f != nil {
		j.commit(f)
	}

	// Hand the flusher's role to a new goroutine before notifying the logs' owners, so that the next sync overlaps with
	// the callbacks.
	j.mu.Lock()
	j.flushing = false
	if j.due || j.aged {
		j.wakeLocked()
	}
	j.mu.Unlock()
	if f == nil {
		return
	}
	for _, w := range f.writes {
		if w.raised && w.l.notify != nil {
			w.l.notify.Flushed(w.l, w.to)
		}
	}
	clear(f.writes)
	f.writes = f.writes[:0]
	j.frames.Put(f)
}

// commit makes a frame durable and advances the flushed offsets. If the frame cannot be written, its
// logs sync their segments instead.
func (j *journal) commit(f *frame) {
	if !j.write(f) {
		j.overflows.Add(float64(len(f.writes)))
		for _, w := range f.writes {
			w.l.wantSync(false)
		}
		return
	}
	j.appends.Add(float64(len(f.writes)))
	// The file lists each of its logs once, so that its checkpoint knows which segments to sync.
	file := j.current()
	for i := range f.writes {
		w := &f.writes[i]
		var first bool
		if w.raised, first = w.l.journaled(w, file.header.Sequence); first {
			file.logs = append(file.logs, w.l)
		}
	}
}

// sweep is called by the Syncer every sweepEvery. If the journal is in use, it starts a checkpoint, which bounds the
// age of unsynced segment data. If the journal is idle, it removes the files. It reports whether it must be called
// again.
func (j *journal) sweep() (again bool) {
	j.mu.Lock()
	used := j.used
	j.used = false
	j.demand.sinceSweep = 0
	j.blocked = false
	idle := j.state == journalOn && !used && !j.closed && !j.flushing && !j.checkpointing && j.pending == nil &&
		j.current().end == format.JournalBlock && j.disk.Failed() == nil
	switch {
	case idle:
		// The files are removed below, without the lock. This state keeps new entries out meanwhile.
		j.state = journalPaused
		j.tasks.Add(1)
	case j.state == journalOn:
		// Also write a frame that is waiting for FlushJournal. The caller that should call it may be stuck on another
		// disk.
		j.aged = true
		j.due = j.pending != nil
		j.wakeLocked()
	case j.state == journalPaused:
		j.state = journalOff
	}
	again = j.state != journalOff && j.disk.Failed() == nil
	j.mu.Unlock()
	if !idle {
		return again
	}
	defer j.tasks.Done()
	if err := j.remove(); err != nil {
		_ = j.disk.writeError(err)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.state = journalOff
	return false
}

// close stops the journal after all logs have been closed, which syncs their segments. It removes the
// files unless the disk has failed (invariant J1).
func (j *journal) close() error {
	if j == nil {
		return nil
	}
	j.mu.Lock()
	j.closed = true
	j.hurryLocked()
	j.mu.Unlock()
	j.tasks.Wait()
	if j.files[0].f == nil || j.disk.Failed() != nil {
		j.closeFiles()
		return nil
	}
	return j.remove()
}
