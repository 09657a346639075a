package quorum

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A node with process.roles=broker takes no part in Raft, but must learn of every new topic and leader change. It
// follows the metadata log with Kafka's Fetch and FetchSnapshot requests, so it works with Ottla's controllers and with
// Apache Kafka's. It keeps a copy on disk, so that after a restart it fetches only the records that it has missed.

// A Replica is the copy of the metadata log on a broker-only node, which Kafka calls an observer.
// It fetches the log from the leader and applies it to an image, up to the leader's high watermark.
// It stores the metadata log and its snapshots, but no Raft state:
//
//	applied ≤ high watermark ≤ log end offset
//
// Kafka's controllers also serve uncommitted records. Records above the high watermark are
// therefore stored but not applied, and are truncated if the log diverges. Nothing waits for a sync,
// because records lost in a crash are fetched again.
//
// Concurrency: Run owns everything except the MetadataLog.
type Replica struct {
	cfg  ReplicaConfig
	dir  string
	disk *storage.Syncer
	meta *MetadataLog

	img           *image.Image
	applied       model.Offset // offset after the last record in img
	last          int64        // timestamp of its last batch, ms
	logged        loggedQuorum
	newest        SnapshotID
	sinceSnapshot int64 // bytes applied since a snapshot was taken or tried

	// committedQuorum is a copy of logged for other goroutines. It is set before an image is published.
	committedQuorum atomic.Pointer[loggedQuorum]
	votersAtOpen    []Voter // at the end of the log, which may not be committed
	// inherited is the history that this node had before OpenReplica. It counts until the image has reached it.
	inherited History
	changed   chan struct{} // capacity 1; signals that a change of the image is not synced yet
}

// ErrOtherCluster is returned when the controllers and this node's log directories have different cluster IDs.
var ErrOtherCluster = errors.New("the controllers belong to a different cluster than this node's log directories")

// Upstream is the current leader's controller listener.
type Upstream interface {
	// Fetch requests batches starting at from. epoch is the leader epoch of the preceding record, or 0 if there is
	// none. Fetch may wait for data. Errors are retriable, except for ErrOtherCluster before the first successful
	// fetch. own is the caller's history, for the leader's information.
	Fetch(ctx context.Context, from model.Offset, epoch model.Epoch, own History) (Fetched, error)
	// Snapshot opens a snapshot whose ID Fetch returned.
	Snapshot(ctx context.Context, id SnapshotID) (io.ReadCloser, error)
}

// Fetched is the leader's response to a Fetch.
type Fetched struct {
	Place // set if the replica must first load a snapshot or truncate
	Data  []byte
	// HighWatermark is -1 while the leader does not know it.
	HighWatermark model.Offset
	// History is the leader's, and covers Data. It may be set together with an error. Apache Kafka sends none.
	History History
}

// ReplicaConfig configures a Replica. FS, Dir and Upstream must be set.
type ReplicaConfig struct {
	FS       vfs.FS
	Dir      string // metadata.log.dir, locked by the caller
	Upstream Upstream
	// SnapshotBytes is metadata.log.max.record.bytes.between.snapshots, 0 means 20 MiB.
	SnapshotBytes int64
	SegmentBytes  int32 // metadata.log.segment.bytes, 0 means 1 GiB
	Now           func() time.Time
	Codecs        *batch.Codecs
	Metrics       *metric.Registry
	Log           *slog.Logger
	Events        *destructive.Recorder // may be nil
	// Continues is the history of another copy that the node has been using, if this copy is to take its place.
	Continues History
}

