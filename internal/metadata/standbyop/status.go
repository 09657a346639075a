package standbyop

import (
	"time"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/mirror"
)

// StatusRequest asks for the status of standbys.
type StatusRequest struct {
	Name string `json:"name,omitempty"` // empty means all
	// Partitions asks for every partition, and not only those with a problem.
	Partitions bool `json:"partitions,omitempty"`
}

// StatusResponse has the standbys in the order of their names.
type StatusResponse struct {
	Standbys []Status `json:"standbys"`
}

// Status describes a standby.
type Status struct {
	Name string `json:"name"`
	// State, Cause and Fix are those of the standby's part in the health list.
	State condition.State `json:"state"`
	Cause string          `json:"cause,omitempty"`
	Fix   string          `json:"fix,omitempty"`

	Source string `json:"source"` // its bootstrap.servers
	// Brokers has the further addresses that the source has advertised.
	Brokers []string `json:"brokers,omitempty"`
	// ResponseAgeMs is how long ago the source has responded to a check. It is nil if the last check has failed.
	ResponseAgeMs *int64 `json:"response_age_ms,omitempty"`
	// Definition has no client properties.
	Definition mirror.Standby `json:"definition"`
	// Checkpoint is nil before the first one.
	Checkpoint *Checkpoint `json:"checkpoint"`
	// HeldBy is what the next checkpoint waits for, if that takes longer than usual.
	HeldBy string `json:"held_by,omitempty"`
	// Lag is the number of offsets that the mirror topics lack. It is nil if that is unknown for any partition.
	Lag      *int64        `json:"lag"`
	Topics   []TopicStatus `json:"topics"`
	Groups   []GroupStatus `json:"groups"`
	Warnings []string      `json:"warnings,omitempty"`
}

// Checkpoint describes the last state of the source that the standby has completely.
type Checkpoint struct {
	// Time is when the source had that state, by the standby's clock.
	Time  time.Time `json:"time"`
	AgeMs int64     `json:"age_ms"`
	// Instant means that a failover to it keeps all transactions whole. NotInstant has the reason otherwise.
	Instant    bool   `json:"instant"`
	NotInstant string `json:"not_instant,omitempty"`
	// LeftOut has the topics that were not being copied, so that the checkpoint is no instant. OthersInstant means that
	// a failover still returns all other topics to one.
	LeftOut       []string `json:"left_out,omitempty"`
	OthersInstant bool     `json:"others_instant,omitempty"`
}

// TopicStatus describes a mirror topic, or one that has been promoted.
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
	// LaterWritesUnknown is why there may be more of those: the last check has not counted them.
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
	// Copied is set for a promoted partition, if the standby still knows it.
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
	// Problem is why its offsets are not those of the checkpoint, such as that it has members here.
	Problem string `json:"problem,omitempty"`
}
