package standbyop

import (
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// This file has the messages of `ottla standby status`, which shows how much a failover would lose, and why. The broker
// answers from its last observations, without waiting for the source. So a value can be unknown, and that is distinct
// from 0: while the source does not respond, Lag is nil, because the source may still be getting records.

// StatusRequest asks for the status of standbys.
type StatusRequest struct {
	Name string `json:"name,omitempty"` // empty means all
	// Partitions asks for every partition. Otherwise only the partitions with a problem are listed.
	Partitions bool `json:"partitions,omitempty"`
}

// StatusResponse has the standbys in the order of their names.
type StatusResponse struct {
	Standbys []Status `json:"standbys"`
}

// Status describes a standby.
type Status struct {
	Name string `json:"name"`
	// State, Cause and Fix are the same as in the standby's entry in `ottla cluster health`.
	State condition.State `json:"state"`
	Cause string          `json:"cause,omitempty"`
	Fix   string          `json:"fix,omitempty"`

	Source string `json:"source"` // its bootstrap.servers
	// Brokers has the further addresses that the source has advertised.
	Brokers []string `json:"brokers,omitempty"`
	// ResponseAgeMs is how long ago the source has responded to a check. It is nil if the last check has failed.
	ResponseAgeMs *int64 `json:"response_age_ms,omitempty"`
	// Definition lacks the client and registry properties, which can contain passwords.
	Definition mirror.Standby `json:"definition"`
	// Checkpoint is nil until the first checkpoint is complete.
	Checkpoint *Checkpoint `json:"checkpoint"`
	// HeldBy describes what the next checkpoint waits for, if it takes longer than usual.
	HeldBy string `json:"held_by,omitempty"`
	// Lag is the number of offsets that the mirror topics lack. It is nil if that is unknown for any partition.
	Lag      *int64        `json:"lag"`
	Topics   []TopicStatus `json:"topics"`
	Groups   []GroupStatus `json:"groups"`
	Warnings []string      `json:"warnings,omitempty"`
}

// Checkpoint describes the last state of the source that the standby has copied completely.
type Checkpoint struct {
	// Time is when the source had that state, by the standby's clock.
	Time  time.Time `json:"time"`
	AgeMs int64     `json:"age_ms"`
	// Instant means that a failover to it keeps all transactions whole. NotInstant has the reason otherwise.
	Instant    bool   `json:"instant"`
	NotInstant string `json:"not_instant,omitempty"`
	// LeftOut has the topics that were not being copied. If there are any, Instant is false. OthersInstant then means
	// that a failover still returns all other topics to one instant.
	LeftOut       []string `json:"left_out,omitempty"`
	OthersInstant bool     `json:"others_instant,omitempty"`
}

// TopicStatus describes a mirror topic or a promoted topic.
type TopicStatus struct {
	Name           string       `json:"name"`
	ID             string       `json:"id"`
	State          mirror.State `json:"state"`
	Since          time.Time    `json:"since"`
	Failover       bool         `json:"failover,omitempty"`
	PartitionCount int32        `json:"partition_count"`
	Lag            *int64       `json:"lag"`
	// LaterWrites is the number of offsets that the source has beyond the end of a promoted topic's copy.
	LaterWrites int64 `json:"later_writes,omitempty"`
	// LaterWritesUnknown is the reason why the last check could not count these offsets. LaterWrites may then be too
	// low.
	LaterWritesUnknown string            `json:"later_writes_unknown,omitempty"`
	Problem            string            `json:"problem,omitempty"`
	Partitions         []PartitionStatus `json:"partitions,omitempty"`
}

// PartitionStatus describes a partition. An offset that is unknown is model.NoOffset.
type PartitionStatus struct {
	Index     int32        `json:"partition"`
	Leader    model.NodeID `json:"leader"`
	Start     model.Offset `json:"start"`
	End       model.Offset `json:"end"` // the high watermark
	SourceEnd model.Offset `json:"source_end"`
	Problem   string       `json:"problem,omitempty"`
	// Copied is set for a promoted partition while the last checkpoint still has it. A failback uses it to find how far
	// the two clusters agree.
	Copied *SourcePosition `json:"copied,omitempty"`
	mirror.Partition
}

// SourcePosition is an offset that the copy had reached by the last checkpoint, with the leader epoch that the records
// before it have in the source.
type SourcePosition struct {
	Offset      model.Offset `json:"offset"`
	LeaderEpoch model.Epoch  `json:"leader_epoch"`
}

// GroupStatus describes a group whose offsets are copied.
type GroupStatus struct {
	Name       string `json:"name"`
	Partitions int    `json:"partitions"`
	// Problem is the reason why the group does not have the checkpoint's offsets, for example that it has members in
	// the standby.
	Problem string `json:"problem,omitempty"`
}
