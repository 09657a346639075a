// Package batch reads, validates, builds and rewrites record batches, the unit in which Kafka's
// records are transferred and stored (message format v2; see docs/formats/batch.md).
//
// A batch is never decoded into objects. [Batch] is a byte slice with accessors. Validation and
// iteration parse the bytes in place, and a batch that needs no change is stored as received.
// Compressed records are decompressed as a stream through a small window, so a malicious batch
// costs the memory of one block, not of its whole contents. [All] iterates over consecutive batches,
// such as those of a fetch response.
//
//	 0  baseOffset           int64
//	 8  batchLength          int32   bytes after this field
//	12  partitionLeaderEpoch int32
//	16  magic                int8    2
//	17  crc                  uint32  CRC-32C of all that follows
//	21  attributes           int16   0-2 codec, 3 LogAppendTime, 4 transactional, 5 control, 6 delete horizon
//	23  lastOffsetDelta      int32
//	27  baseTimestamp        int64   or the delete horizon
//	35  maxTimestamp         int64
//	43  producerId           int64   -1 = none
//	51  producerEpoch        int16
//	53  baseSequence         int32
//	57  records              int32
//	61  records, compressed as one block if a codec is set
//
// The package is pure: it uses no clock, randomness or files. A Batch has the concurrency rules of
// a byte slice. [Codecs] holds pools and is safe for concurrent use; each node has one. The callers
// are storage, replication, the coordinators and api.
package batch

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"

	"ottla.dev/ottla/internal/kafka/model"
)

const (
	// HeaderSize is the size of a batch without records.
	HeaderSize = 61

	// LengthEnd is where batchLength ends: a batch is LengthEnd+batchLength bytes.
	LengthEnd = 12

	// MaxSize is the largest batch the length field can express.
	MaxSize = LengthEnd + math.MaxInt32

	magic2 = 2
)

// Positions of the header's fields.
const (
	atLength        = 8
	atLeaderEpoch   = 12
	atMagic         = 16
	atCRC           = 17
	atAttributes    = 21
	atLastDelta     = 23
	atBaseTimestamp = 27
	atMaxTimestamp  = 35
	atProducerID    = 43
	atProducerEpoch = 51
	atBaseSequence  = 53
	atCount         = 57
)

// Bits of the attributes.
const (
	codecMask        = 0x07
	bitLogAppendTime = 1 << 3
	bitTransactional = 1 << 4
	bitControl       = 1 << 5
	bitHorizon       = 1 << 6
	knownBits        = 1<<7 - 1
)

// castagnoli is the read-only CRC-32C table. hash/crc32 recognizes it and uses the CPU's CRC
// instruction.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Batch is the bytes of exactly one batch, including the header. Its accessors assume at least
// HeaderSize bytes, which First and Check verify.
type Batch []byte

// Peek returns the total size of the batch at the start of b. It needs only the first 17 bytes, so
// b may be shorter or longer than the batch.
//
// It returns [ErrShort] if b has fewer bytes, [ErrInvalid] if the magic is not 2, and [ErrCorrupt]
// if the length field is too small.
func Peek(b []byte) (size int, err error) {
	if len(b) <= atMagic {
		return 0, ErrShort
	}
	length := int32(binary.BigEndian.Uint32(b[atLength:]))
	if m := int8(b[atMagic]); m != magic2 {
		return 0, fmt.Errorf("%w: record batch has magic %d, only 2 is supported", ErrInvalid, m)
	}
	if length < HeaderSize-LengthEnd {
		return 0, fmt.Errorf("%w: record batch length %d is below the minimum of %d",
			ErrCorrupt, length, HeaderSize-LengthEnd)
	}
	return LengthEnd + int(length), nil
}

// Check verifies the length, magic and CRC without parsing records, which is sufficient for
// recovery and for followers. All its errors wrap [ErrCorrupt].
func (b Batch) Check() error {
	if len(b) < HeaderSize {
		return fmt.Errorf("%w: %d bytes is too short for a record batch; the minimum is %d",
			ErrCorrupt, len(b), HeaderSize)
	}
	if n := int64(b.Length()) + LengthEnd; n != int64(len(b)) {
		return fmt.Errorf("%w: record batch declares %d bytes but has %d", ErrCorrupt, n, len(b))
	}
	if b.Magic() != magic2 {
		return fmt.Errorf("%w: record batch has magic %d, only 2 is supported", ErrCorrupt, b.Magic())
	}
	if got := b.ComputeCRC(); got != b.CRC() {
		return fmt.Errorf("%w: CRC mismatch: stored %08x, computed %08x", ErrCorrupt, b.CRC(), got)
	}
	return nil
}

// BaseOffset returns the offset of the batch's original first record.
func (b Batch) BaseOffset() model.Offset { return model.Offset(binary.BigEndian.Uint64(b)) }

// SetBaseOffset sets the base offset, which the CRC does not cover.
func (b Batch) SetBaseOffset(o model.Offset) { binary.BigEndian.PutUint64(b, uint64(o)) }

// LeaderEpoch returns the epoch of the leader that appended the batch.
func (b Batch) LeaderEpoch() model.Epoch {
	return model.Epoch(binary.BigEndian.Uint32(b[atLeaderEpoch:]))
}

