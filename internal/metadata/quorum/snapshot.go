package quorum

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file writes and reads metadata snapshots. A partition whose leader has changed a thousand times has a thousand
// records in the metadata log, but only one in a snapshot. With a snapshot, the log before it can be deleted, and a
// starting node replays only the rest.
//
// Snapshots use Kafka's format (KIP-630). Each is a file %020d-%010d.checkpoint in __cluster_metadata-0, named by the
// offset after the last record that it covers and by that record's epoch.
//
//	control batch  SnapshotHeader, KRaftVersion, KRaftVoters
//	data batches   the image's records, with offsets counted from the start of the file
//	control batch  SnapshotFooter
//
// A snapshot is written as name.part, synced and renamed, and then the directory is synced, so a
// file with the final name is complete. It takes effect when the state file records it.

// SnapshotID identifies a snapshot.
type SnapshotID struct {
	End   model.Offset // offset after the last record covered
	Epoch model.Epoch  // leader epoch of the last record covered
}

// String returns the snapshot's file name without the suffix.
func (id SnapshotID) String() string { return fmt.Sprintf("%020d-%010d", id.End, id.Epoch) }

const (
	checkpointSuffix = ".checkpoint"
	partSuffix       = ".part"

	// maxSnapshotBatch limits the compressed and decompressed size of a batch in a snapshot or the
	// metadata log. Kafka's internal.metadata.max.batch.size.in.bytes is 8 MiB.
	maxSnapshotBatch = 32 << 20
	// snapshotBuffer is the number of bytes written at a time.
	snapshotBuffer = 1 << 20
)

func snapshotName(dir string, id SnapshotID) string {
	return join(dir, id.String()+checkpointSuffix)
}

// parseSnapshotName parses the file name of a snapshot.
func parseSnapshotName(name string) (id SnapshotID, ok bool) {
	base, ok := strings.CutSuffix(name, checkpointSuffix)
	if !ok || len(base) != 31 {
		return id, false
	}
	var end, epoch int64
	n, err := fmt.Sscanf(base, "%020d-%010d", &end, &epoch)
	if n != 2 || err != nil || end < 0 || epoch < 0 || epoch > 1<<31-1 {
		return id, false
	}
	id = SnapshotID{model.Offset(end), model.Epoch(epoch)}
	// Sscanf also accepts other spellings, such as a sign, so compare with the canonical name.
	return id, id.String() == base
}

// snapshotJob is the immutable input for writing a snapshot.
type snapshotJob struct {
	id  SnapshotID
	at  position
	img *image.Image
	members
	epochs lineage
	kraft  int16 // level of kraft.version
	last   int64 // timestamp of the last batch covered
	now    int64
	// replace is set if the log before this snapshot must no longer be served.
	replace bool
}

// writeSnapshot atomically writes a snapshot file and returns its size.
func writeSnapshot(fsys vfs.FS, dir string, codecs *batch.Codecs, job *snapshotJob) (int64, error) {
	name := snapshotName(dir, job.id)
	f, err := createPart(fsys, name)
	if err != nil {
		return 0, fmt.Errorf("snapshot %s: %w", job.id, err)
	}
	size, err := writeImage(f, codecs, job)
	if err = endPart(f, err); err == nil {
		err = publish(fsys, dir, name)
	}
	if err != nil {
		return 0, fmt.Errorf("snapshot %s: %w", job.id, err)
	}
	return size, nil
}