// OpenReplica loads the local files. The image stays at the newest snapshot until Run learns how
// much of the log after it is committed.
func OpenReplica(cfg ReplicaConfig) (*Replica, error) {
	cfg.SnapshotBytes = cmp.Or(cfg.SnapshotBytes, 20<<20)
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Codecs == nil {
		cfg.Codecs = batch.NewCodecs()
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	r := &Replica{cfg: cfg, dir: join(cfg.Dir, metadataDirName), img: image.Empty(), changed: make(chan struct{}, 1)}
	if err := r.open(); err != nil {
		return nil, fmt.Errorf("metadata log in %s: %w", r.dir, errors.Join(err, r.Close()))
	}
	return r, nil
}

func (r *Replica) open() error {
	cfg := &r.cfg
	if err := cfg.FS.MkdirAll(r.dir, 0o755); err != nil {
		return err
	}
	// A Replica trims the log and deletes snapshots, which would destroy files that a controller's state refers to.
	if _, err := cfg.FS.Stat(join(r.dir, stateName)); err == nil {
		return fmt.Errorf("%s exists: this directory holds a controller's metadata log; "+
			"use a different metadata.log.dir for a node without the controller role", stateName)
	}
	corruptions(cfg.Metrics)
	if err := r.repairCopy(); err != nil {
		return err
	}
	r.disk = storage.NewSyncer(storage.SyncerConfig{
		FS:      cfg.FS,
		Path:    cfg.Dir,
		Syncs:   2,
		Open:    64,
		Codecs:  cfg.Codecs,
		Metrics: cfg.Metrics,
		Log:     cfg.Log,
		Now:     cfg.Now,
	})
	meta, err := openMetadata(cfg.FS, r.dir, cfg.SegmentBytes, r.disk)
	if err != nil {
		return err
	}
	meta.img = r.img
	r.meta = meta
	log := meta.log
	if err := r.loadNewest(); err != nil {
		return err
	}
	// The log must continue where the snapshot ends. A crash can break that, because the log is not synced. The
	// discarded records are fetched again.
	if log.EndOffset() < r.applied || log.StartOffset() > r.applied {
		if err := log.TruncateAll(r.applied); err != nil {
			return err
		}
	}
	atEnd, end := r.scanLog()
	r.votersAtOpen = atEnd.voters
	r.inherited = History{end: end, epochs: atEnd.epochs}
	if cfg.Continues.end > end {
		r.inherited = cfg.Continues
	}
	return cleanSnapshots(cfg.FS, r.dir, r.newest)
}

// loadNewest loads the newest readable snapshot. Corrupt snapshots are quarantined, and their data
// is fetched again.
func (r *Replica) loadNewest() error {
	list, err := r.cfg.FS.ReadDir(r.dir)
	if err != nil {
		return err
	}
	for i := len(list) - 1; i >= 0; i-- { // name order is offset order
		id, ok := parseSnapshotName(list[i].Name())
		if !ok || id.End == 0 { // skip the bootstrap snapshot; the leader has its records
			continue
		}
		if err := r.load(id); err != nil {
			if err := r.quarantine(corruptFile{
				snapshotKind, damage{file: snapshotName(r.dir, id), why: err},
			}); err != nil {
				return err
			}
			continue
		}
		return nil
	}
	return nil
}

// load replaces the image with the content of a snapshot file.
func (r *Replica) load(id SnapshotID) error {
	img, logged, err := loadSnapshot(r.cfg.FS, snapshotName(r.dir, id), r.cfg.Codecs, id)
	if err != nil {
		return err
	}
	r.begin(id, img, logged)
	return nil
}

// begin replaces the image with a loaded snapshot.
func (r *Replica) begin(id SnapshotID, img *image.Image, logged loggedQuorum) {
	r.img = img
	r.logged = logged
	r.applied = id.End
	r.newest = id
	r.sinceSnapshot = 0
	r.publishQuorum()
	r.meta.setSnapshot(id)
	r.meta.publish(img, nil, id.End)
}

func (r *Replica) publishQuorum() {
	r.meta.setKRaft(r.logged.kraft)
	r.meta.setLineage(r.logged.epochs)
	r.committedQuorum.Store(new(r.logged))
}

// Metadata returns the local copy of the committed log.
func (r *Replica) Metadata() *MetadataLog { return r.meta }

// Full reports whether the copy's disk is rejecting writes for lack of space. It never blocks.
func (r *Replica) Full() bool { return r.disk.Full() }

// fetchPause is how long the replica waits after an error.
const fetchPause = 100 * time.Millisecond

// Run follows the leader until ctx is done, when it returns nil. It returns an error if the disk
// fails, the first controllers that it reaches belong to another cluster, or the leader has another history.
func (r *Replica) Run(ctx context.Context) error {
	var syncing sync.WaitGroup
	defer syncing.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	syncing.Go(func() { r.syncChanges(ctx) })
	for fetched := false; ctx.Err() == nil; {
		from := r.meta.log.EndOffset()
		// The leader detects divergence from the epoch of the last record. If the log is empty, that record is in the
		// snapshot.
		epoch := model.Epoch(0)
		if e, ok := r.meta.log.LatestEpoch(); ok {
			epoch = e
		} else if r.newest.End == from {
			epoch = r.newest.Epoch
		}
		own := r.history()
		got, err := r.cfg.Upstream.Fetch(ctx, from, epoch, own)
		if own.conflicts(got.History) {
			return r.conflict(got.History)
		}
		if err == nil {
			fetched = true
			err = r.handleFetch(ctx, got)
		}
		var final *finalError
		switch {
		case ctx.Err() != nil:
		case errors.As(err, &final):
			return final.err
		case !fetched && errors.Is(err, ErrOtherCluster):
			// At startup this is a configuration mistake. Once the node has reached its own cluster, a wrong controller
			// is retried like any other failure.
			return err
		case err != nil:
			r.cfg.Log.Debug("metadata fetch failed; retrying", "error", err)
			_ = retry.Sleep(ctx, fetchPause)
		}
	}
	return nil
}

// syncChanges syncs the log in the background after each change of the image. A broker that forgot a change in a power
// failure could not recognize controllers that lack it too.
func (r *Replica) syncChanges(ctx context.Context) {
	for {
		select {
		case <-r.changed:
			_ = r.meta.log.Sync(ctx) // the next append reports a failed disk
		case <-ctx.Done():
			return
		}
	}
}

// history returns what this node knows to be committed. After a restart that is the whole log, because only Ottla's
// controllers send a history to compare it with, and they serve only committed records. A broker that was down for a
// whole migration may have uncommitted records from Apache Kafka, and then stops needlessly.
func (r *Replica) history() History {
	h := r.meta.History()
	if r.inherited.end > h.end {
		h.end = r.inherited.end
		h.epochs = r.inherited.epochs
	}
	return h
}

// conflict returns the error with which the replica stops at a leader of another history (invariant Q10).
func (r *Replica) conflict(leader History) error {
	own := r.history()
	// Only a recovery skips that many epochs. Its leap starts from a controller that may have been some epochs behind.
	if leader.epoch() >= max(own.epoch(), r.img.Epoch())+epochLeap/2 {
		return fmt.Errorf("%w: %w; the broker sets that metadata aside when it starts",
			ErrTwoHistories, ErrLossAccepted)
	}
	r.cfg.Events.Record(metadataEvent(destructive.TruncationRefused, ErrTwoHistories.Error()))
	return &conflictError{own, leader, "the active controller"}
}

// finalError is an error that a retry cannot fix: a disk failure, or records that do not apply to
// the image.
type finalError struct{ err error }

func (e *finalError) Error() string { return e.err.Error() }
func (e *finalError) Unwrap() error { return e.err }

// handleFetch processes one Fetch response.
func (r *Replica) handleFetch(ctx context.Context, got Fetched) error {
	switch {
	case got.Snapshot != SnapshotID{}:
		return r.fetchSnapshot(ctx, got.Snapshot)
	case got.Diverges:
		return r.truncate(got)
	}
	if len(got.Data) > 0 {
		if err := r.append(ctx, got.Data); err != nil {
			return err
		}
	}
	if err := r.apply(got.HighWatermark); err != nil {
		return &finalError{err}
	}
	// Report the high watermark once everything below it has been applied.
	if got.HighWatermark >= 0 && r.applied >= got.HighWatermark {
		r.meta.setKnown(true)
	}
	if r.sinceSnapshot >= r.cfg.SnapshotBytes && !r.img.InTransaction() { // a snapshot cannot hold an open transaction
		return r.snapshot()
	}
	return nil
}

// append appends the complete batches in data to the log. A partial last batch is ignored and
// fetched again.
func (r *Replica) append(ctx context.Context, data []byte) error {
	var ends []int
	next := r.meta.log.EndOffset()
	at := 0
	for b, err := range batch.All(data) {
		if errors.Is(err, batch.ErrShort) {
			break
		}
		if err != nil {
			return err
		}
		if err := b.Check(); err != nil {
			return err
		}
		if at == 0 && b.NextOffset() <= next { // a response starts with the batch that contains the fetch offset
			data = data[len(b):]
			continue
		}
		if b.BaseOffset() != next {
			return fmt.Errorf("%w: the leader sent a batch at offset %d, expected %d", ErrCorrupt, b.BaseOffset(), next)
		}
		next = b.NextOffset()
		at += len(b)
		ends = append(ends, at)
	}
	if len(ends) == 0 {
		return nil
	}
	if err := whileFull(ctx, r.cfg.Log, func() error { return appendAll(r.meta.log, data, ends) }); err != nil {
		return &finalError{err}
	}
	return nil
}

// apply applies the records below the high watermark to the image.
func (r *Replica) apply(high model.Offset) error {
	log := r.meta.log
	limit := min(high, log.EndOffset())
	for r.applied < limit {
		from := r.applied
		img := r.img
		sum := &image.Delta{From: r.img, To: r.img}
		err := readLog(log, from, limit, 4<<20, func(b batch.Batch) error {
			if b.NextOffset() > limit {
				return nil
			}
			if b.Control() {
				if err := r.logged.learn(r.cfg.Codecs, b); err != nil {
					return err
				}
			}
			next, delta, err := replayBatch(r.cfg.Codecs, img, b)
			if err != nil {
				return err
			}
			img = next
			sum = sum.Merge(delta)
			r.applied = b.NextOffset()
			r.last = b.MaxTimestamp()
			r.sinceSnapshot += int64(len(b))
			return nil
		})
		if err != nil {
			return err
		}
		if r.applied == from {
			return nil // the high watermark lies within a batch
		}
		r.img = img
		r.publishQuorum()
		r.meta.publish(img, sum, r.applied)
		if !sum.Empty() && len(r.changed) == 0 { // only this goroutine sends
			r.changed <- struct{}{}
		}
	}
	return nil
}

// truncate removes the records that diverge from the leader's log. It never removes committed
// records.
func (r *Replica) truncate(got Fetched) error {
	p := got.Place
	// The logs agree at most up to where the epoch ends in the shorter of them.
	end := p.End
	if own, until := r.meta.log.EpochEnd(p.Epoch); own == p.Epoch {
		end = min(end, until)
	}
	if end < r.applied {
		got.History.end = max(got.History.end, got.HighWatermark, p.End)
		return &finalError{r.conflict(got.History)}
	}
	r.inherited = History{}
	if err := r.meta.log.TruncateTo(end); err != nil {
		return &finalError{err}
	}
	return nil
}

// fetchSnapshot replaces the local log and image with the leader's snapshot.
func (r *Replica) fetchSnapshot(ctx context.Context, id SnapshotID) error {
	if id.End <= r.applied {
		return fmt.Errorf("the leader offered snapshot %s, but offset %d is already applied", id, r.applied)
	}
	in, err := r.cfg.Upstream.Snapshot(ctx, id)
	if err != nil {
		return err
	}
	defer in.Close()
	img, logged, err := receiveSnapshot(r.cfg.FS, r.dir, r.cfg.Codecs, id, in)
	if err != nil {
		return fmt.Errorf("the leader's snapshot: %w", err)
	}
	r.begin(id, img, logged)
	if err := r.meta.log.TruncateAll(id.End); err != nil {
		return &finalError{err}
	}
	return r.clean(id)
}

// snapshot writes a snapshot of the image and trims the log before it. A failed write, for example
// on a full disk, only leaves the log untrimmed. The next attempt is made after another
// SnapshotBytes have been applied.
func (r *Replica) snapshot() error {
	id := SnapshotID{End: r.applied, Epoch: r.img.Epoch()}
	r.sinceSnapshot = 0
	if _, err := writeSnapshot(r.cfg.FS, r.dir, r.cfg.Codecs, &snapshotJob{
		id:      id,
		img:     r.img,
		members: members{voters: r.logged.voters},
		epochs:  r.logged.epochs,
		kraft:   r.logged.kraft,
		last:    r.last,
		now:     r.cfg.Now().UnixMilli(),
	}); err != nil {
		r.cfg.Log.Error("cannot write a metadata snapshot", "error", err)
		return nil
	}
	r.newest = id
	r.meta.setSnapshot(id)
	if err := r.meta.log.AdvanceStart(id.End); err != nil {
		return &finalError{err}
	}
	return r.clean(id)
}

func (r *Replica) clean(keep SnapshotID) error {
	if err := cleanSnapshots(r.cfg.FS, r.dir, keep); err != nil {
		return &finalError{err}
	}
	return nil
}

// Close closes the files. Run must have returned.
func (r *Replica) Close() error {
	var err error
	if r.meta != nil {
		err = r.meta.log.Close()
	}
	if r.disk != nil {
		r.disk.Close()
	}
	return err
}

// Voters returns the voters according to the committed log, or nil if the quorum is static.
func (r *Replica) Voters() []Voter {
	if logged := r.committedQuorum.Load(); logged != nil && logged.kraft > 0 {
		return logged.voters
	}
	return nil
}
