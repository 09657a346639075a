package standbyop

import (
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// DiscardRequest undoes a failover: the topics lose what was written since, and become mirrors again.
type DiscardRequest struct {
	Name string `json:"name"`
	// AcceptLoss is required unless the failover was a rehearsal.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	Execute    bool `json:"execute,omitempty"`
}

// DiscardPlan is not executed while it waits for something.
type DiscardPlan struct {
	Topics    []DiscardedTopic `json:"topics"`
	Rehearsal bool             `json:"rehearsal"`
	Waiting   []string         `json:"waiting,omitempty"`
}

// DiscardedTopic is a topic in a DiscardPlan.
type DiscardedTopic struct {
	Name       string `json:"name"`
	Partitions int32  `json:"partitions"`
	// Written is the number of offsets after the failover. It is nil if a partition has no leader to report that.
	Written *int64 `json:"written"`
}

// A Tail is the end of a partition's copy that a failover removes: the offsets from Handover.End up to High.
type Tail struct {
	Topic     string          `json:"topic"`
	Partition int32           `json:"partition"`
	Handover  mirror.Handover `json:"handover"`
	High      model.Offset    `json:"high"`
}
