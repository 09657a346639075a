// Package status defines the requests and responses with which tools inspect tiered storage, for example to find out
// why a partition's uploads have stopped and its disk is filling. Only a partition's leader uploads, and knows that
// state. Each broker therefore serves these operations (package operation) for the partitions that it leads, and a
// caller sends them to all brokers and merges the responses. The package has only types.
package status

// Names of the operations.
const (
	// Describe takes a Request and returns a Response. It does not contact the object store.
	Describe = "tier.status"
	// Check takes a Request and returns a CheckResponse. It probes the object store and looks for
	// missing objects, for at most 10 seconds.
	Check = "tier.check"
)

// Request selects topics. An empty list selects all tiered topics.
type Request struct {
	Topics []string `json:"topics,omitempty"`
}

// Response lists the tiered partitions that the broker leads.
type Response struct {
	Partitions []Partition `json:"partitions"`
}

// Partition is the state of a tiered partition on its leader.
type Partition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// Loaded is false while the leader has not read the partition's remote state. Start, RemoteEnd
	// and the remote and pending sizes are then unknown.
	Loaded bool `json:"loaded"`

	Start      int64 `json:"start_offset"`       // of the whole log
	LocalStart int64 `json:"local_start_offset"` // first offset on the leader's disk
	RemoteEnd  int64 `json:"remote_end_offset"`  // first offset that is not uploaded
	End        int64 `json:"end_offset"`

	LocalBytes     int64 `json:"local_bytes"` // on the leader's disk, uploaded or not
	RemoteBytes    int64 `json:"remote_bytes"`
	RemoteSegments int64 `json:"remote_segments"`
	// PendingBytes is the size of the local segments that hold records which are not uploaded,
	// including the active one. PendingAgeMs is the age of the oldest such record, or 0.
	PendingBytes int64 `json:"pending_bytes"`
	PendingAgeMs int64 `json:"pending_age_ms"`
	// NewReplicaBytes is the number of bytes that a new replica would copy from the leader.
	NewReplicaBytes int64 `json:"new_replica_bytes"`

	CopyDisabled bool `json:"copy_disabled,omitempty"` // remote.log.copy.disable
	// Stalled means that an upload is due, and has been failing or making no progress for a while.
	Stalled bool `json:"stalled,omitempty"`
	// Error is the cause of the last failure, until the next success.
	Error string `json:"error,omitempty"`
}

// CheckResponse is the result of Check.
type CheckResponse struct {
	// ProbeError is empty if the broker could write, read and list an object.
	ProbeError string `json:"probe_error,omitempty"`
	// DeleteError is set if the credentials may not delete, and UploadsError if unfinished uploads cannot be listed.
	DeleteError  string `json:"delete_error,omitempty"`
	UploadsError string `json:"uploads_error,omitempty"`
	// Checked is the number of partitions for which every object was looked up. Unchecked counts the remaining
	// partitions, and Error is the reason why the first of them was not checked.
	Checked   int    `json:"checked"`
	Unchecked int    `json:"unchecked"`
	Error     string `json:"error,omitempty"`
	// Missing holds the first missing objects, of MissingCount in all.
	Missing      []Missing `json:"missing,omitempty"`
	MissingCount int       `json:"missing_count"`
}

// Missing is an object that a partition needs, and that the store lacks or has with another size.
type Missing struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Key       string `json:"key"`
	Start     int64  `json:"start_offset"` // the records in [Start, End) are affected
	End       int64  `json:"end_offset"`
}
