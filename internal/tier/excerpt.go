package tier

import (
	"context"
	"errors"
	"io"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/tier/segment"
)

// errNotLocal means that a replica cannot supply the records of a remote segment.
var errNotLocal = errors.New("the local log does not have the same records")

// An excerpt is a range of a local log, presented as the content of one remote segment so that a lost object can be
// uploaded again (reupload.go).
//
// Replicas roll their segments at different offsets. If the lost object had the offsets 100 to 199, this replica may
// have them in two segments that start at 80 and 150. The excerpt joins the needed parts of both files, and computes
// the segment's Meta from their batches.
type excerpt struct {
	meta  segment.Meta
	files []*storage.ClosedSegment
}

// openExcerpt verifies and opens the batches that have the offsets from start to end. The caller must close the
// excerpt.
func openExcerpt(ctx context.Context, p *broker.Partition, start, end model.Offset) (*excerpt, error) {
	// A remote segment is stored with the outcomes of its transactions, which are known only below the last stable
	// offset.
	if start < p.Log().StartOffset() || end > p.Stable() {
		return nil, errNotLocal
	}
	x := new(excerpt)
	if err := x.read(ctx, p.Log(), start, end); err != nil {
		x.close()
		return nil, err
	}
	return x, nil
}

// read opens the local segments of the range, and fills in x.meta.
func (x *excerpt) read(ctx context.Context, log *storage.Log, start, end model.Offset) (err error) {
	add := func(b batch.Batch) {
		// The last file may go on beyond the range. The upload ends at meta.Size, which leaves the later batches out.
		if b.BaseOffset() < end {
			x.meta.Add(b)
		}
	}
	for _, local := range pendingSegments(log.Segments(), start) {
		if local.Base >= end {
			break
		}
		// Only a closed segment can be opened, and this segment may still be active.
		if err := log.Roll(local.Base); err != nil {
			return err
		}
		file, err := log.OpenClosed(ctx, local.Base, max(start, local.Base), add)
		if err != nil {
			return err
		}
		x.files = append(x.files, file)
	}
	if x.meta.Aborted, err = log.Aborted(start, end); err != nil {
		return err
	}
	if x.meta.Producers, err = log.ProducersAt(end); err != nil {
		return err
	}
	if start < log.StartOffset() { // retention has removed a part meanwhile
		return errNotLocal
	}
	return nil
}

// ReadAt reads the files as if they were one.
func (x *excerpt) ReadAt(p []byte, position int64) (int, error) {
	var rest []io.Reader
	for _, file := range x.files {
		skipped := min(position, file.Size())
		position -= skipped
		rest = append(rest, io.NewSectionReader(file, skipped, file.Size()-skipped))
	}
	return io.ReadFull(io.MultiReader(rest...), p)
}

func (x *excerpt) close() {
	for _, file := range x.files {
		_ = file.Close() // it was only read
	}
}
