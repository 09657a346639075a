package storage

import (
	"math"
	"slices"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

const (
	bitsPerByte    = 8
	baseOffsetSize = 8   // bytes at the start of a batch
	sectorSize     = 512 // the smallest unit that a disk loses
)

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

// resumesAt is like validAt for the first batch after the invalid bytes that start at bad. The zeros of a
// lost sector may extend into its base offset, which no checksum covers. The batch then counts as invalid,
// unless there is no room for it at the higher offset that it would have had.
func (v *verifier) resumesAt(bad, pos int64, exact model.Offset) (bool, error) {
	if ok, err := v.validAt(pos, exact); !ok {
		return false, err
	}
	h := v.following()
	if h == nil {
		return false, nil
	}
	base := h.BaseOffset()
	room := v.roomAfter(h, pos-bad)
	if base == 0 {
		return room <= 0, nil
	}
	inLostSector := sectorSize - pos%sectorSize
	if inLostSector >= baseOffsetSize {
		return true, nil
	}
	lostUnit := model.Offset(1) << ((baseOffsetSize - inLostSector) * bitsPerByte)
	if base >= lostUnit || room < lostUnit {
		return true, nil
	}
	sector := make([]byte, sectorSize)
	if _, err := v.f.ReadAt(sector, pos+inLostSector-sectorSize); err != nil {
		return false, err
	}
	// A sector that was not written still has the valid bytes that preceded the write.
	invalid := sector[max(0, pos%sectorSize-(pos-bad)):]
	return slices.Max(invalid) != 0, nil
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
