package format

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"ottla.dev/ottla/internal/kafka/model"
)

// To recognize a retried batch after a restart, a log needs the last sequence number of each producer. A producer
// snapshot (NNN.snapshot) holds the state of all producers after the records below offset NNN, so that opening a log
// need only replay the batches from there on. The format is Kafka's. All fields are big endian:
//
//	 0  version int16 = 1
//	 2  crc     uint32  CRC-32C of all that follows
//	 6  count   int32
//	10  count times 46 bytes:
//	    0  producerId       int64
//	    8  producerEpoch    int16
//	   10  lastSequence     int32   -1 = no batch in this epoch
//	   14  lastOffset       int64   of that batch, -1
//	   22  offsetDelta      int32   of that batch, 0
//	   26  timestamp        int64
//	   34  coordinatorEpoch int32   -1 = no marker
//	   38  txnFirstOffset   int64   -1 = no open transaction
//
// A snapshot normally has only the last batch of each producer. A retry of an older batch is recognized as a duplicate
// only if more of the log is replayed (see producers_replay.go in package storage), and is rejected otherwise. A tiered
// log may no longer have these batches locally, so its snapshots have an entry for each recent batch of a producer,
// oldest first.
//
// A snapshot is not synced until the recovery point is about to pass it (invariant D2 of package storage). If a crash
// leaves it half written, it fails its checksum, and an older snapshot is used instead.
const (
	snapshotHeader = 10
	snapshotEntry  = 46

	// MaxSnapshot limits the bytes read from a snapshot, to ten million producers.
	MaxSnapshot = snapshotHeader + 10_000_000*snapshotEntry
)

// AppendSnapshot encodes a producer snapshot.
func AppendSnapshot(dst []byte, producers []ProducerEntry) []byte {
	at := len(dst)
	dst = append(dst, 0, 1, 0, 0, 0, 0) // version 1, and space for the CRC
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(producers)))
	for _, e := range producers {
		dst = binary.BigEndian.AppendUint64(dst, uint64(e.Producer.ID))
		dst = binary.BigEndian.AppendUint16(dst, uint16(e.Producer.Epoch))
		dst = binary.BigEndian.AppendUint32(dst, uint32(e.LastSequence))
		dst = binary.BigEndian.AppendUint64(dst, uint64(e.LastOffset))
		dst = binary.BigEndian.AppendUint32(dst, uint32(e.OffsetDelta))
		dst = binary.BigEndian.AppendUint64(dst, uint64(e.Timestamp))
		dst = binary.BigEndian.AppendUint32(dst, uint32(e.CoordinatorEpoch))
		dst = binary.BigEndian.AppendUint64(dst, uint64(e.TxnStart))
	}
	crc := crc32.Checksum(dst[at+6:], crc32.MakeTable(crc32.Castagnoli))
	binary.BigEndian.PutUint32(dst[at+2:], crc)
	return dst
}

// ParseSnapshot decodes a producer snapshot.
func ParseSnapshot(b []byte) ([]ProducerEntry, error) {
	if len(b) < snapshotHeader {
		return nil, fmt.Errorf("%w: producer snapshot is too short: %d bytes", ErrCorrupt, len(b))
	}
	if v := binary.BigEndian.Uint16(b); v != 1 {
		return nil, fmt.Errorf("%w: unsupported producer snapshot version %d, expected 1", ErrCorrupt, v)
	}
	want := binary.BigEndian.Uint32(b[2:])
	if got := crc32.Checksum(b[6:], crc32.MakeTable(crc32.Castagnoli)); got != want {
		return nil, fmt.Errorf("%w: producer snapshot CRC mismatch: stored %08x, computed %08x", ErrCorrupt, want, got)
	}
	count := int64(binary.BigEndian.Uint32(b[6:]))
	if count*snapshotEntry != int64(len(b)-snapshotHeader) {
		return nil, fmt.Errorf("%w: producer snapshot size of %d bytes does not match its count of %d entries",
			ErrCorrupt, len(b), count)
	}
	producers := make([]ProducerEntry, 0, count)
	for b = b[snapshotHeader:]; len(b) > 0; b = b[snapshotEntry:] {
		e := producerEntry(b)
		if e.LastOffset >= 0 && (e.LastSequence < -1 || e.OffsetDelta < 0) { // a coordinator's records have sequence -1
			return nil, fmt.Errorf("%w: producer snapshot has invalid sequence %d or offset delta %d",
				ErrCorrupt, e.LastSequence, e.OffsetDelta)
		}
		producers = append(producers, e)
	}
	return producers, nil
}

// ProducerEntry is the state of one producer in a producer snapshot.
type ProducerEntry struct {
	Producer         model.Producer
	LastSequence     int32        // of its last batch, -1 if there is none in this epoch
	LastOffset       model.Offset // last offset of its last batch, or NoOffset
	OffsetDelta      int32        // last offset delta of its last batch
	Timestamp        int64
	CoordinatorEpoch int32        // of the last marker, -1 if there was none
	TxnStart         model.Offset // first offset of its open transaction, NoOffset if none
}

func producerEntry(e []byte) ProducerEntry {
	be := binary.BigEndian
	return ProducerEntry{
		Producer:         model.Producer{ID: int64(be.Uint64(e)), Epoch: int16(be.Uint16(e[8:]))},
		LastSequence:     int32(be.Uint32(e[10:])),
		LastOffset:       model.Offset(be.Uint64(e[14:])),
		OffsetDelta:      int32(be.Uint32(e[22:])),
		Timestamp:        int64(be.Uint64(e[26:])),
		CoordinatorEpoch: int32(be.Uint32(e[34:])),
		TxnStart:         model.Offset(be.Uint64(e[38:])),
	}
}
