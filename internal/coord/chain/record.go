package chain

import (
	"encoding/binary"
	"encoding/json"
	"fmt"

	"ottla.dev/ottla/internal/kafka/model"
)

// The records of __ottla_tier; docs/formats/tier.md describes them. Keys and values begin with a 16-bit
// version.
const (
	formatVersion = 1
	versionSize   = 2
	uuidSize      = len(model.UUID{})
	keySize       = versionSize + uuidSize + 4
)

// ShardOf returns the partition of __ottla_tier, out of n, that stores a chain.
func ShardOf(id model.TopicIDPartition, n int) int32 {
	topic := binary.BigEndian.Uint32(id.ID[uuidSize-4:])
	return int32((topic + uint32(id.Partition)) % uint32(n))
}

// EncodeKey returns the key of a partition's record.
func EncodeKey(id model.TopicIDPartition) []byte {
	key := binary.BigEndian.AppendUint16(make([]byte, 0, keySize), formatVersion)
	key = append(key, id.ID[:]...)
	return binary.BigEndian.AppendUint32(key, uint32(id.Partition))
}

// DecodeKey is the inverse of EncodeKey. It returns false for any other key.
func DecodeKey(key []byte) (id model.TopicIDPartition, ok bool) {
	if len(key) != keySize || binary.BigEndian.Uint16(key) != formatVersion {
		return id, false
	}
	copy(id.ID[:], key[versionSize:])
	id.Partition = int32(binary.BigEndian.Uint32(key[versionSize+uuidSize:]))
	return id, true
}

// Encode returns the value of a chain's record.
func (c Chain) Encode() []byte {
	text, _ := json.Marshal(c) // cannot fail: it has only numbers and strings
	return append(binary.BigEndian.AppendUint16(nil, formatVersion), text...)
}

// Decode is the inverse of Encode.
func Decode(value []byte) (Chain, error) {
	var c Chain
	if len(value) < versionSize || binary.BigEndian.Uint16(value) != formatVersion {
		return c, fmt.Errorf("a record of %s has an unknown version; a later release may have written it",
			model.TierTopic)
	}
	if err := json.Unmarshal(value[versionSize:], &c); err != nil {
		return c, fmt.Errorf("malformed record of %s: %w", model.TierTopic, err)
	}
	return c, nil
}
