package standbyop

import "ottla.dev/ottla/internal/kafka/model"

// Cut is the operation with which a standby learns the state of an Ottla source at one instant. It takes a CutRequest
// and returns a CutResponse. It delays the acknowledgements of the topics for one round trip between the brokers, so it
// requires Alter on the cluster, as a backup does. After an error that is retriable, such as a leader change, the caller
// asks again.
const Cut = "standby.cut"

// CutRequest names the topics of a cut.
type CutRequest struct {
	Topics []string `json:"topics"`
}

// CutResponse has the requested topics that exist, and those of the group and transaction coordinators if they do.
type CutResponse struct {
	Topics map[string]CutTopic `json:"topics"`
}

// CutTopic has the partitions of a topic, by index.
type CutTopic struct {
	ID         model.UUID     `json:"id"`
	Partitions []CutPartition `json:"partitions"`
	// Mirror means that the topic is itself a mirror, whose transactions the source's coordinators do not know.
	Mirror bool `json:"mirror,omitempty"`
}

// CutPartition has the offsets of a partition at the instant.
type CutPartition struct {
	Start  model.Offset `json:"start"`
	Stable model.Offset `json:"stable"`
	End    model.Offset `json:"end"` // the high watermark, below which no clean election truncates
}
