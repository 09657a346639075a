package standby

import (
	"context"
	"time"

	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/security/acl"
)

// lostTimeout is short, because the caller's other partitions wait for the response too.
const lostTimeout = 2 * time.Second

// serveLost is the handler of standbyop.Lost.
func (s *Service) serveLost(
	ctx context.Context, caller operation.Caller, req standbyop.LostRequest,
) (resp standbyop.LostResponse, _ error) {
	ctx, cancel := context.WithTimeout(ctx, lostTimeout)
	defer cancel()
	// A leader serves as soon as the controller has its loss, which can be before its own image has.
	if err := s.awaitMetadata(ctx); err != nil {
		return resp, err
	}
	img := s.broker.Image()
	resp.Ranges = make([]mirror.Range, len(req.Partitions))
	for i, id := range req.Partitions {
		t, found := img.TopicByID(id.ID)
		if !found || !caller.May(acl.Read, acl.Topic, t.Name) {
			continue
		}
		if handover := mirror.OfPartition(img, id).Handover; handover != nil {
			resp.Ranges[i] = handover.LostRange()
		}
	}
	return resp, nil
}
