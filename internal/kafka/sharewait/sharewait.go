// Package sharewait defines how a client learns which records of a share group are waiting. A group with a back-off or
// a fixed delay has lag and finishes nothing, just like a group that is stuck. Only a partition's leader can tell the
// two apart, because waits, locks and the order of keys are not stored. The package is pure.
package sharewait

// Operation is the operation (package operation) that takes a Request and returns a Response. It requires DESCRIBE on
// the group, and leaves out the topics that the caller may not describe.
const Operation = "share.waits"

// MaxGroups is the largest number of groups in a Request.
const MaxGroups = 1000

// Request names a share group.
type Request struct {
	Group string `json:"group"`
	// Others are further groups.
	Others []string `json:"others,omitempty"`
}

// Response has the partitions that the broker leads, and that members of the group have fetched.
type Response struct {
	// DelayMs is the group's fixed delay. LongestMs is how long a record waits in all if it needs every attempt.
	DelayMs   int64 `json:"delay_ms"`
	LongestMs int64 `json:"longest_ms"`
	// LockMs is the group's share.record.lock.duration.ms.
	LockMs int64 `json:"lock_ms"`

	Partitions []Partition `json:"partitions"`

	// Others has a Response for each of Request.Others that the caller may describe.
	Others map[string]*Response `json:"others,omitempty"`
}

// Partition describes the waits of a share group in one partition.
type Partition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Waits
}

// Waits describes the records that fetches have reached. Later records are not counted, although a fixed delay holds for them too.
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
	// Full is set if the log has more records, but the window of records in flight has no room for them. Blocked is set
	// if, in addition, nothing is acquired or can be until a back-off ends.
	Full    bool `json:"full"`
	Blocked bool `json:"blocked"`
	// Expired counts the locks that have timed out since the last period of about ten minutes in which none did.
	Expired int64 `json:"expired"`
	Keys    Keys  `json:"keys,omitzero"`
}

// Keys describes the unfinished records that fetches have reached, in a group with order by key.
type Keys struct {
	// Count is the number of different keys. Behind records wait for an earlier record of their key.
	Count  int64 `json:"count"`
	Behind int64 `json:"behind"`
	// HotRecords is the highest number of records of one key, and HotOffset the offset of the first of them.
	HotRecords int64 `json:"hot_records"`
	HotOffset  int64 `json:"hot_offset"`
}
