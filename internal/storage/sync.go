package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file makes a log's writes durable, with group commit. If each append waited for its own fdatasync of 2 ms, a
// partition could take only 500 appends per second. An append therefore just requests a sync (wantSync). A worker of
// the log directory's Syncer then runs a job that covers everything written before the job started, advances the
// flushed offset, and notifies the broker, which acknowledges the records.
//
// Syncing the segment is not always enough. After a roll, for example, a power failure could still lose the new file's
// directory entry, and all its records with it. The flags in syncState tell the next job which metadata to sync too.
// doc.go lists the invariants that the comments cite.

// syncState tracks how much of a log is durable. It is guarded by Log.mu.
type syncState struct {
	// synced is the offset below which all records are durable (invariant D1). INV: synced <= end.
	synced model.Offset

	// rolled is the base offset of the oldest rolled segment whose indexes and producer snapshot
	// are not yet durable (invariant D2), or NoOffset if there is none.
	rolled model.Offset

	// requested counts the sync requests, and each request's number is its ticket. completed is the highest ticket that
	// has been served. A job serves all requests made before it started.
	requested, completed uint64

	sealed bool // the log was closed cleanly and is fully synced

	queued bool // a job is in the Syncer's queue and will also cover new requests
	again  bool // queue another job when a running one finishes
	full   bool // the next job also syncs indexes and producer snapshots

	// running is the number of jobs in progress. Jobs that sync only the active segment's data run concurrently,
	// because the file system journal commits them together. A job that does more runs alone, and sets exclusive.
	running   int32
	exclusive bool

	// metadata means that a running job has yet to sync metadata that new records need (invariant D1).
	metadata bool

	// acknowledge means that the next job must advance the flushed offset: not all its requests are from wantWriteback.
	acknowledge bool

	// primary means that a job is using the writer's file descriptor. Concurrent jobs use spares, which are additional
	// descriptors of the active segment. Each descriptor reports a disk error only once, so if two syncs shared a
	// descriptor, one of them could miss the error. Spares are opened while no sync is running, because a new
	// descriptor does not report an error that was already reported through another descriptor.
	primary bool
	spares  []vfs.File

	epochs bool // the leader epoch checkpoint is out of date
	dir    bool // the log's directory has unsynced entries
	fresh  bool // the log's directory itself and partition.metadata are not yet durable

	// trimmed means that the leader epoch checkpoint has entries below the log start offset. No new record depends on
	// their removal, so unlike the flags above, it does not keep writes out of the write-ahead journal.
	trimmed bool

	// presyncing means that the next job writes the checkpoint of the first leader epoch ahead of its records.
	// presynced means that a job has taken that work, and that the log has had no record and no other checkpoint since
	// (presync.go).
	presyncing, presynced bool

	waiters chan struct{} // closed when the current job finishes; nil if there are no waiters

	// stuck is ErrFull while there is no disk space for the leader epoch checkpoint, without which
	// no record may count as flushed. The job is retried every retryEvery.
	stuck error
}

const retryEvery = 200 * time.Millisecond

// syncJob describes the files and offsets that a single sync covers.
type syncJob struct {
	gen    uint32
	end    model.Offset
	active model.Offset // base offset of the active segment
	ticket uint64
	files  []syncFile
	aux    []auxFile

	full, dir, fresh bool
	epochs           []format.EpochStart // if not nil, the leader epoch checkpoint to write
}

// syncsMetadata reports whether the job must sync the log's directory or write the leader epoch checkpoint.
// Such a job runs alone.
func (j *syncJob) syncsMetadata() bool { return j.dir || j.epochs != nil }

// syncFile is a segment file to sync, with its size when the job started.
type syncFile struct {
	s     *segment
	h     *handle
	size  int64
	spare vfs.File // if not nil, the descriptor to sync instead of h
}

// maxFlight is the maximum number of concurrent sync jobs per log.
const maxFlight = 4

