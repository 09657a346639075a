package storage

import (
	"errors"
	"math"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/producer"
	"ottla.dev/ottla/internal/sys/iolock"
)

// This file defines Log, its configuration, and the rules for accessing its state.
//
// Many goroutines use a log at once, and a fetch must not have to wait for the disk write of an append. So no lock that
// readers need is held during an append's I/O. Instead, appends and other changes go through a queue, and only the
// goroutine that is draining it, called the writer, changes the log (append.go, Log.do). That also orders the changes:
// once SetFollowerEpoch(5) has returned, no append from epoch 4 can reach the log.
//
// Most fields fall into three groups. The offsets are atomic, so any goroutine can read them. The fields in guarded are
// shared with readers under Log.mu. The fields in owned belong to the writer alone. doc.go lists the invariants D1 to
// D10.

// Never is the value of flush.messages or flush.ms that leaves flushing to the operating system. It
// is Kafka's default.
const Never = math.MaxInt64

// LogConfig holds the topic configs that apply to a log. A zero field selects Kafka's default,
// except that FlushMessages defaults to 1. Where 0 is a valid setting (IndexInterval, FlushMs,
// DeleteDelayMs), use -1 to select it.
type LogConfig struct {
	SegmentBytes  int32 // segment.bytes
	SegmentMs     int64 // segment.ms
	JitterMs      int64 // segment.jitter.ms
	IndexBytes    int32 // segment.index.bytes
	IndexInterval int32 // index.interval.bytes

	// If FlushMessages is 1, the flushed offset covers only data on disk. With any other value, the
	// flushed offset equals the end offset, and syncs only limit the loss from a power failure, as
	// in Kafka: the log is synced after that many records, or after FlushMs.
	FlushMessages int64
	FlushMs       int64

	ProducerExpireMs int64 // producer.id.expiration.ms
	DeleteDelayMs    int64 // file.delete.delay.ms
	Compact          bool  // cleanup.policy has compact: offsets may have gaps between segments
	Tiered           bool  // remote.storage.enable: the producers' state outlives their batches; see tiered_producers.go

	// RetentionMs is the age beyond which a batch is late when it is appended (retention_late.go). If it is not
	// positive, no batch is late.
	RetentionMs int64
}

func (c LogConfig) withDefaults() LogConfig {
	set := func(v *int64, d int64) {
		if *v == 0 {
			*v = d
		}
	}
	set32 := func(v *int32, d int32) {
		if *v == 0 {
			*v = d
		}
	}
	set32(&c.SegmentBytes, 1<<30)
	set(&c.SegmentMs, 7*24*3600*1000)
	set32(&c.IndexBytes, 10<<20)
	set32(&c.IndexInterval, 4096)
	set(&c.FlushMessages, 1)
	set(&c.FlushMs, Never)
	set(&c.ProducerExpireMs, 24*3600*1000)
	set(&c.DeleteDelayMs, 60*1000)
	c.IndexInterval = max(c.IndexInterval, 0)
	c.FlushMs = max(c.FlushMs, 0)
	c.DeleteDelayMs = max(c.DeleteDelayMs, 0)
	return c
}

// deleteDelay returns how long the files of deleted segments and logs are kept.
func (c *LogConfig) deleteDelay() time.Duration {
	return config.Span(c.DeleteDelayMs, time.Millisecond)
}