// SetLeaderEpoch sets the leader epoch, which the CRC does not cover.
func (b Batch) SetLeaderEpoch(e model.Epoch) {
	binary.BigEndian.PutUint32(b[atLeaderEpoch:], uint32(e))
}

// Length returns the batchLength field, the number of bytes that follow it.
func (b Batch) Length() int32 { return int32(binary.BigEndian.Uint32(b[atLength:])) }

// Magic returns the message format version.
func (b Batch) Magic() int8 { return int8(b[atMagic]) }

// CRC returns the stored checksum.
func (b Batch) CRC() uint32 { return binary.BigEndian.Uint32(b[atCRC:]) }

// ComputeCRC computes the checksum from the batch's bytes.
func (b Batch) ComputeCRC() uint32 { return crc32.Checksum(b[atAttributes:], castagnoli) }

// Attributes returns the raw 16-bit attributes field.
func (b Batch) Attributes() int16 { return int16(binary.BigEndian.Uint16(b[atAttributes:])) }

// Codec returns the compression codec. Kafka defines no values above Zstd.
func (b Batch) Codec() Codec { return Codec(b.Attributes() & codecMask) }

// LogAppendTime reports whether MaxTimestamp is the timestamp of every record.
func (b Batch) LogAppendTime() bool { return b.Attributes()&bitLogAppendTime != 0 }

// Transactional reports whether the batch is part of a transaction.
func (b Batch) Transactional() bool { return b.Attributes()&bitTransactional != 0 }

// Control reports whether the batch holds control records, which consumers never see.
func (b Batch) Control() bool { return b.Attributes()&bitControl != 0 }

// HasHorizon reports whether BaseTimestamp holds the delete horizon, the time from which compaction
// may remove the batch's tombstones or transaction marker.
func (b Batch) HasHorizon() bool { return b.Attributes()&bitHorizon != 0 }

// LastOffsetDelta returns LastOffset - BaseOffset.
func (b Batch) LastOffsetDelta() int32 { return int32(binary.BigEndian.Uint32(b[atLastDelta:])) }

// LastOffset returns the offset of the batch's original last record, which compaction may have
// removed.
func (b Batch) LastOffset() model.Offset {
	return b.BaseOffset() + model.Offset(b.LastOffsetDelta())
}

// NextOffset returns the first offset after the batch.
func (b Batch) NextOffset() model.Offset { return b.LastOffset() + 1 }

// BaseTimestamp returns the base of the records' timestamp deltas, in milliseconds.
func (b Batch) BaseTimestamp() int64 { return int64(binary.BigEndian.Uint64(b[atBaseTimestamp:])) }

// MaxTimestamp returns the largest timestamp in the batch, in milliseconds.
func (b Batch) MaxTimestamp() int64 { return int64(binary.BigEndian.Uint64(b[atMaxTimestamp:])) }

// Producer returns the idempotent producer's ID and epoch, or [model.NoProducer].
func (b Batch) Producer() model.Producer {
	return model.Producer{
		ID:    int64(binary.BigEndian.Uint64(b[atProducerID:])),
		Epoch: int16(binary.BigEndian.Uint16(b[atProducerEpoch:])),
	}
}

// BaseSequence returns the sequence number of the first record, or -1 if there is none.
func (b Batch) BaseSequence() int32 { return int32(binary.BigEndian.Uint32(b[atBaseSequence:])) }

// LastSequence returns the sequence number of the last record. Sequence numbers wrap from the
// largest int32 to 0.
func (b Batch) LastSequence() int32 {
	base := b.BaseSequence()
	if base < 0 {
		return base
	}
	return int32((uint32(base) + uint32(b.LastOffsetDelta())) & math.MaxInt32)
}

// Count returns the number of records currently in the batch.
func (b Batch) Count() int32 { return int32(binary.BigEndian.Uint32(b[atCount:])) }

// Body returns the bytes after the header: the records, possibly compressed.
func (b Batch) Body() []byte { return b[HeaderSize:] }

// patch sets the attributes and max timestamp, and recomputes the CRC if either changed. As in
// Kafka, undefined attribute bits are preserved in an unchanged batch and cleared otherwise.
func (b Batch) patch(attributes int16, maxTimestamp int64) {
	if b.Attributes() == attributes && b.MaxTimestamp() == maxTimestamp {
		return
	}
	binary.BigEndian.PutUint16(b[atAttributes:], uint16(attributes&knownBits))
	binary.BigEndian.PutUint64(b[atMaxTimestamp:], uint64(maxTimestamp))
	b.seal()
}

// SetProducerID replaces the producer ID, and recomputes the CRC if it has changed.
func (b Batch) SetProducerID(id int64) {
	if b.Producer().ID != id {
		binary.BigEndian.PutUint64(b[atProducerID:], uint64(id))
		b.seal()
	}
}

// seal stores the length and the CRC of a batch whose other bytes are final.
func (b Batch) seal() {
	binary.BigEndian.PutUint32(b[atLength:], uint32(len(b)-LengthEnd))
	binary.BigEndian.PutUint32(b[atCRC:], b.ComputeCRC())
}