// wantSync requests a sync of everything written so far. If full is set, the sync includes indexes
// and producer snapshots. It returns a ticket for await.
func (l *Log) wantSync(full bool) uint64 {
	l.mu.Lock()
	l.sync.acknowledge = true
	l.sync.full = l.sync.full || full
	return l.requestAndUnlock()
}

// wantWriteback is like wantSync for writes that the write-ahead journal has taken: it syncs their segments, but leaves
// their acknowledgement to the journal. A busy log always has an entry that is still waiting for its frame. A job that
// acknowledged this entry would have to create a mark file (invariant J6), which costs about as much as the sync.
func (l *Log) wantWriteback() uint64 {
	l.mu.Lock()
	return l.requestAndUnlock()
}

// requestAndUnlock counts a sync request, and returns its ticket. The caller must hold l.mu.
func (l *Log) requestAndUnlock() uint64 {
	l.sync.requested++
	ticket := l.sync.requested
	start := l.startLocked()
	l.mu.Unlock()
	if start {
		l.disk.enqueue(l)
	}
	return ticket
}

// startLocked reports whether the caller must queue a job for a sync request. If no job can start now, endJob queues
// the job when a running job finishes.
func (l *Log) startLocked() bool {
	y := &l.sync
	if y.queued {
		return false
	}
	if y.running > 0 && (y.exclusive || l.takenLocked() || l.exclusiveLocked()) {
		y.again = true
		return false
	}
	y.queued = true
	y.again = false
	return true
}

// takenLocked reports whether all descriptors of the active segment are in use by sync jobs.
func (l *Log) takenLocked() bool { return l.sync.primary && len(l.sync.spares) == 0 }

// exclusiveLocked reports whether the next job does more than sync the active
// segment's data.
func (l *Log) exclusiveLocked() bool {
	y := &l.sync
	if y.epochs || y.trimmed || y.dir || y.fresh || y.full || y.presyncing {
		return true
	}
	n := len(l.segments)
	return n > 1 && l.segments[n-2].dirty != nil
}

// await waits until the sync request with the given ticket has completed.
func (l *Log) await(ctx context.Context, ticket uint64) error {
	for {
		l.mu.Lock()
		// A disk failure completes all tickets too, so a completed ticket alone does not mean success.
		if l.sync.completed >= ticket {
			l.mu.Unlock()
			return l.disk.Failed()
		}
		if err := l.sync.stuck; err != nil {
			l.mu.Unlock()
			return err
		}
		if l.sync.waiters == nil {
			l.sync.waiters = make(chan struct{})
		}
		wait := l.sync.waiters
		l.mu.Unlock()
		select {
		case <-wait:
		case <-ctx.Done():
			return fmt.Errorf("sync of %s: %w", l.dir, ctx.Err())
		}
	}
}

// Sync makes everything appended before the call durable, regardless of the log's flush policy. Any
// error other than ErrFull or a context error means that the log directory has failed permanently.
func (l *Log) Sync(ctx context.Context) error {
	if next := l.next.Load(); next != nil {
		return next.Sync(ctx)
	}
	if err := l.usable(); err != nil {
		return err
	}
	return l.await(ctx, l.wantSync(false))
}

// wakeWaiters wakes all goroutines that are waiting for a sync, after the log directory has failed.
func (l *Log) wakeWaiters() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sync.completed = l.sync.requested
	l.wakeLocked()
}

func (l *Log) wakeLocked() {
	if l.sync.waiters != nil {
		close(l.sync.waiters)
		l.sync.waiters = nil
	}
}