// LogOptions configures how a log is opened.
type LogOptions struct {
	Config LogConfig
	Notify Notify // may be nil

	// NoProducers disables producer state and its snapshots, for logs that only receive replica
	// appends of non-idempotent batches.
	NoProducers bool

	// EpochLimit, if not 0, is above the leader epoch of every valid batch.
	EpochLimit model.Epoch

	// Incomplete means that the replica was last known to lack records. If .ottla_durable has no
	// entry for the replica, LogDir.Open marks the new log as incomplete too, by treating the log's
	// first offset as lost.
	Incomplete bool

	// The remaining fields are for OpenLog. LogDir.Open sets them itself.

	// TopicID is written to partition.metadata if it is not zero.
	TopicID model.UUID

	// Clean means that the log was closed cleanly, so no segment is scanned.
	Clean bool

	// RecoveryPoint is an offset below which all segments are known to be intact.
	RecoveryPoint model.Offset

	// Cleaned is the offset below which the log has been compacted. Gaps below it are not data
	// loss.
	Cleaned model.Offset

	// Start is the log start offset, if it is above the first segment's base offset.
	Start model.Offset

	// found is the topic ID that the LogDir read from partition.metadata, or zero.
	found model.UUID

	// summary, if not nil, is the log's state at the last clean shutdown (logdir_summary.go).
	summary *logSummary

	// partition is set for a partition's log, whose intact batches are salvaged after corruption (salvage.go). recorded
	// is the log's offset range and size according to the log directory's .ottla_durable. sameBoot is true if the
	// machine has not rebooted since that file was written.
	partition, sameBoot bool
	recorded            extent
}

// Notify receives a log's events. Its methods run without locks on the goroutine that caused the
// event, and must not block or call methods of the log other than Append and accessors. Calls for
// one log may overlap and arrive out of order, so EndOffset and FlushedOffset are authoritative.
type Notify interface {
	// Appended reports that the records below end can be read.
	Appended(l *Log, end model.Offset)
	// Flushed reports that the records below flushed will survive a power failure.
	Flushed(l *Log, flushed model.Offset)
	// Failed reports that the log directory has failed and accepts no more appends.
	Failed(l *Log, err error)
}

// Log is the log of one partition, or another log in the same format.
type Log struct {
	disk   *Syncer
	logDir *LogDir // nil for logs opened with OpenLog
	dir    string
	tp     model.TopicPartition // set only for logs in a LogDir
	id     model.UUID           // topic ID; zero = none
	notify Notify

	// queue holds appends and operations until the writer takes them.
	queue queue

	// next is the Log that has taken over after a move (future_swap.go) or a repair (repair_reopen.go). It is nil while
	// this Log is current.
	next atomic.Pointer[Log]

	// copying counts the future replicas being copied from this log. Compaction skips the log while
	// it is not zero.
	copying atomic.Int32

	// compacting pauses retention during a compaction, as in Apache Kafka. Deleting a segment
	// aborts a compaction, so without the pause a compaction that takes longer than the retention
	// check interval might never finish.
	compacting atomic.Bool

	// start <= flushed <= end, except that a truncation lowers end first. unstable is the first
	// offset of the oldest open transaction, or -1 if there is none. openSince is the time of its
	// producer's last write.
	start, end, flushed, unstable, openSince atomic.Int64

	// loss lists the log's missing records, at which reads stop.
	loss      lossFile
	undecided undecided // finds the transactions whose markers may be among the missing records

	repair Repair

	// warm is the log end offset at the latest call of SaveExtents, and cold is the end offset at the call
	// before that. Records below cold count as old (Log.Cold).
	cold, warm atomic.Int64

	touched atomic.Bool // appended to since the last sweep
	alive   atomic.Bool // not closed

	// syncNext links the log in its Syncer's queue; guarded by Syncer.mu.
	syncNext *Log

	// demandWindow lets the journal count each active log once (demand.note); guarded by journal.mu.
	demandWindow uint32

	// inRound means that the log waits for the next round of syncs; guarded by rounds.mu.
	inRound bool

	// inWriteback means that the log waits for a write-back; guarded by writeback.mu.
	inWriteback bool

	// uncleanable is set once a rewrite of the log's segments has failed; guarded by mu.
	uncleanable bool

	// jobs prevents sync jobs (which hold the shared lock) and truncations (which hold the
	// exclusive lock) from doing I/O at the same time. A sync job must not persist a partial
	// truncation, such as truncated epochs for an untruncated log. It is acquired before mu.
	jobs iolock.RWMutex

	// mu is never held across I/O.
	mu sync.Mutex
	guarded

	owned
}

