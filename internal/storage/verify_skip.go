package storage

import (
	"math"
	"math/bits"

	"ottla.dev/ottla/internal/batch"
	"ottla.dev/ottla/internal/model"
)

const bitsPerByte = 8

// skip moves from invalid bytes to the next valid batch and reports whether there is one.
// Otherwise pos is the end of the file.
func (v *verifier) skip() (bool, error) {
	bad := v.pos
	within := int64(0)
	exact := model.NoOffset
	if h := v.following(); h != nil {
		after := bad + batch.LengthEnd + int64(h.Length())
		if h.BaseOffset() == v.end {
			// The invalid batch's header may be intact, and its record values may look like
			// batches. Within the length that the header declares, accept only a batch that
			// continues at the expected offset.
			within = after
			exact = h.NextOffset()
			if ok, err := v.validAt(after, exact); ok || err != nil {
				return ok, err
			}
		}
		if ok, err := v.resumesAt(bad, after, model.NoOffset); ok || err != nil {
			return ok, err
		}
	}
	const (
		magicAt = 16
		magic   = 2
	)
	for pos := bad + 1; pos+batch.HeaderSize <= v.size; pos++ {
		v.pos = pos
		head, err := v.at(batch.HeaderSize)
		if err != nil {
			return false, err
		}
		if head[magicAt] != magic {
			continue
		}
		if pos >= within {
			exact = model.NoOffset
		}
		if ok, err := v.resumesAt(bad, pos, exact); ok || err != nil {
			return ok, err
		}
	}
	v.pos = v.size
	return false, nil
}

// resumesAt is like validAt for the first batch after the invalid bytes that start at bad. If those are
// zeros, as in a lost sector, they may extend into the batch's base offset, which no checksum covers.
// The batch then counts as invalid, unless there is no room for it at a higher offset.
func (v *verifier) resumesAt(bad, pos int64, exact model.Offset) (bool, error) {
	if ok, err := v.validAt(pos, exact); !ok {
		return false, err
	}
	zeros, err := v.zerosBefore(pos)
	if err != nil {
		return false, err
	}
	h := v.following()
	if h == nil {
		return false, nil
	}
	if !zeros && h.BaseOffset() > 0 {
		return true, nil
	}
	// The true base offset would differ in one of the leading zero bytes.
	significantBytes := (bits.Len64(uint64(h.BaseOffset())) + bitsPerByte - 1) / bitsPerByte
	room := v.roomAfter(h, pos-bad)
	return room>>(significantBytes*bitsPerByte) <= 0, nil
}

// zerosBefore reports whether a run of zeros precedes pos.
func (v *verifier) zerosBefore(pos int64) (bool, error) {
	const length = 16 // intact batches often end with fewer: markers, and the trailers of gzip and LZ4
	if pos < length {
		return false, nil
	}
	var before [length]byte
	_, err := v.f.ReadAt(before[:], pos-length)
	return before == [length]byte{}, err
}

// roomAfter returns by how much the offsets of the batch at pos could be higher. h is its header, and
// skipped is the number of invalid bytes before it.
func (v *verifier) roomAfter(h batch.Batch, skipped int64) model.Offset {
	base := h.BaseOffset()
	end := h.NextOffset()
	if next := v.header(v.pos + batch.LengthEnd + int64(h.Length())); next != nil { // overwrites h
		return next.BaseOffset() - end
	}
	if v.limit != noLimit {
		return v.limit - end
	}
	if v.want != nil && v.want.durable >= end {
		return v.want.durable - end
	}
	return v.end + model.Offset(skipped) - base // assumes that each lost record took a byte or more
}

// validAt moves to pos and reports whether a valid batch starts there. Unless exact is NoOffset,
// the batch's base offset must equal exact.
func (v *verifier) validAt(pos int64, exact model.Offset) (bool, error) {
	v.pos = pos
	v.adjacent = false
	h := v.following()
	if h == nil || h.BaseOffset() < v.end || h.BaseOffset()-v.base > math.MaxInt32 ||
		exact != model.NoOffset && h.BaseOffset() != exact ||
		h.Count() < 0 || int64(h.Count()) > int64(h.LastOffsetDelta())+1 {
		return false, nil
	}
	end := v.end
	epoch := v.epoch
	_, err := v.next()
	v.pos = pos
	v.end = end
	v.epoch = epoch
	v.adjacent = false
	if corrupt(err) {
		return false, nil
	}
	return err == nil, err
}
