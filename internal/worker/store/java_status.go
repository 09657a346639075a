package store

import (
	"context"
	"encoding/json"
	"maps"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/kafka/connecttopic"
)

// The brokers report the health of connectors from the status topic. They cannot reach the Java cluster, the Kafka
// Connect cluster that runs the plugins which are not built in, so a failure there would go unreported. Workers
// therefore poll that cluster and copy its statuses into the topic, as the records that this file defines.

// JavaStatus is the status of a connector of the Java cluster, as a worker has last seen it.
type JavaStatus struct {
	// Member is the member ID of that worker. The status counts only while the member is in the group, because a dead
	// worker's last record would show RUNNING forever.
	Member string               `json:"member"`
	Status connectstatus.Status `json:"status"`
}

// applyJava runs with s.mu held.
func (s *Statuses) applyJava(name string, r *kgo.Record) {
	var status JavaStatus
	switch {
	case r.Value == nil:
		delete(s.java, name)
	case json.Unmarshal(r.Value, &status) == nil:
		s.java[name] = status
	}
}

// Java returns the statuses of the Java cluster's connectors by their names.
func (s *Statuses) Java() map[string]JavaStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.java)
}

// PutJava stores statuses by connector name. A nil status deletes the record.
func (s *Statuses) PutJava(ctx context.Context, statuses map[string]*JavaStatus) error {
	var batch Batch
	for name, status := range statuses {
		if status == nil {
			batch.add(connecttopic.KeyJavaStatus+name, nil)
		} else {
			batch.add(connecttopic.KeyJavaStatus+name, status)
		}
	}
	return s.write(ctx, batch.records...)
}
