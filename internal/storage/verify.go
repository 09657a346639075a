package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
)

// noLimit is the upper offset bound of the last segment, which has no successor.
const noLimit = model.Offset(math.MaxInt64)

// expectation holds the offsets and leader epochs that a log is known to have from files other than
// its segments. Batches are verified against it.
type expectation struct {
	durable    model.Offset // the log reached this offset, at a batch boundary
	exact      bool         // the log ended exactly at durable; after a crash it may be longer
	epoch      model.Epoch  // leader epoch of the record before durable; NoEpoch if unknown
	epochLimit model.Epoch  // exclusive upper bound on the batches' leader epochs; 0 if unknown
	epochs     epochs       // the leader epoch checkpoint, which may itself be corrupt
	dense      bool         // the log is not known to have been compacted
}

// verifier reads the batches of a segment and verifies each. The CRC covers neither a
// batch's base offset nor its leader epoch, so these are compared with its neighbours.
type verifier struct {
	batches
	want  *expectation // nil: only CRCs and ascending offsets are verified
	base  model.Offset // base offset of the segment
	limit model.Offset // exclusive upper bound on the segment's offsets

	// end and epoch are the end offset and leader epoch of the last valid batch. adjacent means
	// that this batch ends at pos.
	end      model.Offset
	epoch    model.Epoch
	adjacent bool

	ahead [batch.HeaderSize]byte
}

func newVerifier(f io.ReaderAt, base model.Offset, size int64, limit model.Offset, want *expectation) *verifier {
	return &verifier{
		batches: batches{f: f, size: size},
		want:    want,
		base:    base,
		limit:   limit,
		end:     base,
		epoch:   model.NoEpoch,
	}
}

// next returns the next batch, which is valid until the next call, or io.EOF. After an
// error pos is still the position of the invalid bytes.
func (v *verifier) next() (batch.Batch, error) {
	pos := v.pos
	b, err := v.batches.next()
	if err == nil {
		err = v.checkOrder(b)
	}
	if err != nil {
		v.pos = pos
		return nil, err
	}
	v.end = b.NextOffset()
	v.epoch = b.LeaderEpoch()
	v.adjacent = true
	return b, nil
}

func (v *verifier) checkOrder(b batch.Batch) error {
	base := b.BaseOffset()
	last := b.LastOffset()
	if base < v.end || last < base || last-v.base > math.MaxInt32 || v.want != nil && base > v.end && v.misplaced(b) {
		return fmt.Errorf("%w: offsets %d to %d after %d", format.ErrCorrupt, base, last, v.end)
	}
	if v.want != nil && b.LeaderEpoch() != v.epoch && v.wrongEpoch(b) {
		return fmt.Errorf("%w: leader epoch %d at offset %d, after epoch %d",
			format.ErrCorrupt, b.LeaderEpoch(), base, v.epoch)
	}
	return nil
}

// misplaced reports whether the offset gap before batch b is caused by a corrupt base offset.
func (v *verifier) misplaced(b batch.Batch) bool {
	if b.NextOffset() > v.limit {
		return true
	}
	// invalid bytes before b may explain the gap
	x := v.want
	skipped := !v.adjacent && v.pos > int64(len(b))
	if v.limit == noLimit && v.end < x.durable && b.NextOffset() > x.durable && (!skipped || x.exact) {
		return true
	}
	if v.following() != nil {
		return v.overtaken(b)
	}
	return v.limit == noLimit && !skipped && v.end >= x.durable && x.dense && x.epochLimit > 0
}

// lookahead is the number of batches that are compared with a batch that follows a gap.
const lookahead = 4