// runSync runs one sync job. It is called by a Syncer worker.
func (l *Log) runSync() {
	job := l.disk.spare.Get().(*syncJob)
	defer l.disk.spare.Put(job)
	// Keep truncations out while the job syncs, so that it cannot make half a truncation durable.
	l.jobs.RLock()
	if !l.takeJob(job) {
		l.jobs.RUnlock()
		return
	}
	start := time.Now()
	err := l.disk.Failed()
	if err == nil {
		// The job is only postponed if there is no space for the leader epoch checkpoint, or if the partition's
		// directory was removed. Any other error, even ENOSPC from a segment's sync, fails the log directory for good,
		// because a repeated fdatasync can succeed although the data is lost (invariant D4).
		if err = l.runJob(job); errors.Is(err, ErrFull) {
			l.postpone(job, err)
			l.jobs.RUnlock()
			return
		} else if job.syncsMetadata() && l.vanished(err) {
			l.postpone(job, l.fail(err))
			l.jobs.RUnlock()
			return
		} else if err != nil {
			err = l.disk.fail(err)
		} else {
			l.openSpares(job)
		}
		took := time.Since(start)
		l.disk.syncSeconds.Observe(took.Seconds())
		l.disk.meter.noteSync(took)
		l.disk.noteWriter()
	}
	raised := l.recordSync(job, err)
	l.jobs.RUnlock()
	// Acknowledge the records before the indexes are synced. Recovery can rebuild the indexes.
	if raised && l.notify != nil {
		l.disk.runBlocking(func() { l.notify.Flushed(l, l.FlushedOffset()) })
	}
	if err == nil && job.full {
		err = l.syncAux(job.aux)
	}
	l.endJob(job, err)
	l.disk.files.trimSome() // files that were pinned while unsynced can be closed now
}

// takeJob fills j with the log's unsynced files and pins them. It returns false if the log is
// closed, or if the job must wait for running jobs: either no descriptor is free, or the job now
// covers more than the active segment's data and must run alone.
func (l *Log) takeJob(j *syncJob) bool {
	clear(j.files)
	*j = syncJob{files: j.files[:0]}
	l.mu.Lock()
	defer l.mu.Unlock()
	y := &l.sync
	y.queued = false
	if !l.alive.Load() { // the log is closed, and its files may have been renamed
		y.completed = y.requested
		l.wakeLocked()
		return false
	}
	exclusive := l.exclusiveLocked()
	if y.running > 0 && (exclusive || l.takenLocked()) {
		y.again = true
		return false
	}

	// Fix the offsets and sizes that the job covers now. A write that arrives during the sync may miss it.
	y.running++
	y.exclusive = exclusive
	j.gen = l.gen
	j.end = model.Offset(l.end.Load())
	l.takeAcknowledgeLocked(j)
	j.ticket = y.requested
	j.active = l.active().base
	for i := len(l.segments) - 1; i >= 0; i-- {
		s := l.segments[i]
		if s.dirty != nil {
			j.files = append(j.files, syncFile{s: s, h: s.dirty.share(), size: s.size})
		} else if i < len(l.segments)-1 {
			break // all earlier segments are already synced
		}
	}
	if !exclusive && len(j.files) > 0 {
		l.pickLocked(&j.files[0])
	}

	// Move the pending metadata work to the job. Changes from now on set the flags again for the next job.
	y.metadata = y.epochs || y.dir || y.fresh || y.presyncing
	if y.epochs || y.trimmed {
		j.epochs = append(make([]format.EpochStart, 0, len(l.epochs)), l.epochs.begun(j.end)...)
	}
	l.takePresyncingLocked(j)
	j.dir = y.dir || y.fresh
	j.fresh = y.fresh
	j.full = y.full
	y.epochs = false
	y.trimmed = false
	y.dir = false
	y.fresh = false
	y.full = false
	if j.full {
		j.aux = l.aux
		l.aux = nil
		for _, a := range j.aux {
			if a.t != nil {
				a.t.stale = false
			}
		}
	}
	return true
}

// takeAcknowledgeLocked limits a job that serves only wantWriteback to the offsets that are durable already. The job
// still syncs its files completely. A job that runs beside an earlier job gets no limit, because it may finish first
// and would then complete the earlier job's tickets.
func (l *Log) takeAcknowledgeLocked(j *syncJob) {
	y := &l.sync
	if !y.acknowledge && !y.exclusive && y.running == 1 {
		j.end = min(j.end, l.durableLocked())
	}
	y.acknowledge = false
}

