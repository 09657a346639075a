package task

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/repair"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/stale"
)

// staleTimeout limits a request about marks, during which the source does not stream.
const staleTimeout = 5 * time.Second

var _ repair.Readers = (*source)(nil)

func (s *source) StaleTopics(ctx context.Context) (stale.Marks, error) {
	ctx, cancel := context.WithTimeout(ctx, staleTimeout)
	defer cancel()
	return operation.Call[stale.Marks](ctx, s.producer, stale.ListOperation, struct{}{})
}

func (s *source) MarkStale(ctx context.Context, changes stale.Marks) error {
	ctx, cancel := context.WithTimeout(ctx, staleTimeout)
	defer cancel()
	_, err := operation.Call[struct{}](ctx, s.producer, stale.ChangeOperation, changes)
	return err
}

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
