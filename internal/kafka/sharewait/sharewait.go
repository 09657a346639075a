// Package sharewait defines how a client learns which records of a share group are waiting. A group with a back-off or
// a fixed delay has lag and finishes nothing, just like a group that is stuck. Only a partition's leader can tell the
// two apart, because waits are not stored. The package is pure.
package sharewait

// Operation is the operation (package operation) that takes a Request and returns a Response. It requires DESCRIBE on
// the group, and leaves out the topics that the caller may not describe.
const Operation = "share.waits"

// Request names a share group.
type Request struct {
	Group string `json:"group"`
}

// Response has the partitions that the broker leads, and that members of the group have fetched.
type Response struct {
	// DelayMs is the group's fixed delay. LongestMs is how long a record waits in all if it needs every attempt.
	DelayMs   int64 `json:"delay_ms"`
	LongestMs int64 `json:"longest_ms"`

	Partitions []Partition `json:"partitions"`
}

// Partition describes the waits of a share group in one partition.
type Partition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Waits
}

// Waits describes the records in flight. Later records are not counted, although a fixed delay holds for them too.
type Waits struct {
	// Retrying records wait for their next attempt, and Delayed records for their first.
	Retrying int64 `json:"retrying"`
	Delayed  int64 `json:"delayed"`
	// NextMs is the time until the first wait ends.
	NextMs int64 `json:"next_ms"`
	// OldestWaits is set if the record at the start offset is waiting. OldestAllowanceMs is the sum of the fixed delay
	// and of that record's back-offs so far.
	OldestWaits       bool  `json:"oldest_waits"`
	OldestAllowanceMs int64 `json:"oldest_allowance_ms"`
	// Blocked is set if later records cannot be delivered, because the oldest record is in a back-off and the window of
	// records in flight is full.
	Blocked bool `json:"blocked"`
}
