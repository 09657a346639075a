package store

import (
	"encoding/json"

	"ottla.dev/ottla/internal/kafka/connecttopic"
)

// A REST request such as "read this table again" may reach a worker that does not run the connector's task, and workers
// never call each other. The request therefore travels through the config topic, which every worker reads. One record
// has all waiting requests of a connector, and becomes a tombstone when none is left.

// SnapshotRequest is the kind of a request to read tables again.
const SnapshotRequest = "snapshot"

// StartRequest is the kind of a request to read tables again for a new sink.
const StartRequest = "start"

// SkipRequest is the kind of a request that a sink skip bad records. Its options are a connectstatus.Skip.
const SkipRequest = "skip"

// TaskRequest is a request to the tasks of a connector. It is in the config topic until its sender has seen the
// result or has given up. A source responds in its status, with the request's ID.
type TaskRequest struct {
	ID      string          `json:"id"`
	Kind    string          `json:"kind"`
	Tables  []string        `json:"tables,omitempty"`
	Options json.RawMessage `json:"options,omitempty"`
	// Expires, in milliseconds since the epoch, ends a request whose sender has crashed.
	Expires int64 `json:"expires"`
}

// PutRequests replaces the requests that wait for a connector's task.
func (b *Batch) PutRequests(name string, requests []TaskRequest) {
	if len(requests) == 0 {
		b.add(connecttopic.KeyRequests+name, nil)
		return
	}
	b.add(connecttopic.KeyRequests+name, map[string]any{"requests": requests})
}
