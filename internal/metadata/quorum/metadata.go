package quorum

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file is the read side of the metadata log. It has two kinds of readers. A broker in the same process calls Wait
// and Next, and gets each committed image (the decoded metadata) with its delta, without reading the disk. A broker
// elsewhere sends Kafka's Fetch, which Place and Read serve from the files.
//
// A newly elected leader may have applied only 90 records when its predecessor had already served 100. If it reported
// 90 as the high watermark, Kafka's brokers would exit, because a high watermark must never fall. The high watermark is
// therefore unknown until the new leader has committed an entry of its own (invariant Q6 in quorum.go).

// keepSteps is how many images an in-process reader may lag and still receive deltas.
const keepSteps = 64

// MetadataLog is the committed metadata log. It serves bytes to nodes that fetch it and images to
// readers in this process. All methods are safe for concurrent use. Only the loop goroutine
// publishes.
type MetadataLog struct {
	log *storage.Log
	fs  vfs.FS
	dir string
	// corrupt is called when a read finds corruption. It receives the bytes that were read, unless
	// a whole file is affected. It is nil on a node that does not serve the log to others.
	corrupt func(corruptFile, []byte)
	codecs  *batch.Codecs

	mu       sync.Mutex
	verified time.Time // when the snapshot was last verified
	// img is the image of all committed and applied records; last is the offset after them.
	img  *image.Image
	last model.Offset
	// known is set while the high watermark may be reported (invariant Q6): an entry of this node's
	// current term has been committed.
	known bool
	// steps holds the most recent changes to img, oldest first.
	steps []step
	// changed is closed and replaced on every publish.
	changed  chan struct{}
	snapshot SnapshotID
	kraft    int16 // kraft.version level; set only on a node outside the quorum
	// epochs is set before the records that it describes are published.
	epochs        lineage
	producerFloor int64 // constant; see producerfloor.go
}

// A step is the transition from one committed image to the next.
type step struct {
	from, to *image.Image
	delta    *image.Delta
}

// SnapshotError reports that an offset has been trimmed from the log. The reader must load the
// snapshot and continue from its end offset.
type SnapshotError struct {
	From model.Offset
	ID   SnapshotID
}

func (e *SnapshotError) Error() string {
	return fmt.Sprintf("offset %d has been trimmed from the metadata log; it is covered by snapshot %s", e.From, e.ID)
}

// HighWatermark returns the offset after the last committed record, or -1 until an entry of the
// leader's own term is known to be committed (invariant Q6).
func (m *MetadataLog) HighWatermark() model.Offset {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.known {
		return model.NoOffset
	}
	return m.last
}

// StartOffset returns the first offset that Read can return.
func (m *MetadataLog) StartOffset() model.Offset { return m.log.StartOffset() }

// end returns the offset after the last applied record, even if the high watermark is unknown.
func (m *MetadataLog) end() model.Offset {
	end, _ := m.endAndKnown()
	return end
}

// endAndKnown returns the offset after the last applied record, and whether that offset is the high
// watermark. If it is not, an earlier leader may have committed more.
func (m *MetadataLog) endAndKnown() (end model.Offset, known bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.last, m.known
}

// Image returns the committed image.
func (m *MetadataLog) Image() *image.Image {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.img
}