// guarded holds the fields that Log.mu guards. Only the writer changes them, except for sync,
// journal, aux, hints and resize.
type guarded struct {
	cfg      *LogConfig // shared with other logs; never changed
	segments []*segment // ascending, never empty; the last is the active one
	epochs   epochs
	done     []producer.CompletedTxn // sorted by first offset; kept until their markers are replicated
	hints    *hints                  // recently used file positions; nil until the log is read or written
	gen      uint32                  // generation; changes when segments are removed or truncated
	hasTxns  bool                    // some segment may have a transaction index
	dropping int16                   // deletions of old segments that are not yet durable, which a crash may undo
	sync     syncState
	journal  journalUse
	aux      []auxFile // files to sync before the recovery point advances (invariant D2)

	arrivals *arrivalState // nil unless the log has had late records, or has adopted its leader's list of them

	truncating *model.Offset // target end offset of a truncation in progress (invariant D10)
	resize     *resize       // a rewrite of segments in progress (invariant D10)
}

// owned holds the fields that only the log's writer, or the goroutine that opens the log, may
// access.
type owned struct {
	writer      *writer // nil while the log is idle
	producers   producer.State
	leader      model.Epoch  // epoch in which this node may append as leader; -1 = none
	term        model.Epoch  // epoch of the latest SetLeaderEpoch or SetFollowerEpoch
	snapshot    model.Offset // offset of the newest producer snapshot; -1 = none
	onForwarded func()       // set when the log is replaced; called once its queue is forwarded
	// needsBackfill means that the producer state may have only the last batch of each producer, because it was loaded
	// from a snapshot; see backfillProducers.
	needsBackfill bool

	noProducers bool // see LogOptions.NoProducers
	justRolled  bool // a segment was started, and the sync for that has not been requested yet

	numProducers atomic.Int32 // the size of producers, for other goroutines
}

// auxFile is an index or snapshot file that must be synced before the recovery point passes it.
type auxFile struct {
	h *handle
	t *table // nil for producer snapshots
}

// Dir returns the path of the log's own directory.
func (l *Log) Dir() string { return l.dir }

// LogDir returns the log directory that contains the log, or nil for a log opened with OpenLog.
func (l *Log) LogDir() *LogDir { return l.logDir }

// TopicPartition returns the log's partition, or zero for a log opened with OpenLog.
func (l *Log) TopicPartition() model.TopicPartition { return l.tp }

// StartOffset is the first offset that can be read, unless the log is empty.
func (l *Log) StartOffset() model.Offset { return model.Offset(l.start.Load()) }

// EndOffset is the offset that the next record gets.
func (l *Log) EndOffset() model.Offset { return model.Offset(l.end.Load()) }

// FlushedOffset returns the offset below which records are as durable as the flush policy requires. If FlushMessages is
// 1, the records below it are on disk (invariant D1). With any other setting, FlushedOffset returns the log end offset.
func (l *Log) FlushedOffset() model.Offset { return model.Offset(l.flushed.Load()) }

// RecoveryPoint is the offset below which no segment need be scanned after a
// crash (invariant D2).
func (l *Log) RecoveryPoint() model.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.recoveryLocked()
}

// recoveryLocked returns the recovery point. Until the log is closed, it is at most the active
// segment's base offset, because that segment's indexes are not on disk. The log end offset would
// be unsafe: it becomes the base offset of the next rolled segment.
func (l *Log) recoveryLocked() model.Offset {
	switch {
	case l.sync.sealed:
		return l.sync.synced
	case l.sync.rolled != model.NoOffset:
		return min(l.sync.rolled, l.sync.synced)
	}
	return min(l.active().base, l.sync.synced)
}

// Size returns the total size of the segments in bytes.
func (l *Log) Size() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	var n int64
	for _, s := range l.segments {
		n += s.size
	}
	return n
}

// SetConfigLater changes the configuration for subsequent appends. It does not wait for the writer.
func (l *Log) SetConfigLater(c LogConfig) {
	a := &Append{op: func(l *Log) { l.setConfig(c) }}
	l.push(a, a)
}

