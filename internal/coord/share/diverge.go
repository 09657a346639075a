package share

import (
	"encoding/binary"
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
)

// A state refers to the log as it was in the state's leader epoch. An unclean election can truncate
// that log, and later records then reuse its offsets. A leader therefore sends its leader epoch history
// with each Read. The coordinator discards the state from the first offset of a later epoch on, in the
// same record that raises the state's leader epoch, so no crash can separate the two.
//
// After clean elections nothing is discarded: a leader delivers only records below its high watermark,
// and every later epoch starts at or above that.

// History describes a partition's log on its leader. The zero value means that the log is unknown.
type History struct {
	Epochs []EpochStart // ascending
	End    model.Offset // the log end offset; -1 if unknown
}

// EpochStart is the first offset of a leader epoch.
type EpochStart struct {
	Epoch model.Epoch
	Start model.Offset
}

// Rewind is the effect that reports that the state of a share-partition was discarded from an offset on.
type Rewind struct {
	Of          Key
	LeaderEpoch model.Epoch  // the epoch that the discarded state referred to
	From        model.Offset // the offset after the last record that the state covered
	To          model.Offset // the offset at which the log diverges
}

// extent returns the offset after the last record that the state covers.
func (s State) extent() model.Offset {
	if n := len(s.Ranges); n > 0 {
		return s.Ranges[n-1].Last + 1
	}
	return s.Start
}

// below returns the part of the state that concerns the records below an offset.
func (s State) below(end model.Offset) State {
	var kept []Range
	var complete int64
	for _, r := range s.Ranges {
		if r.First >= end {
			break
		}
		r.Last = min(r.Last, end-1)
		kept = append(kept, r)
		if r.Status.Complete() {
			complete += r.Len()
		}
	}
	s.Start = min(s.Start, end)
	s.Ranges = kept
	s.Complete = int32(min(complete, math.MaxInt32))
	return s
}

// divergence returns the offset from which the state refers to other records than those in the log.
// ok is false if there is none.
func (e *entry) divergence(log History) (_ model.Offset, ok bool) {
	if e.epochUnknown && (log.End < 0 || e.extent() <= log.End) {
		return model.NoOffset, false // the state may stem from an offset reset in any later epoch
	}
	for _, later := range log.Epochs {
		if later.Epoch > e.LeaderEpoch {
			return later.Start, later.Start < e.extent()
		}
	}
	return model.NoOffset, false
}

// The value of feature.ShareHistoryTag is the log end offset, followed by each epoch and its start offset.
const (
	offsetBytes     = 8
	epochBytes      = 4
	epochStartBytes = epochBytes + offsetBytes
)

// tags returns the tagged fields that carry the history in a request.
func (h History) tags() (tags kmsg.Tags) {
	if len(h.Epochs) == 0 {
		return tags
	}
	b := binary.BigEndian.AppendUint64(nil, uint64(h.End))
	for _, e := range h.Epochs {
		b = binary.BigEndian.AppendUint32(b, uint32(e.Epoch))
		b = binary.BigEndian.AppendUint64(b, uint64(e.Start))
	}
	tags.Set(feature.ShareHistoryTag, b)
	return tags
}

// historyOf returns the history in a request's tagged fields. It ignores a malformed one.
func historyOf(tags kmsg.Tags) History {
	var b []byte
	tags.Each(func(tag uint32, value []byte) {
		if tag == feature.ShareHistoryTag {
			b = value
		}
	})
	if len(b) < offsetBytes || (len(b)-offsetBytes)%epochStartBytes != 0 {
		return History{}
	}
	h := History{End: model.Offset(binary.BigEndian.Uint64(b))}
	for b = b[offsetBytes:]; len(b) > 0; b = b[epochStartBytes:] {
		e := EpochStart{
			Epoch: model.Epoch(binary.BigEndian.Uint32(b)),
			Start: model.Offset(binary.BigEndian.Uint64(b[epochBytes:])),
		}
		if e.Start < 0 {
			return History{}
		}
		h.Epochs = append(h.Epochs, e)
	}
	return h
}
