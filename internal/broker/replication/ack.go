package replication

import (
	"encoding/binary"

	"ottla.dev/ottla/internal/kafka/model"
)

// In Kafka's protocol, a follower's fetch offset both requests new records and acknowledges the earlier records. An
// Ottla follower acknowledges only what it has synced, so it could fetch nothing during a sync. A fetch pipeline
// separates the two meanings: the leader keeps sending, say up to offset 300, while the follower reports in an Ack that
// its disk has reached offset 200.
//
// The Acks of a request are concatenated in a tagged field of Fetch (ottlatag.FetchPipeline). They have a fixed size,
// so the field needs no count. Package broker encodes them, and package api decodes them.

// Ack is a follower's report on one partition of a fetch pipeline.
type Ack struct {
	Partition model.TopicIDPartition
	Durable   model.Offset // all records below it are on the follower's disk
	Start     model.Offset // the follower's log start offset
}

// The layout of an encoded Ack, which starts with the topic ID. Integers are big-endian.
const (
	ackPartitionAt = len(model.UUID{})
	ackDurableAt   = ackPartitionAt + 4
	ackStartAt     = ackDurableAt + 8

	// AckSize is the size of an encoded Ack in bytes.
	AckSize = ackStartAt + 8
)

// AppendTo appends the encoded Ack to b.
func (a Ack) AppendTo(b []byte) []byte {
	b = append(b, a.Partition.ID[:]...)
	b = binary.BigEndian.AppendUint32(b, uint32(a.Partition.Partition))
	b = binary.BigEndian.AppendUint64(b, uint64(a.Durable))
	return binary.BigEndian.AppendUint64(b, uint64(a.Start))
}

// ParseAck decodes the first AckSize bytes of b.
func ParseAck(b []byte) Ack {
	return Ack{
		Partition: model.TopicIDPartition{
			ID:        model.UUID(b),
			Partition: int32(binary.BigEndian.Uint32(b[ackPartitionAt:])),
		},
		Durable: model.Offset(binary.BigEndian.Uint64(b[ackDurableAt:])),
		Start:   model.Offset(binary.BigEndian.Uint64(b[ackStartAt:])),
	}
}