// createPart creates the .part file for the snapshot with the final path name.
func createPart(fsys vfs.FS, name string) (vfs.File, error) {
	// A leftover file may already be read-only (see publish), and could then not be opened for writing.
	if err := vfs.RemoveIfExists(fsys, name+partSuffix); err != nil {
		return nil, err
	}
	return fsys.OpenFile(name+partSuffix, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
}

// endPart syncs a .part file, unless writing it failed, and closes it.
func endPart(f vfs.File, err error) error {
	if err == nil {
		err = f.Sync()
	}
	return cmp.Or(err, f.Close())
}

// publish renames a synced .part file to its final name.
func publish(fsys vfs.FS, dir, name string) error {
	if err := fsys.Chmod(name+partSuffix, 0o400); err != nil {
		return err
	}
	if err := fsys.Rename(name+partSuffix, name); err != nil {
		return err
	}
	return fsys.SyncDir(dir)
}

// writeImage writes the header, the image's records and the footer to f, and returns the number of bytes.
func writeImage(f vfs.File, codecs *batch.Codecs, job *snapshotJob) (int64, error) {
	w := newBatcher(codecs, 0, job.id.Epoch, job.now)
	var at int64
	// spill writes the completed batches once they reach least bytes, so that a large image is never encoded in memory
	// as a whole.
	spill := func(least int) error {
		if len(w.out) < least {
			return nil
		}
		n, err := f.WriteAt(w.out, at)
		at += int64(n)
		w.out = w.out[:0]
		return err
	}
	header := record.NewSnapshotHeaderRecord()
	header.LastContainedLogTimestamp = job.last
	head := append([]controlRecord{{batch.SnapshotHeader, withLineage(header.Append(nil, 0), job.epochs)}},
		votersRecords(job.voters, job.kraft)...)
	if err := w.controls(head...); err != nil {
		return 0, err
	}
	level := job.img.Feature(feature.MetadataVersion)
	one := make([]record.Metadata, 1)
	for r := range job.img.Records() {
		one[0] = r
		if err := w.add(one, level); err != nil {
			return 0, err
		}
		if err := spill(snapshotBuffer); err != nil {
			return 0, err
		}
	}
	err := w.controls(controlRecord{batch.SnapshotFooter, record.NewSnapshotFooterRecord().Append(nil, 0)})
	if err != nil {
		return 0, err
	}
	if err := spill(0); err != nil {
		return 0, err
	}
	return at, nil
}

// loadSnapshot reads a snapshot file and returns its image and quorum configuration.
func loadSnapshot(
	fsys vfs.FS, name string, codecs *batch.Codecs, id SnapshotID,
) (img *image.Image, logged loggedQuorum, err error) {
	f, err := fsys.Open(name)
	if err != nil {
		return nil, logged, fmt.Errorf("snapshot %s: %w", id, err)
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, logged, fmt.Errorf("snapshot %s: %w", id, err)
	}
	var readErr error
	img, err = image.Load(id.End-1, id.Epoch, snapshotRecords(f, size, codecs, &logged, &readErr))
	if err = errors.Join(readErr, err); err != nil {
		return nil, logged, fmt.Errorf("snapshot %s: %w", id, err)
	}
	return img, logged, nil
}

// receiveSnapshot stores a snapshot received from another node. The file gets its final name only
// after it has been validated.
func receiveSnapshot(
	fsys vfs.FS, dir string, codecs *batch.Codecs, id SnapshotID, from io.Reader,
) (img *image.Image, logged loggedQuorum, err error) {
	name := snapshotName(dir, id)
	f, err := createPart(fsys, name)
	if err != nil {
		return nil, logged, err
	}
	_, err = io.Copy(io.NewOffsetWriter(f, 0), from)
	if err := endPart(f, err); err != nil {
		return nil, logged, err
	}
	if img, logged, err = loadSnapshot(fsys, name+partSuffix, codecs, id); err != nil {
		return nil, logged, err
	}
	return img, logged, publish(fsys, dir, name)
}

// snapshotRecords yields the metadata records of a snapshot of size bytes, and updates logged from
// its control records. If it cannot read up to a valid footer, it stores the error in fail.
func snapshotRecords(
	f io.ReaderAt, size int64, codecs *batch.Codecs, logged *loggedQuorum, fail *error,
) iter.Seq[record.Metadata] {
	return func(yield func(record.Metadata) bool) {
		var at int64
		var buf []byte
		header := false
		footer := false
		for at < size && !footer {
			b, err := readBatch(f, at, size, &buf)
			if err != nil {
				*fail = err
				return
			}
			at += int64(len(b))
			if b.Control() {
				h, e, err := snapshotControls(codecs, b)
				if err == nil {
					err = logged.learn(codecs, b)
				}
				if err != nil {
					*fail = err
					return
				}
				header = header || h
				footer = e
				continue
			}
			recs, err := decodeBatch(codecs, b)
			if err != nil {
				*fail = err
				return
			}
			for _, r := range recs {
				if !yield(r) {
					return
				}
			}
		}
		// A file that was cut off between two batches has only valid checksums. The missing footer reveals the loss.
		if !header || !footer || at != size {
			*fail = fmt.Errorf("%w: incomplete snapshot: header %t, footer %t, %d of %d bytes read",
				ErrCorrupt, header, footer, at, size)
		}
	}
}

// readBatch reads and checks the batch at a position; it reuses buf.
func readBatch(f io.ReaderAt, at, size int64, buf *[]byte) (batch.Batch, error) {
	var head [batch.HeaderSize]byte
	if size-at < int64(len(head)) {
		return nil, fmt.Errorf("%w: %d bytes at position %d are too short for a batch", ErrCorrupt, size-at, at)
	}
	if _, err := f.ReadAt(head[:], at); err != nil {
		return nil, err
	}
	n, err := batch.Peek(head[:])
	if err != nil {
		return nil, fmt.Errorf("batch at position %d: %w", at, err)
	}
	if int64(n) > size-at || n > maxSnapshotBatch {
		return nil, fmt.Errorf("%w: batch of %d bytes at position %d of %d", ErrCorrupt, n, at, size)
	}
	*buf = slices.Grow((*buf)[:0], n)[:n]
	if m, err := f.ReadAt(*buf, at); m < n {
		return nil, err
	}
	b := batch.Batch(*buf)
	return b, b.Check()
}

// snapshotControls reports whether a control batch contains a snapshot header or footer.
func snapshotControls(codecs *batch.Codecs, b batch.Batch) (header, footer bool, err error) {
	for r, err := range codecs.Records(b, maxSnapshotBatch) {
		if err != nil {
			return false, false, err
		}
		t, err := batch.ParseControlKey(r.Key)
		if err != nil {
			return false, false, err
		}
		header = header || t == batch.SnapshotHeader
		footer = footer || t == batch.SnapshotFooter
	}
	return header, footer, nil
}

// cleanSnapshots removes all .part files, and every snapshot that is not listed in keep. It must not be called while a
// snapshot is being written.
func cleanSnapshots(fsys vfs.FS, dir string, keep ...SnapshotID) error {
	list, err := fsys.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range list {
		id, ok := parseSnapshotName(e.Name())
		if !ok && !strings.HasSuffix(e.Name(), checkpointSuffix+partSuffix) || slices.Contains(keep, id) {
			continue
		}
		if err := vfs.RemoveIfExists(fsys, filepath.Join(dir, e.Name())); err != nil {
			return fmt.Errorf("removing snapshot %s: %w", e.Name(), err)
		}
	}
	return nil
}

func join(dir, name string) string { return filepath.Join(dir, name) }
