package badrecord

import "ottla.dev/ottla/connect"

// A LineageTask tells a repetition after a crash from a reset of the offsets, after which records are written again.
type LineageTask interface {
	// Lineage returns an ID that changes when a tool sets the partition's offset. It is empty if that is unknown.
	Lineage(partition connect.TopicPartition) (string, error)
}
