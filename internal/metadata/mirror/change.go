package mirror

import "ottla.dev/ottla/internal/kafka/model"

// ChangeTag is a tagged field of AssignReplicasToDirs, which only brokers may send. It holds a Change as JSON in the
// request, and a ChangeResult in the response.
const ChangeTag = 10_090

// Change is a broker's request to the controller. Either all of it is applied, in the order of the fields, or nothing.
// A part that has already been applied is skipped, so a request can be repeated.
type Change struct {
	// Standby is the name to which the other fields refer. ReadOnly, Writable, Obeyed, Inexact and Lost need none.
	Standby string `json:"standby,omitempty"`
	// ValidateOnly reports the result without changing anything.
	ValidateOnly bool `json:"validate_only,omitempty"`

	// Define stores the standby's definition. Another source is rejected while it has mirror topics.
	Define *Standby `json:"define,omitempty"`
	// Drop deletes mirror topics. They can be undeleted, as ordinary topics, unless Erase is set.
	Drop  []model.UUID `json:"drop,omitempty"`
	Erase bool         `json:"erase,omitempty"`
	// Create adds mirror topics, or partitions to those that exist.
	Create []NewTopic `json:"create,omitempty"`
	// Adopt makes read-only topics mirrors. Rewinds must order what their logs need for that.
	Adopt []model.UUID `json:"adopt,omitempty"`
	// OwnRetention has the topics of Adopt that get Topic.OwnRetention.
	OwnRetention []model.UUID `json:"own_retention,omitempty"`
	// Discard makes topics that have failed over mirrors again. Rewinds must remove what they have got since.
	Discard []model.UUID `json:"discard,omitempty"`
	// Policies sets Topic.OwnPolicy. Topics that are no mirrors of the standby are skipped.
	Policies []TopicPolicy `json:"policies,omitempty"`
	// Gaps replaces the gaps of mirror partitions with those that the source has.
	Gaps []PartitionGaps `json:"gaps,omitempty"`
	// Rewinds also end the stops of their partitions, and remove the gaps from their offsets on.
	Rewinds []PartitionRewind `json:"rewinds,omitempty"`
	Stops   []PartitionStop   `json:"stops,omitempty"`
	// Obeyed removes the orders that all replicas have carried out. Any epoch from that of the last order on is valid.
	Obeyed  []PartitionEpoch `json:"obeyed,omitempty"`
	Promote *Promotion       `json:"promote,omitempty"`
	// Inexact sets Handover.Inexact. Partitions without a handover are skipped.
	Inexact []model.TopicIDPartition `json:"inexact,omitempty"`
	// Lost raises Handover.Lost. Partitions without a handover are skipped.
	Lost []PartitionLoss `json:"lost,omitempty"`
	// Remove deletes the standby, which must have no mirror topic left.
	Remove bool `json:"remove,omitempty"`

	// ReadOnly makes ordinary or promoted topics reject writes, and Writable undoes that.
	ReadOnly []model.UUID `json:"read_only,omitempty"`
	Writable []model.UUID `json:"writable,omitempty"`
	HoldChange
}

// HoldChange is what a Change does with the holds of the topics that it makes read-only or writable.
type HoldChange struct {
	// Hold is added to the topics, or removed. Without an ID, all holds are removed.
	Hold Hold `json:"hold,omitzero"`
	// IfHeld rejects the change unless the topics already have a hold with that ID.
	IfHeld bool `json:"if_held,omitempty"`
	// Force is required to remove the hold of another command that is promoting.
	Force bool `json:"force,omitempty"`
}

// ChangeResult is the controller's response to a Change.
type ChangeResult struct {
	Code    int16  `json:"code,omitempty"` // one of Kafka's error codes
	Message string `json:"message,omitempty"`
}

// NewTopic describes a topic of the source.
type NewTopic struct {
	Name       string            `json:"name"`
	SourceID   model.UUID        `json:"source_id"` // if it is zero, the mirror gets a random ID
	Partitions int32             `json:"partitions"`
	Configs    map[string]string `json:"configs,omitempty"`
	OwnPolicy  bool              `json:"own_policy,omitempty"`
}

// TopicPolicy has the Topic.OwnPolicy of a mirror.
type TopicPolicy struct {
	ID  model.UUID `json:"id"`
	Own bool       `json:"own"`
}

// PartitionEpoch names a partition in one leader epoch. A change for an earlier epoch than the current one is rejected
// with FENCED_LEADER_EPOCH, because it was decided on a log that may have changed. model.NoEpoch is not checked.
type PartitionEpoch struct {
	model.TopicIDPartition
	LeaderEpoch model.Epoch `json:"leader_epoch"`
}

// PartitionGaps has the gaps (package gap) of a partition.
type PartitionGaps struct {
	model.TopicIDPartition
	// LeaderEpoch is checked like that of a PartitionEpoch.
	LeaderEpoch *model.Epoch `json:"leader_epoch,omitempty"`
	Gaps        []Range      `json:"gaps"`
}

// PartitionRewind asks for a Rewind.
type PartitionRewind struct {
	PartitionEpoch
	Offset  model.Offset `json:"offset"`
	Restart bool         `json:"restart,omitempty"`
	Missed  *Range       `json:"missed,omitempty"`
}

// PartitionStop asks for a Stop.
type PartitionStop struct {
	PartitionEpoch
	Stop Stop `json:"stop"`
}

// PartitionLoss reports that the leader of a promoted partition lacks the copied offsets from one on.
type PartitionLoss struct {
	PartitionEpoch
	From model.Offset `json:"from"`
}

// Promotion makes mirror topics ordinary ones. It rewinds each partition to the end of its handover, because a replica
// may have copied more than was committed, and records the gap.
type Promotion struct {
	Topics   []PromotedTopic `json:"topics"`
	Failover bool            `json:"failover,omitempty"`
	// Rehearsal sets Topic.Rehearsal and Standby.Rehearsal. It needs Failover and End.
	Rehearsal bool `json:"rehearsal,omitempty"`
	// End also sets Standby.Ended.
	End bool `json:"end,omitempty"`
	// NextProducerID and FirstSchemaID raise the cluster's counters, unless they are higher.
	NextProducerID int64 `json:"next_producer_id,omitempty"`
	FirstSchemaID  int   `json:"first_schema_id,omitempty"`
}

// PromotedTopic has the handovers of all partitions of a topic, by index.
type PromotedTopic struct {
	ID         model.UUID `json:"id"`
	Partitions []Handover `json:"partitions"`
}
