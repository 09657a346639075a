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

// serveLost is the handler of standbyop.Lost. It returns the copied offsets that partitions have lost since this
// cluster promoted them.
//
// Say this cluster had copied up to offset 100, and an unclean election after the promotion lost offsets 90 to 99. The
// new leader fills them with empty batches, which look like the work of compaction. The former source, which copies
// from this cluster after a failback, may have the only copy of these records. It calls this operation to distinguish
// the loss from compaction (copier/lost.go).
func (s *Service) serveLost(
	ctx context.Context, caller operation.Caller, req standbyop.LostRequest,
) (resp standbyop.LostResponse, _ error) {
	ctx, cancel := context.WithTimeout(ctx, lostTimeout)
	defer cancel()
	// A leader starts to serve as soon as the controller has stored its loss, which can be before this broker's
	// metadata has it.
	if err := s.awaitMetadata(ctx); err != nil {
		return resp, err
	}
	img := s.broker.Image()
	resp.Ranges = make([]mirror.Range, len(req.Partitions))
	for i, id := range req.Partitions {
		t, found := img.TopicByID(id.ID)
		// An unknown topic and a forbidden topic both get an empty range.
		if !found || !caller.May(acl.Read, acl.Topic, t.Name) {
			continue
		}
		// The handover records where the copy ended at the promotion. A partition that was never promoted has none.
		if handover := mirror.OfPartition(img, id).Handover; handover != nil {
			resp.Ranges[i] = handover.LostRange()
		}
	}
	return resp, nil
}