// overtaken reports whether one of the batches after b starts before the end of b, and leaves enough
// offsets for b and the batches in between. Those may have corrupt base offsets too. Because the later
// batch could be the corrupt one instead, any but the first must leave no gap or agree with its successor.
func (v *verifier) overtaken(b batch.Batch) bool {
	least := v.end + b.NextOffset() - b.BaseOffset()
	pos := v.pos
	confirm := model.NoOffset // end offset of the previous batch, if that needs confirmation
	for i := range lookahead {
		n := v.header(pos)
		if n == nil {
			break
		}
		base := n.BaseOffset()
		early := base >= least && base < b.NextOffset()
		if early && (i == 0 || base == least) || base == confirm && confirm != model.NoOffset {
			return true
		}
		confirm = model.NoOffset
		if early {
			confirm = n.NextOffset()
		}
		least = least + n.NextOffset() - base
		pos = pos + batch.LengthEnd + int64(n.Length())
	}
	return false
}

// wrongEpoch reports whether b, which seems to start an epoch, has a corrupt leader epoch.
func (v *verifier) wrongEpoch(b batch.Batch) bool {
	e := b.LeaderEpoch()
	x := v.want
	if e < v.epoch {
		return true
	}
	noted, known := x.epochs.at(b.BaseOffset())
	if known && e == noted {
		return false
	}
	n := v.following()
	switch {
	case n != nil && n.LeaderEpoch() == e:
		return false
	case n != nil && n.LeaderEpoch() < e && n.LeaderEpoch() >= v.epoch:
		return true
	case b.BaseOffset() < x.durable && x.epoch != model.NoEpoch:
		return e > x.epoch
	}
	return x.epochLimit > 0 && e >= x.epochLimit
}

// following returns the header at pos without verifying its batch, or nil if there is none.
func (v *verifier) following() batch.Batch { return v.header(v.pos) }

// header is like following for any position. The result is valid until the next call.
func (v *verifier) header(pos int64) batch.Batch {
	head := v.ahead[:]
	if v.size-pos < batch.HeaderSize {
		return nil
	}
	if at := pos - v.from; at >= 0 && at+batch.HeaderSize <= int64(len(v.buf)) {
		head = v.buf[at:][:batch.HeaderSize]
	} else if _, err := v.f.ReadAt(head, pos); err != nil {
		return nil
	}
	if _, err := batch.Peek(head); err != nil {
		return nil
	}
	return head
}

// wholeLast returns the number of offsets in the invalid batch at pos, if that batch was written
// completely and is the last one in the file. Otherwise it returns 0.
func (v *verifier) wholeLast() model.Offset {
	h := v.following()
	if h == nil || h.BaseOffset() != v.end || v.pos+batch.LengthEnd+int64(h.Length()) != v.size {
		return 0
	}
	return max(1, model.Offset(min(int64(h.LastOffsetDelta())+1, int64(h.Count()))))
}

// corrupt reports whether an error means that a file's content is invalid.
func corrupt(err error) bool {
	for _, is := range [...]error{
		format.ErrCorrupt, batch.ErrCorrupt, batch.ErrInvalid, batch.ErrShort, io.ErrUnexpectedEOF,
	} {
		if errors.Is(err, is) {
			return true
		}
	}
	return false
}

// corruptOrMissing is like corrupt, but also matches a file that is missing or too short.
func corruptOrMissing(err error) bool {
	return corrupt(err) || errors.Is(err, io.EOF) || errors.Is(err, fs.ErrNotExist)
}

// epochCheck detects a corrupt leader epoch checkpoint: two adjacent batches have the same leader
// epoch, but the checkpoint lists a different one.
type epochCheck struct {
	epochs   epochs
	from, to model.Offset // the offsets that the checkpoint must cover
	odd      bool         // the last batch contradicted the checkpoint
	last     model.Epoch
}

func (c *epochCheck) contradicted(b batch.Batch) bool {
	e := b.LeaderEpoch()
	base := b.BaseOffset()
	noted, _ := c.epochs.at(base)
	odd := e >= 0 && e != noted && base >= c.from && base < c.to
	twice := odd && c.odd && e == c.last
	c.odd = odd
	c.last = e
	return twice
}
