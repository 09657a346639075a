package format

import (
	"encoding/binary"
	"fmt"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file encodes the entries of a segment's transaction index, and parses transaction markers. The records of an
// aborted transaction stay in the log. A consumer that fetches the offsets 10 to 19 cannot see that their abort marker
// is at 500, so the broker looks that up in the index and includes it in the response. Committed transactions need no
// entry.

// AbortedTxn is a transaction whose records a read_committed consumer skips. It is stored, big
// endian, in the .txnindex of the segment that contains the abort marker:
//
//	 0  version          int16 = 0
//	 2  producerId       int64
//	10  firstOffset      int64
//	18  lastOffset       int64   of the marker
//	26  lastStableOffset int64   when the marker was written
//
// Entries are sorted by lastOffset. The file exists only if it has an entry.
type AbortedTxn struct {
	Producer    int64
	First, Last model.Offset
	Stable      model.Offset
}

// StableOffset is the last stable offset when the transaction's marker was written.
func (t AbortedTxn) StableOffset() model.Offset { return t.Stable }

// AppendTxn encodes a transaction index entry.
func AppendTxn(dst []byte, t AbortedTxn) []byte {
	dst = append(dst, 0, 0)
	dst = binary.BigEndian.AppendUint64(dst, uint64(t.Producer))
	dst = binary.BigEndian.AppendUint64(dst, uint64(t.First))
	dst = binary.BigEndian.AppendUint64(dst, uint64(t.Last))
	return binary.BigEndian.AppendUint64(dst, uint64(t.Stable))
}

// ParseTxn decodes a transaction index entry.
func ParseTxn(e []byte) (AbortedTxn, error) {
	if v := binary.BigEndian.Uint16(e); v != 0 {
		return AbortedTxn{}, fmt.Errorf("%w: unsupported transaction index entry version %d, expected 0", ErrCorrupt, v)
	}
	t := AbortedTxn{
		Producer: int64(binary.BigEndian.Uint64(e[2:])),
		First:    model.Offset(binary.BigEndian.Uint64(e[10:])),
		Last:     model.Offset(binary.BigEndian.Uint64(e[18:])),
		Stable:   model.Offset(binary.BigEndian.Uint64(e[26:])),
	}
	// The index has no checksum, so impossible values are the only sign of corruption here.
	if t.First < 0 || t.Last < t.First || t.Stable < 0 {
		return t, fmt.Errorf("%w: invalid transaction index entry: offsets %d to %d, last stable offset %d",
			ErrCorrupt, t.First, t.Last, t.Stable)
	}
	return t, nil
}

// ParseTxns decodes a whole .txnindex file. Its entries must be in ascending order.
func ParseTxns(b []byte) ([]AbortedTxn, error) {
	if len(b)%TxnEntrySize != 0 {
		return nil, fmt.Errorf("%w: transaction index of %d bytes is not a multiple of %d",
			ErrCorrupt, len(b), TxnEntrySize)
	}
	var txns []AbortedTxn
	for ; len(b) > 0; b = b[TxnEntrySize:] {
		t, err := ParseTxn(b)
		if err != nil {
			return nil, err
		}
		if n := len(txns); n > 0 && t.Last <= txns[n-1].Last {
			return nil, fmt.Errorf(
				"%w: transaction index is out of order: an entry ending at %d follows one ending at %d",
				ErrCorrupt, t.Last, txns[n-1].Last)
		}
		txns = append(txns, t)
	}
	return txns, nil
}

// MaxControl limits the decompressed size of a control batch.
const MaxControl = 64 << 10

// ParseMarker parses the control record of a batch. coordinatorEpoch is set for a transaction
// marker. ok is false if the batch has no valid control record.
func ParseMarker(codecs *batch.Codecs, b batch.Batch) (kind batch.ControlType, coordinatorEpoch int32, ok bool) {
	// Only the first record counts. The types up to Commit are the two transaction markers, Abort and Commit.
	for r, err := range codecs.Records(b, MaxControl) {
		if err != nil {
			return 0, 0, false
		}
		kind, err = batch.ParseControlKey(r.Key)
		if err == nil && kind <= batch.Commit {
			coordinatorEpoch, err = batch.ParseEndTxnValue(r.Value)
		}
		return kind, coordinatorEpoch, err == nil
	}
	return 0, 0, false
}
