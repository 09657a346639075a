package mirror

import "ottla.dev/ottla/internal/kafka/model"

// Change is a broker's request to the controller to change a standby or its mirror topics.
//
// One step often has several parts. A failback, for example, defines a standby, makes existing topics its mirrors, and
// truncates their logs. After a crash between these parts, a mirror would have records that its source lacks. So the
// controller applies either all of a Change, in the order of the fields, or nothing. It skips a part that has already
// been applied, so a broker can repeat a request whose response was lost.
type Change struct {
	// Standby is the name of the standby to which the other fields refer. ReadOnly, Writable, Rewound, Inexact and Lost
	// need no standby.
	Standby string `json:"standby,omitempty"`
	// ValidateOnly reports the result without changing anything.
	ValidateOnly bool `json:"validate_only,omitempty"`

	// Define stores the standby's definition. A change of the source cluster is rejected while the standby has mirror
	// topics.
	Define *Standby `json:"define,omitempty"`
	// Drop deletes mirror topics. They can be undeleted, as ordinary topics, unless Erase is set.
	Drop  []model.UUID `json:"drop,omitempty"`
	Erase bool         `json:"erase,omitempty"`
	// Create adds mirror topics, or adds partitions to existing mirror topics.
	Create []NewTopic `json:"create,omitempty"`
	// Adopt turns read-only topics into mirrors, as in a failback. Rewinds must truncate their logs to where they equal
	// the source.
	Adopt []model.UUID `json:"adopt,omitempty"`
	// OwnRetention has the topics of Adopt that get Topic.OwnRetention.
	OwnRetention []model.UUID `json:"own_retention,omitempty"`
	// Discard undoes the failover of topics, which become mirrors again. Rewinds must remove the records that were
	// written since.
	Discard []model.UUID `json:"discard,omitempty"`
	// Policies sets Topic.OwnPolicy. Topics that are not mirrors of the standby are skipped.
	Policies []TopicPolicy `json:"policies,omitempty"`
	// Gaps replaces the gaps of mirror partitions with the source's. A gap is a range of offsets that a restore or a
	// failover has skipped.
	Gaps []PartitionGaps `json:"gaps,omitempty"`
	// Rewinds has all replicas of partitions truncate their logs. A rewind also removes the partition's Stop, and its
	// gaps from the offset on.
	Rewinds []PartitionRewind `json:"rewinds,omitempty"`
	Stops   []PartitionStop   `json:"stops,omitempty"`
	// Rewound reports that all replicas of partitions have applied their rewinds, which the controller then removes. The
	// report may be from the leader epoch of the last rewind, or from any later epoch.
	Rewound []PartitionEpoch `json:"obeyed,omitempty"`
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

// HoldChange describes how a Change updates the holds of the topics in ReadOnly and Writable. A Hold is one command's
// claim that a topic stays read-only.
type HoldChange struct {
	// Hold is added to the topics in ReadOnly, and removed from the topics in Writable. Without an ID, all their holds
	// are removed.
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

// NewTopic describes a topic of the source for which a mirror is created or extended.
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

// PartitionEpoch names a partition in one leader epoch. If the partition is in a later epoch, the change is rejected
// with FENCED_LEADER_EPOCH, because it was decided on a log that may have changed. model.NoEpoch is not checked.
type PartitionEpoch struct {
	model.TopicIDPartition
	LeaderEpoch model.Epoch `json:"leader_epoch"`
}

// PartitionGaps has the gaps (package gap) of a partition.
type PartitionGaps struct {
	model.TopicIDPartition
	// LeaderEpoch, unless it is nil, is checked as in a PartitionEpoch.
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
	// Amend replaces a stop with the same cause, and does nothing to other partitions.
	Amend bool `json:"amend,omitempty"`
}

// PartitionLoss reports that the leader of a promoted partition lacks the copied records at From and after it, as after
// an unclean election.
type PartitionLoss struct {
	PartitionEpoch
	From model.Offset `json:"from"`
}

// Promotion makes mirror topics writable. Each partition's Handover specifies where its copy ends. The controller
// rewinds the partition to that offset, because a replica may have copied more than was committed, and records the gap
// that follows it.
type Promotion struct {
	Topics   []PromotedTopic `json:"topics"`
	Failover bool            `json:"failover,omitempty"`
	// Rehearsal sets Topic.Rehearsal and Standby.Rehearsal. It needs Failover and End.
	Rehearsal bool `json:"rehearsal,omitempty"`
	// End also sets Standby.Ended.
	End bool `json:"end,omitempty"`
	// NextProducerID and FirstSchemaID raise the cluster's counters, so that it does not assign IDs that the source has
	// used. They never lower a counter.
	NextProducerID int64 `json:"next_producer_id,omitempty"`
	FirstSchemaID  int   `json:"first_schema_id,omitempty"`
}

// PromotedTopic has the handovers of all partitions of a topic, by index.
type PromotedTopic struct {
	ID         model.UUID `json:"id"`
	Partitions []Handover `json:"partitions"`
}
