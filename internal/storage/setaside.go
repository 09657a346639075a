package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strconv"
	"time"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A replica that returns after a crash may have offsets 300 to 599, which its leader lacks. Usually they were never
// acknowledged. But the leader's disk may have gone back to an earlier moment, and the replica cannot always tell. It
// therefore copies such records before it truncates them, to a segment file that `ottla dump` reads:
//
//	orders-0/set-aside/1767225600000/00000000000000000300.log
//
// The directory's name is the time of the copy in Unix milliseconds, so that the copy can expire.

// setAsideRead is the size of one read of the records.
const setAsideRead = 4 << 20

// SetAside durably copies the batches of the offsets [from, end), and records the event with the reason why. It
// returns ErrFull if the copy would take more than half of the free space.
func (r *Repair) SetAside(from, end model.Offset, why string) error {
	l := r.log
	from = max(from, l.StartOffset())
	end = min(end, l.EndOffset())
	if from >= end {
		return nil
	}
	// A truncation removes whole batches, and a segment's name must not be above its first batch.
	base, _ := l.batchAround(from)
	_, end = l.batchAround(end - 1)
	var size int64
	err := l.eachChunk(from, end, func(c *Chunk) error {
		size += c.Len()
		return nil
	})
	if err != nil || size == 0 {
		return err
	}
	total, usable, err := l.disk.fs.Space(l.dir)
	if err != nil {
		return err
	}
	if total > 0 && size > (usable-l.disk.reserveOf(total))/2 {
		return fmt.Errorf("%w: no room to set %d bytes of %s aside", ErrFull, size, l.dir)
	}

	l.mu.Lock()
	r.hasSetAside = true
	l.mu.Unlock()
	dir := filepath.Join(l.dir, format.SetAsideDir, strconv.FormatInt(l.disk.now().UnixMilli(), 10))
	err = l.copyToFile(format.SegmentPath(dir, base, format.LogSuffix), from, end)
	if isNoSpace(err) {
		return l.disk.writeError(err)
	}
	if err == nil {
		l.Record(destructive.TailSetAside.Because(why), max(base, l.StartOffset()), end, size)
	}
	return err
}

// batchAround returns the offsets [base, next) of the batch that contains an offset. If there is no such batch, or it
// cannot be read, the range has only that offset.
func (l *Log) batchAround(offset model.Offset) (base, next model.Offset) {
	c, err := l.Read(offset, l.EndOffset(), 1, true)
	if err != nil {
		return offset, offset + 1
	}
	defer c.Close()
	header := make(batch.Batch, batch.HeaderSize)
	if _, err := c.ReadAt(header, 0); err != nil || header.BaseOffset() > offset {
		return offset, offset + 1
	}
	return header.BaseOffset(), header.NextOffset()
}

// copyToFile writes the batches of [from, end) to a file that is two directories below the log's, and creates these.
func (l *Log) copyToFile(name string, from, end model.Offset) error {
	fsys := l.disk.fs
	dir := filepath.Dir(name)
	if err := fsys.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	err := replaceFile(fsys, name, func(w io.Writer) error {
		return l.eachChunk(from, end, func(c *Chunk) error { return copyRange(w, c, 0, c.Len()) })
	})
	if err != nil {
		return err
	}
	return errors.Join(fsys.SyncDir(filepath.Dir(dir)), fsys.SyncDir(l.dir))
}

// eachChunk passes the batches of [from, end) to use, in order. It skips the offsets that the log has lost.
func (l *Log) eachChunk(from, end model.Offset, use func(*Chunk) error) error {
	intact := []Hole{{From: from, To: end}}
	if x := l.Loss(); x != nil {
		for _, h := range x.Holes {
			intact = without(intact, h.From, h.To)
		}
	}
	for _, part := range intact {
		for at := part.From; at < part.To; {
			c, err := l.Read(at, part.To, setAsideRead, true)
			if err != nil {
				return err
			}
			if c.Len() == 0 { // compaction has removed the remaining batches
				c.Close()
				break
			}
			next := l.OffsetAfter(&c, at)
			err = use(&c)
			c.Close()
			if err != nil {
				return err
			}
			if next <= at {
				return l.repair.suspect(nil, fmt.Errorf("the batch at offset %d is unreadable", at))
			}
			at = next
		}
	}
	return nil
}

// ExpireSetAside deletes the copies that SetAside made before a time. It does no I/O for a log without any.
func (r *Repair) ExpireSetAside(before time.Time) error {
	l := r.log
	l.mu.Lock()
	has := r.hasSetAside
	l.mu.Unlock()
	if !has {
		return nil
	}
	dir := filepath.Join(l.dir, format.SetAsideDir)
	names, err := vfs.Names(l.disk.fs, dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, name := range names {
		made, invalid := strconv.ParseInt(name, 10, 64)
		if invalid != nil || made >= before.UnixMilli() { // an operator keeps a copy by renaming its directory
			continue
		}
		if failed := l.disk.fs.RemoveAll(filepath.Join(dir, name)); failed != nil {
			return failed
		}
		l.Record(destructive.Retention.Because("records that were set aside have expired"), 0, 0, 0)
	}
	return err
}
