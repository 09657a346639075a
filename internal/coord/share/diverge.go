package share

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
)

// A state refers to the log as it was in the state's leader epoch. An unclean election can truncate
// that log, and later records then reuse its offsets. A leader therefore sends its leader epoch history
// with each Read. The coordinator discards the state from the first offset of a later epoch on, in the
// same record that raises the state's leader epoch, so no crash can separate the two.
//
// A second unclean election can bring back records of an earlier epoch, at offsets where the state refers
// to others. A snapshot therefore keeps the history that its leader sent, for comparison with the next.
//
// After clean elections nothing is discarded: a leader delivers only records below its high watermark,
// and every later epoch starts at or above that.
//
// Both the leader and the coordinator must take part. If either runs Apache Kafka, the group can skip the records at
// reused offsets.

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

// Below returns the part of the state that concerns the records below an offset.
func (s State) Below(end model.Offset) State {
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
	at := e.extent()
	if i := slices.IndexFunc(log.Epochs, func(s EpochStart) bool { return s.Epoch > e.LeaderEpoch }); i >= 0 {
		at = min(at, log.Epochs[i].Start)
	}
	if e.knowsHistory() {
		at = commonEnd(e.history, log.Epochs, at)
	}
	return at, at < e.extent()
}

// knowsHistory reports whether the stored history is that of the state's leader epoch. A coordinator of Apache Kafka
// raises the epoch alone.
func (e *entry) knowsHistory() bool {
	return len(e.history) > 0 && e.history[len(e.history)-1].Epoch == e.LeaderEpoch
}

// commonEnd returns the highest offset up to end below which two logs are the same, as far as both histories
// reach back.
//
// It searches backwards, because logs that have the same epoch at an offset are the same up to there
// (KIP-101). Earlier starts can differ all the same, if one replica has copied a compacted log.
func commonEnd(a, b []EpochStart, end model.Offset) model.Offset {
	for {
		inA, knownInA := epochBefore(a, end)
		inB, knownInB := epochBefore(b, end)
		if !knownInA || !knownInB || inA.Epoch == inB.Epoch {
			return end
		}
		end = max(inA.Start, inB.Start)
	}
}

// epochBefore returns the epoch of the last record below an offset.
func epochBefore(epochs []EpochStart, offset model.Offset) (_ EpochStart, known bool) {
	for _, e := range slices.Backward(epochs) {
		if e.Start < offset {
			return e, true
		}
	}
	return EpochStart{}, false
}

// storedEpochs is how many of the latest leader epochs a snapshot keeps.
const storedEpochs = 32

// latest returns the epochs that a snapshot keeps.
func (h History) latest() []EpochStart { return h.Epochs[max(0, len(h.Epochs)-storedEpochs):] }

// The value of ottlatag.ShareHistory is the log end offset, followed by each epoch and its start offset.
const (
	offsetBytes     = 8
	epochBytes      = 4
	epochStartBytes = epochBytes + offsetBytes
)

// tags returns the tagged fields that carry the history in a request.
func (h History) tags() kmsg.Tags { return tagsWith(ottlatag.ShareHistory, h.encode()) }

// encode returns the value of ottlatag.ShareHistory, or nil for an unknown log.
func (h History) encode() []byte {
	if len(h.Epochs) == 0 {
		return nil
	}
	b := binary.BigEndian.AppendUint64(nil, uint64(h.End))
	for _, e := range h.Epochs {
		b = binary.BigEndian.AppendUint32(b, uint32(e.Epoch))
		b = binary.BigEndian.AppendUint64(b, uint64(e.Start))
	}
	return b
}

// historyOf returns the history in the tagged fields of a request or a snapshot. It ignores a malformed one.
func historyOf(tags kmsg.Tags) History {
	b := tagValue(tags, ottlatag.ShareHistory)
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
