package store

import (
	"context"
	"encoding/json"
	"maps"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/kafka/connecttopic"
)

// JavaStatus is what a worker has last seen of a connector of the Java cluster.
type JavaStatus struct {
	// Member is the member ID of that worker. The status is current only while the group has that member.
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

// PutJava stores such statuses; nil deletes one.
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
