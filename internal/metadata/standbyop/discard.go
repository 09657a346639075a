package standbyop

import (
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// This file has the messages about records that a standby gives up. `ottla standby discard` removes the records written
// after a failover, such as the test records of a rehearsal. The failover itself removes the records that were copied
// after the last checkpoint, which a Tail describes.

// DiscardRequest undoes a failover: the topics lose the records that were written since, and become mirrors again.
type DiscardRequest struct {
	Name string `json:"name"`
	// AcceptLoss is required unless the failover was a rehearsal, because only this cluster has these records.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	Execute    bool `json:"execute,omitempty"`
}

// DiscardPlan is the response to a DiscardRequest. Nothing is executed while Waiting has a reason, such as a group that
// still has members.
type DiscardPlan struct {
	Topics    []DiscardedTopic `json:"topics"`
	Rehearsal bool             `json:"rehearsal"`
	Waiting   []string         `json:"waiting,omitempty"`
}

// DiscardedTopic is a topic in a DiscardPlan.
type DiscardedTopic struct {
	Name       string `json:"name"`
	Partitions int32  `json:"partitions"`
	// Written is the number of offsets written after the failover. It is nil, for unknown, if a partition has no leader
	// to report it.
	Written *int64 `json:"written"`
}

// A Tail is the end of a partition's copy that a failover removes: the offsets from Handover.End up to the high
// watermark High. `ottla standby failover --save` writes its committed records to a file first.
type Tail struct {
	Topic     string          `json:"topic"`
	Partition int32           `json:"partition"`
	Handover  mirror.Handover `json:"handover"`
	High      model.Offset    `json:"high"`
}