func (l *Log) setConfig(c LogConfig) {
	l.disk.noteFlushPolicy(c)
	// The records of a log without syncs count as flushed at once, and must then survive kill -9. A failure reaches the
	// log's owner through Notify.Failed.
	if c.withDefaults().FlushMessages != 1 && l.active().writeTail(l.disk) != nil {
		return
	}
	end := l.EndOffset()
	l.mu.Lock()
	if l.cfg.Compact && !c.Compact {
		l.gen++ // cancels any running or planned compaction
	}
	l.cfg = l.disk.shared(c)
	// A new flush policy also applies to the records that are already written: they either count as flushed at once, or
	// need a sync.
	strict := l.cfg.FlushMessages == 1
	raised := !strict && l.raiseLocked(end)
	behind := strict && l.sync.synced < end
	l.mu.Unlock()
	if raised && l.notify != nil {
		l.notify.Flushed(l, end)
	}
	if behind {
		l.wantSync(false)
	}
}

// LatestEpoch returns the leader epoch of the last record, or a newer epoch that SetLeaderEpoch has started since. ok
// is false if the log has no epoch.
func (l *Log) LatestEpoch() (e model.Epoch, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.epochs.latest()
}

// EpochEnd implements OffsetForLeaderEpoch. It returns the log's largest epoch that does not exceed
// e, and the offset after that epoch's last record. It returns NoEpoch and NoOffset if e is newer
// than every epoch of the log, or if the log has none.
func (l *Log) EpochEnd(e model.Epoch) (model.Epoch, model.Offset) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.epochs.end(e, model.Offset(l.end.Load()))
}

// EpochOf returns the leader epoch in which an offset was written. ok is false if the offset
// precedes the log's epoch history.
func (l *Log) EpochOf(offset model.Offset) (e model.Epoch, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.epochs.at(offset)
}

// EpochStarts returns the last n leader epochs that have records, each with its first offset.
func (l *Log) EpochStarts(n int) (starts [][2]int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	begun := l.epochs.begun(l.EndOffset())
	for _, e := range begun[max(0, len(begun)-n):] {
		starts = append(starts, [2]int64{int64(e.Epoch), int64(e.Start)})
	}
	return starts
}

// SetLeaderEpoch lets this node append as the leader of an epoch, which starts at the log end
// offset. Appends with older epochs are rejected from now on. The epoch is on disk before its first
// record counts as flushed (invariant D1). It returns ErrFenced if the log already has a newer
// epoch.
func (l *Log) SetLeaderEpoch(e model.Epoch) error {
	return l.do(func(l *Log) error { return l.setEpoch(e, true) })
}

// SetFollowerEpoch makes this node a follower in an epoch. From now on, leader appends and replica
// appends from older epochs are rejected. It returns ErrFenced if the log already has a newer
// epoch.
func (l *Log) SetFollowerEpoch(e model.Epoch) error {
	return l.do(func(l *Log) error { return l.setEpoch(e, false) })
}

// TrySetEpoch is like SetLeaderEpoch or SetFollowerEpoch, but never waits for the disk. done is
// false if the log is being written.
func (l *Log) TrySetEpoch(e model.Epoch, leads bool) (done bool, err error) {
	return l.tryDo(func() error { return l.setEpoch(e, leads) })
}

