package batch

import (
	"encoding/binary"
	"fmt"

	"ottla.dev/ottla/internal/kafka/model"
)

// ControlType is the type of a control record, stored in the record's key.
type ControlType int16

// Kafka's control record types.
const (
	Abort ControlType = iota
	Commit
	LeaderChange
	SnapshotHeader
	SnapshotFooter
	KRaftVersion
	KRaftVoters
)

// String returns the type's name as kafka-dump-log prints it.
func (t ControlType) String() string {
	names := [...]string{
		"ABORT", "COMMIT", "LEADER_CHANGE", "SNAPSHOT_HEADER", "SNAPSHOT_FOOTER", "KRAFT_VERSION", "KRAFT_VOTERS",
	}
	if t < 0 || int(t) >= len(names) {
		return fmt.Sprintf("control type %d", int16(t))
	}
	return names[t]
}

// ControlKey encodes the key of a control record:
//
//	version int16 = 0 | type int16
func ControlKey(t ControlType) []byte {
	return binary.BigEndian.AppendUint16([]byte{0, 0}, uint16(t))
}

// ParseControlKey decodes a control record's key. Unknown types are returned unchanged, for the
// caller to skip. Later key versions may only append fields, so any version is accepted.
func ParseControlKey(key []byte) (ControlType, error) {
	if len(key) < 4 {
		return 0, fmt.Errorf("%w: control record key has %d bytes, expected at least 4", ErrInvalid, len(key))
	}
	if v := int16(binary.BigEndian.Uint16(key)); v < 0 {
		return 0, fmt.Errorf("%w: control record key has invalid version %d", ErrInvalid, v)
	}
	return ControlType(binary.BigEndian.Uint16(key[2:])), nil
}

// EndTxnValue encodes the value of an Abort or Commit record:
//
//	version int16 = 0 | coordinatorEpoch int32
func EndTxnValue(coordinatorEpoch int32) []byte {
	return binary.BigEndian.AppendUint32([]byte{0, 0}, uint32(coordinatorEpoch))
}

// ParseEndTxnValue reads the coordinator epoch of an Abort or Commit record.
func ParseEndTxnValue(value []byte) (coordinatorEpoch int32, err error) {
	if len(value) < 6 {
		return 0, fmt.Errorf("%w: transaction marker value has %d bytes, expected at least 6", ErrInvalid, len(value))
	}
	if v := int16(binary.BigEndian.Uint16(value)); v < 0 {
		return 0, fmt.Errorf("%w: transaction marker value has invalid version %d", ErrInvalid, v)
	}
	return int32(binary.BigEndian.Uint32(value[2:])), nil
}

// EndTxnMarker builds the batch that ends a producer's transaction on a partition:
// one control record, transactional, without a sequence number. now is in
// milliseconds.
func EndTxnMarker(p model.Producer, commit bool, coordinatorEpoch int32, now int64) Batch {
	t := Abort
	if commit {
		t = Commit
	}
	var b Builder
	b.Reset(BuilderOptions{Epoch: model.NoEpoch, Producer: p, Sequence: -1, Transactional: true, Control: true})
	b.Add(now, ControlKey(t), EndTxnValue(coordinatorEpoch))
	return b.plain()
}
