package task

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/repair"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/stale"
)

// When change capture suspends a table, the table's topic just stops growing, and a SQL query would keep returning the
// old rows. This file lets the source mark such a topic as stale in the cluster's metadata, so that readers can reject
// it; see package stale. The requests use the task's producer, which has the cluster and the principal that write the
// topics.

// staleTimeout limits a request about marks, during which the source does not stream.
const staleTimeout = 5 * time.Second

var _ repair.Readers = (*source)(nil)

// StaleTopics returns the marks that the cluster has.
func (s *source) StaleTopics(ctx context.Context) (stale.Marks, error) {
	ctx, cancel := context.WithTimeout(ctx, staleTimeout)
	defer cancel()
	return operation.Call[stale.Marks](ctx, s.producer, stale.ListOperation, stale.ListRequest{Ended: true})
}

// MarkStale sends changes of the marks to the cluster.
func (s *source) MarkStale(ctx context.Context, changes stale.Marks) error {
	ctx, cancel := context.WithTimeout(ctx, staleTimeout)
	defer cancel()
	_, err := operation.Call[struct{}](ctx, s.producer, stale.ChangeOperation, changes)
	return err
}

// HaveRecords implements repair.Readers. A partition that has no leader yet counts as empty, because its topic is new.
func (s *source) HaveRecords(ctx context.Context, topics []string) (map[string]bool, error) {
	if len(topics) == 0 { // a request without topics would list all
		return nil, nil
	}
	// Listing the offsets of a missing topic through the producer would create the topic, with the broker's defaults in
	// place of the connector's topic.creation properties.
	_, ids, err := s.TopicIDs(ctx, topics)
	found := map[string]bool{}
	for topic, id := range ids {
		if id != "" {
			found[topic] = false
		}
	}
	if err != nil || len(found) == 0 {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, staleTimeout)
	defer cancel()
	ends, err := kadm.NewClient(s.producer).ListEndOffsets(ctx, slices.Collect(maps.Keys(found))...)
	ends.Each(func(end kadm.ListedOffset) {
		found[end.Topic] = found[end.Topic] || end.Err == nil && end.Offset > 0
	})
	return found, err
}

// WritableTopics returns the topics on which the connector's principal has the Write permission.
func (s *source) WritableTopics(ctx context.Context) (names []string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, staleTimeout)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	req.IncludeTopicAuthorizedOperations = true
	resp, err := req.RequestWith(ctx, s.producer)
	if err != nil {
		return nil, err
	}
	for _, t := range resp.Topics {
		if t.Topic != nil && t.AuthorizedOperations&(1<<kmsg.ACLOperationWrite) != 0 {
			names = append(names, *t.Topic)
		}
	}
	return names, nil
}