func (l *Log) setEpoch(e model.Epoch, leads bool) error {
	if !leads {
		if e < l.term {
			return ErrFenced
		}
		l.leader = model.NoEpoch
		l.term = e
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if last, ok := l.epochs.latest(); e < 0 || ok && e < last || e < l.term {
		return ErrFenced
	}
	// The epoch is checkpointed with its first record (publish). Otherwise a node would write a
	// file for each partition at every shutdown, only to discard the entry at startup.
	l.epochs.assign(e, model.Offset(l.end.Load()))
	l.leader = e
	l.term = e
	return nil
}

// Truncate is like TruncateTo, for a follower in the given leader epoch, and records the event. It returns
// ErrFenced if the log has moved on to a newer epoch.
func (l *Log) Truncate(e model.Epoch, off model.Offset, cause destructive.Cause) error {
	return l.do(func(l *Log) error {
		if e < l.term {
			return ErrFenced
		}
		return l.recordTruncation(cause, func() error { return l.truncateTo(off) })
	})
}

// Restart is like TruncateAll, for a follower in the given leader epoch, and records the event. It returns
// ErrFenced if the log has moved on to a newer epoch.
func (l *Log) Restart(e model.Epoch, start model.Offset, cause destructive.Cause) error {
	return l.do(func(l *Log) error {
		if e < l.term {
			return ErrFenced
		}
		return l.recordTruncation(cause, func() error { return l.truncateAll(start) })
	})
}

// UnstableOffset returns the first offset of the oldest open transaction. ok is false if none is
// open. Readers should use LastStable, which also accounts for markers that are not yet replicated.
func (l *Log) UnstableOffset() (o model.Offset, ok bool) {
	o = model.Offset(l.unstable.Load())
	return o, o != model.NoOffset
}

// LastStable returns the last stable offset, the limit for read_committed consumers: every
// transaction below it has a marker below the high watermark. The result is at most high and at
// least the log start offset. high must not decrease between calls.
func (l *Log) LastStable(high model.Offset) model.Offset {
	stable := high
	if first, ok := l.UnstableOffset(); ok {
		stable = min(stable, first)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	// A transaction whose marker is not below the high watermark still holds consumers back, because a new leader may
	// not have the marker.
	if len(l.done) > 0 {
		l.done = slices.DeleteFunc(l.done, func(t producer.CompletedTxn) bool { return t.Marker < high })
		for _, t := range l.done {
			stable = min(stable, t.First)
		}
	}
	return max(stable, min(high, l.StartOffset())) // the transaction's first records may have been deleted
}

// findLocked returns the index of the segment that contains, or would contain, offset.
func (l *Log) findLocked(offset model.Offset) int {
	i := sort.Search(len(l.segments), func(i int) bool { return l.segments[i].base > offset })
	return max(i-1, 0)
}

// active is the segment that is appended to. Called by the writer, or with mu held.
func (l *Log) active() *segment { return l.segments[len(l.segments)-1] }

// raiseLocked raises the flushed offset and reports whether it changed. If so, the caller calls
// Notify after releasing the lock. Holding mu prevents a race with truncation.
func (l *Log) raiseLocked(to model.Offset) bool {
	if l.flushed.Load() >= int64(to) {
		return false
	}
	l.flushed.Store(int64(to))
	return true
}

// usable returns an error if the log is closed or its log directory has failed.
func (l *Log) usable() error {
	if !l.alive.Load() {
		return ErrClosed
	}
	return l.disk.Failed()
}

// do runs f as the log's writer, after all earlier appends. f receives the log to operate on, which
// is the successor if this log has been replaced. do must not be called from Append.Done or Notify,
// which run on the writer.
func (l *Log) do(f func(*Log) error) error {
	err := errors.New("BUG: storage: an operation did not run")
	done := make(chan struct{})
	a := &Append{op: func(l *Log) {
		err = f(l)
		close(done)
	}}
	l.push(a, a)
	<-done
	return err
}

// tryDo runs f as the log's writer if no writer is active and the log has not been replaced. f must
// not block.
func (l *Log) tryDo(f func() error) (done bool, err error) {
	if !l.queue.claim() {
		return false, nil
	}
	err = f()
	// Other goroutines may have queued entries while f ran. They may need the disk, so a new goroutine serves them.
	if list := l.queue.take(); list != nil {
		go func() {
			l.serve(list)
			l.drain()
		}()
	}
	return true, err
}

// doHere is like do, but returns ErrClosed instead of running f if the log has been replaced.
func (l *Log) doHere(f func() error) error {
	return l.do(func(at *Log) error {
		if at != l {
			return ErrClosed
		}
		return f()
	})
}