// pickLocked assigns the job a descriptor of the active segment that no other job is using.
func (l *Log) pickLocked(f *syncFile) {
	y := &l.sync
	if !y.primary {
		y.primary = true
		return
	}
	n := len(y.spares) - 1
	f.spare = y.spares[n]
	y.spares[n] = nil
	y.spares = y.spares[:n]
}

// openSpares opens spare descriptors if another job had to wait for j. This is safe because j has
// synced successfully and holds the only descriptor, so no other sync can be running. If the spares
// cannot be opened, jobs continue to run one at a time.
func (l *Log) openSpares(j *syncJob) {
	y := &l.sync
	l.mu.Lock()
	want := y.again && !y.exclusive && y.running == 1 && l.takenLocked() && l.active().base == j.active
	l.mu.Unlock()
	if !want || !l.disk.files.plenty() {
		return
	}
	spares := make([]vfs.File, 0, maxFlight-1)
	for range maxFlight - 1 {
		f, err := l.disk.fs.OpenFile(l.name(j.active, format.LogSuffix), os.O_RDWR, 0)
		if err != nil {
			break
		}
		spares = append(spares, f)
	}
	l.mu.Lock()
	if l.active().base == j.active {
		y.spares = spares
		spares = nil
	}
	l.mu.Unlock()
	closeAll(spares)
}

// putBackLocked releases a job's descriptor. If the descriptor is no longer usable, it is returned
// for the caller to close.
func (l *Log) putBackLocked(j *syncJob, f *syncFile) (stale vfs.File) {
	y := &l.sync
	switch {
	case y.exclusive: // a job that syncs more than segment data runs alone and was assigned no descriptor
	case f.spare == nil:
		y.primary = false
	case f.s == l.active() && l.alive.Load() && l.gen == j.gen:
		y.spares = append(y.spares, f.spare)
	default:
		stale = f.spare
	}
	return stale
}

// dropSparesLocked removes and returns the idle spare descriptors, which the caller must close.
// Running jobs close their own.
func (l *Log) dropSparesLocked() []vfs.File {
	spares := l.sync.spares
	l.sync.spares = nil
	return spares
}

func closeAll(files []vfs.File) {
	for _, f := range files {
		_ = f.Close() // nothing was written through this descriptor
	}
}

// sync makes a segment's data durable.
func (f *syncFile) sync() error {
	if f.spare == nil {
		return f.h.f.Sync()
	}
	if err := f.h.f.WriteOut(); err != nil {
		return err
	}
	return f.spare.Sync()
}

// runJob syncs the segment data and the metadata that recovery needs to find it (invariant D1).
func (l *Log) runJob(j *syncJob) error {
	if j.epochs != nil {
		if err := l.writeEpochs(j.epochs); isNoSpace(err) {
			return l.disk.writeError(err)
		} else if err != nil {
			return err
		}
		j.dir = true
	}
	for i := len(j.files) - 1; i >= 0; i-- { // oldest first
		if err := j.files[i].sync(); err != nil {
			return err
		}
	}
	if j.dir {
		if err := l.disk.fs.SyncDir(l.dir); err != nil {
			return err
		}
	}
	if j.fresh {
		if err := l.syncNewDir(); err != nil {
			return err
		}
	}
	return l.markSynced(j.end)
}

// syncNewDir syncs a new log's partition.metadata and its parent directory. The log's own directory
// must already be synced.
func (l *Log) syncNewDir() error {
	if l.id != model.ZeroUUID {
		if err := syncFileByName(l.disk.fs, filepath.Join(l.dir, format.TopicIDName)); err != nil {
			return err
		}
	}
	return l.disk.fs.SyncDir(filepath.Dir(l.dir))
}

// syncAux syncs the indexes and producer snapshots that must be durable before the recovery point
// advances (invariant D2). runJob has already synced their directory entries.
func (l *Log) syncAux(aux []auxFile) error {
	for _, a := range aux {
		if err := a.h.f.Sync(); err != nil {
			return l.disk.fail(err)
		}
	}
	return nil
}

