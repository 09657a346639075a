package standbyop

import "ottla.dev/ottla/internal/kafka/model"

// Cut is the operation with which a standby learns the offsets of an Ottla source's partitions at one instant. It takes
// a CutRequest and returns a CutResponse.
//
// ListOffsets reads each leader at a slightly different time, so its result can include an invoice but not the order
// that caused it. A cut prevents that by delaying the acknowledgements of the topics for one round trip between the
// brokers. Because it delays producers, it requires Alter on the cluster, as a backup does. After a retriable error,
// such as a leader change, the caller requests another cut.
const Cut = "standby.cut"

// CutRequest names the topics of a cut.
type CutRequest struct {
	Topics []string `json:"topics"`
}

// CutResponse has the requested topics that exist. It also has __consumer_offsets and __transaction_state if they
// exist, from which the caller reads the group offsets and the transactions' outcomes at the instant.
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
