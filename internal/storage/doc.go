// Package storage stores partition logs on disk in Apache Kafka's formats, and manages the log
// directories (log.dirs) that contain them.
//
// A log has exactly one writer at a time. An append is added to the log's queue. The caller that finds the queue idle
// becomes the writer and drains it, writing all batches queued in the meantime with one pwritev (flat combining).
// Structural changes (truncation, a new leader epoch, closing) are operations in the same queue, so they need no locks
// against appends, and an append holds no lock while it writes.
//
//	Append ─▶ queue ─▶ drain: check, stamp, one WriteVec ─▶ Done, Notify.Appended
//	                                     │
//	                     Syncer's pool: fdatasync ─▶ flushed offset, Notify.Flushed
//
// Durability is a separate stage. A log has an end offset (written) and a flushed offset (on disk).
// Each log directory has a Syncer, which keeps several fdatasync calls in flight, even for a single
// log (each on its own descriptor). Each call covers everything written to its log before the call
// started. Small writes to many logs share one sync of the log directory's write-ahead journal
// instead (journal.go, which adds the invariants J1 to J6), and collect in memory before they reach their
// segment (package tail). The code cites these invariants:
//
//	D1  The flushed offset never passes data that is not on disk: segment data, the
//	    directory entries of its file and partition directory, partition.metadata,
//	    and the leader epoch checkpoint if it does not yet contain the data's epoch.
//	D2  The recovery point never passes a segment whose indexes, producer snapshot
//	    and directory entries are not on disk: segments below it are not scanned.
//	D3  After a crash the recovered tail is synced before the log opens.
//	D4  A failed fdatasync permanently fails the Syncer: nothing is acknowledged
//	    afterwards. A failed write is durably truncated before the next write.
//	D5  A descriptor with unsynced data is pinned: it cannot be evicted.
//	D6  A truncation is durable before anything is written at the same position;
//	    otherwise a crash could mix old batches with new batches.
//	D7  The offsets in the log directory's checkpoints never exceed the log: they are
//	    rewritten before a truncated or new log accepts its first append.
//	D8  The log start offset is checkpointed before the first segment below it is
//	    deleted, and stays in the checkpoint until the deletion is durable.
//	D9  Compaction output is durable before it is committed (.swap), and the recovery
//	    point is above all that it replaces: gaps between segments are not data loss.
//	D10 The extent that the log directory records for a log never exceeds the log, so
//	    a log that opens with less has lost data (extent.go, lost_offsets.go).
//
// A log's extent is its offset range and size. A loader opens a log (recovery.go). Repair deals with corruption in an
// open log, a Cleaner compacts it, a Future moves it to another log directory, and Trash keeps it after its topic is
// deleted.
//
// The files:
//
//	a log                 log.go, segment.go, index.go, txnindex.go, epoch.go, close.go
//	appending             queue.go, append*.go, roll.go, offset_gap.go
//	syncing               sync*.go, presync.go
//	write-ahead journal   journal*.go
//	reading               read*.go
//	producer state        producers*.go
//	what to remove, when  package cleanup, which inspect.go describes the segments to
//	retention             retention*.go, unlink.go
//	compaction            compaction*.go
//	removing tombstones   compaction_rule.go, compaction_limit.go
//	deletion deadlines    deadline*.go, compaction_omit.go
//	erased records        erasure*.go
//	truncation            truncate.go, setaside*.go, epoch_reused.go
//	opening a log         recovery.go, recovery_files.go
//	recovering segments   recovery_segments.go, recovery_scan.go, recovery_check.go, recovery_table.go
//	offline recovery      recovery_offline.go
//	detecting lost data   extent*.go, incarnation.go, failure_marker.go, scrub.go
//	corruption            repair*.go, salvage.go, lost*.go
//	tiered storage        tiered*.go
//	a log directory       logdir*.go, file_cache.go, scheduler.go, throttle.go
//	full or stalled disk  account.go, space.go, stall.go
//	moving between disks  future*.go
//	deleted topics        delete.go, trash*.go
//	migration from Kafka  migration*.go
//	errors and events     errors*.go, events.go
//
// An idle partition costs a Log of under 1 KB, with no goroutine, timer, open file or buffer.
// Descriptors are opened on use and evicted with the clock algorithm. The log directory's
// housekeeping releases write buffers.
//
// Concurrency: all exported methods are safe for concurrent use. Callbacks (Append.Done, Notify)
// run without locks and must not block. The replication drivers, the quorum and the coordinators'
// logs call this package.
package storage