// recordSync records the result of runJob and reports whether the flushed offset advanced.
func (l *Log) recordSync(j *syncJob, err error) (raised bool) {
	var stale vfs.File
	l.mu.Lock()
	for i := range j.files {
		if f := l.putBackLocked(j, &j.files[i]); f != nil {
			stale = f
		}
		j.files[i].h.unpin()
	}
	// A successful sync does not count if another sync has failed in the meantime.
	if err == nil && l.disk.failure.Load() == nil {
		for _, f := range j.files {
			synced := max(f.s.synced, min(f.size, f.s.size))
			l.disk.meter.noteSynced(synced - f.s.synced)
			f.s.synced = synced
			// The file may be closed again only if nothing has been written to it since the job started.
			if f.s.dirty != nil && f.s.synced == f.s.size && !f.s.writing {
				f.s.dirty.unpin()
				f.s.dirty = nil
			}
		}
		l.sync.synced = max(l.sync.synced, j.end)
		l.sync.stuck = nil
		l.sync.metadata = false
		raised = l.cfg.FlushMessages == 1 && l.raiseLocked(j.end)
		// Later records that are already durable in the write-ahead journal may have been waiting for this sync.
		raised = l.releaseHeldLocked() || raised
	}
	l.mu.Unlock()
	if stale != nil {
		closeAll([]vfs.File{stale})
	}
	return raised
}

// postpone marks the files of a failed sync job as unsynced again, and schedules a retry. The usual
// cause is a lack of disk space. None of the job's data counts as synced.
func (l *Log) postpone(j *syncJob, err error) {
	l.mu.Lock()
	for i := range j.files {
		j.files[i].h.unpin() // a job that writes leader epochs runs alone and uses no spare descriptors
	}
	y := &l.sync
	y.epochs = true
	y.dir = y.dir || j.dir
	y.fresh = y.fresh || j.fresh
	y.full = y.full || j.full
	for _, a := range j.aux {
		if a.t != nil && a.t.stale { // the index was queued for syncing again in the meantime
			a.h.unpin()
			continue
		}
		if a.t != nil {
			a.t.stale = true
		}
		l.aux = append(l.aux, a)
	}
	y.running--
	y.exclusive = false
	y.again = false
	y.stuck = err
	l.wakeLocked()
	l.mu.Unlock()
	l.disk.scheduler.after(retryEvery, func() { l.wantSync(false) })
}

// endJob completes the job, and queues the next job if a request is pending.
func (l *Log) endJob(j *syncJob, err error) {
	for _, a := range j.aux {
		a.h.unpin()
	}
	l.mu.Lock()
	y := &l.sync
	// After a full job, the recovery point may pass the segments that were rolled before the job started.
	if j.full && err == nil && j.gen == l.gen {
		y.rolled = model.NoOffset
		if now := l.active().base; now != j.active {
			y.rolled = j.active // the log rolled during the job
		}
	} else if j.full && err == nil {
		// The segment list changed during the job, so repeat the full sync before the recovery point advances.
		y.full = true
		y.again = true
	}
	y.completed = max(y.completed, j.ticket)
	y.running--
	y.exclusive = false
	start := y.again && l.startLocked()
	l.wakeLocked()
	l.mu.Unlock()
	if start {
		l.disk.enqueue(l)
	}
}

// writeEpochs replaces the leader epoch checkpoint. The caller must sync the directory.
func (l *Log) writeEpochs(e []format.EpochStart) error {
	name := filepath.Join(l.dir, format.EpochName)
	if err := writeSynced(l.disk.fs, name+format.TmpSuffix, format.AppendEpochs(nil, e)); err != nil {
		return err
	}
	return l.disk.fs.Rename(name+format.TmpSuffix, name)
}

// writeSynced writes data to a file and syncs the file, but not its directory.
func writeSynced(fsys vfs.FS, name string, data []byte) error {
	f, err := fsys.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(data, 0); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// syncFileByName syncs a file that was written through another descriptor. A missing file is not an
// error.
func syncFileByName(fsys vfs.FS, name string) error {
	f, err := fsys.OpenFile(name, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
