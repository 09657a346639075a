package format

import (
	"encoding/binary"
)

// This file decodes the entries of a segment's indexes, in Kafka's format. The offset index maps offsets to byte
// positions in the segment, and the time index maps timestamps to offsets. Entries have a fixed size, so an index can
// be searched without parsing all of it. They store offsets in four bytes, relative to the segment: in the segment
// 1000, the offset 1042 is stored as 42. All accessors return int64, so that any of them can be the key of a search.

// Sizes of index entries in bytes. All fields are big endian, and a relative offset is the
// offset minus the segment's base offset.
const (
	IndexEntrySize = 8  // .index: relativeOffset int32, position int32
	TimeEntrySize  = 12 // .timeindex: timestamp int64, relativeOffset int32
	TxnEntrySize   = 34 // .txnindex: see AbortedTxn
)

// IndexOffset returns the relative offset of an offset index entry.
func IndexOffset(e []byte) int64 { return int64(int32(binary.BigEndian.Uint32(e))) }

// IndexPos returns the file position of an offset index entry.
func IndexPos(e []byte) int64 { return int64(binary.BigEndian.Uint32(e[4:])) }

// TimeOf returns the timestamp of a time index entry.
func TimeOf(e []byte) int64 { return int64(binary.BigEndian.Uint64(e)) }

// TimeOffset returns the relative offset of a time index entry.
func TimeOffset(e []byte) int64 { return int64(int32(binary.BigEndian.Uint32(e[8:]))) }