// Wait blocks until the record at from is committed, or returns ctx's error.
func (m *MetadataLog) Wait(ctx context.Context, from model.Offset) error {
	for {
		m.mu.Lock()
		ok := m.known && m.last > from
		changed := m.changed
		m.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Next returns the image that follows img, and the delta between them. If img is too old for a
// delta, Next returns the newest image and a nil delta, and the caller must compare the two. If
// nothing was committed after img, it returns img. The image and the delta are shared and must not
// be modified. max is unused here; a remote implementation uses it to limit its reads.
func (m *MetadataLog) Next(img *image.Image, max int64) (next *image.Image, delta *image.Delta, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if img.Offset() >= m.img.Offset() {
		return img, &image.Delta{From: img, To: img}, nil
	}
	for _, s := range m.steps {
		if s.from.Offset() == img.Offset() {
			return s.to, s.delta, nil
		}
	}
	return m.img, nil, nil
}

// Read returns complete, committed batches, starting with the batch that contains from: about max bytes, and at least
// one batch. It returns no data if from is the end, or is past the end while the high watermark is unknown. The error
// is a *SnapshotError for a trimmed offset, and wraps storage.ErrOutOfRange for an offset past the end.
func (m *MetadataLog) Read(from model.Offset, max int64) ([]byte, error) {
	end, known := m.endAndKnown()
	if from == end || from > end && !known {
		return nil, nil
	}
	data, err := readBytes(m.log, from, end, max)
	if err == nil {
		err = verifyBatches(data, from)
	}
	// The reader would get the same corrupt bytes on every retry. The callback has a new snapshot written, which
	// replaces this part of the log (verify.go).
	if m.corrupt != nil && (errors.Is(err, batch.ErrCorrupt) || errors.Is(err, batch.ErrInvalid)) {
		m.corrupt(corruptFile{metadataKind, damage{why: fmt.Errorf("reading %s from offset %d: %w", m.dir, from, err)}},
			data)
		return nil, err
	}
	if errors.Is(err, storage.ErrOutOfRange) && from < m.log.StartOffset() {
		if id, ok := m.LatestSnapshot(); ok {
			return nil, &SnapshotError{From: from, ID: id}
		}
	}
	return data, err
}

// A Place describes how a reader's log relates to the local log. The zero value means that the logs match and the
// reader can continue.
type Place struct {
	// Snapshot is set if the requested offset has been trimmed. The reader must load this snapshot
	// first.
	Snapshot SnapshotID
	// Diverges is set if the reader has records that this log lacks. The logs may match up to End,
	// in Epoch and earlier epochs.
	Diverges bool
	Epoch    model.Epoch
	End      model.Offset
}

// Place locates a reader that requests offset from and whose last record has the given epoch (both
// 0 for an empty reader). It reports no divergence while the high watermark is unknown: the reader
// may have records that the previous leader committed and the new leader has not applied yet.
func (m *MetadataLog) Place(from model.Offset, epoch model.Epoch) Place {
	start := m.log.StartOffset()
	end, known := m.endAndKnown()
	snap, _ := m.LatestSnapshot()
	// If the reader is at the very start of a trimmed log, its last record is no longer here, and only the snapshot's
	// epoch can confirm that the logs match.
	switch {
	case from == 0 && start == 0:
		return Place{}
	case from < start, from == start && epoch != snap.Epoch && snap.End == start:
		return Place{Snapshot: snap}
	case from == start && snap.End == start:
		return Place{}
	}
	if !known {
		return Place{}
	}
	// As in KIP-595, the logs match if this log has the reader's epoch, and that epoch reaches at least up to from.
	at, until := m.log.EpochEnd(epoch)
	if at == model.NoEpoch { // the reader's epoch is newer than any in this log
		at = epoch
		until = end
		if last, ok := m.log.LatestEpoch(); ok {
			at = last
		}
		return Place{Diverges: true, Epoch: at, End: until}
	}
	until = min(until, end)
	if at != epoch || from > until {
		return Place{Diverges: true, Epoch: at, End: until}
	}
	return Place{}
}

// LatestSnapshot returns the ID of the newest snapshot, if there is one.
func (m *MetadataLog) LatestSnapshot() (SnapshotID, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.snapshot, m.snapshot.End > 0
}

// A Snapshot is an open snapshot file.
type Snapshot struct {
	ID   SnapshotID
	Size int64
	f    vfs.File
}

var _ io.ReaderAt = (*Snapshot)(nil)

// ReadAt reads bytes of the snapshot.
func (s *Snapshot) ReadAt(p []byte, off int64) (int, error) { return s.f.ReadAt(p, off) }

// Close closes the file.
func (s *Snapshot) Close() error { return s.f.Close() }

// OpenSnapshot opens a snapshot by ID. The error wraps fs.ErrNotExist if the snapshot has been
// deleted.
func (m *MetadataLog) OpenSnapshot(id SnapshotID) (*Snapshot, error) {
	if err := m.verifySnapshot(id); err != nil {
		return nil, fmt.Errorf("snapshot %s: %w", id, err)
	}
	f, err := m.fs.Open(snapshotName(m.dir, id))
	if err != nil {
		return nil, fmt.Errorf("snapshot %s: %w", id, err)
	}
	size, err := f.Size()
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("snapshot %s: %w", id, err)
	}
	return &Snapshot{ID: id, Size: size, f: f}, nil
}

// KRaft returns the kraft.version level in the log, on a node outside the quorum. Members use
// Status instead.
func (m *MetadataLog) KRaft() int16 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.kraft
}

func (m *MetadataLog) setKRaft(level int16) {
	m.mu.Lock()
	m.kraft = level
	m.mu.Unlock()
}

// History identifies the committed records.
func (m *MetadataLog) History() History {
	m.mu.Lock()
	defer m.mu.Unlock()
	return History{end: m.last, epochs: m.epochs, producerFloor: m.producerFloor}
}

func (m *MetadataLog) setLineage(epochs lineage) {
	m.mu.Lock()
	m.epochs = epochs
	m.mu.Unlock()
}

func (m *MetadataLog) setSnapshot(id SnapshotID) {
	m.mu.Lock()
	m.snapshot = id
	m.mu.Unlock()
}

// publish makes a new end offset and its image visible. delta is nil if the image comes from a snapshot instead of the
// previous image.
func (m *MetadataLog) publish(img *image.Image, delta *image.Delta, end model.Offset) {
	m.mu.Lock()
	if delta == nil {
		m.steps = nil
	} else {
		// Drop half of the steps at once, so that the slice is not shifted on every publish.
		if len(m.steps) >= keepSteps {
			m.steps = append(m.steps[:0], m.steps[keepSteps/2:]...)
		}
		m.steps = append(m.steps, step{m.img, img, delta})
	}
	m.img = img
	m.last = end
	m.notifyLocked()
	m.mu.Unlock()
}

// setKnown sets whether the high watermark may be reported.
func (m *MetadataLog) setKnown(known bool) {
	m.mu.Lock()
	if m.known != known {
		m.known = known
		m.notifyLocked()
	}
	m.mu.Unlock()
}

func (m *MetadataLog) notifyLocked() {
	close(m.changed)
	m.changed = make(chan struct{})
}
