package undelete

import (
	"context"
	"sync"
	"time"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/trash"
)

// The metadata says which deleted topics can come back, but only the brokers know which logs still exist: a broker may
// have erased its copy to free disk space. The broker that serves an undelete or a listing therefore collects a report
// from every running broker. This file has both sides of that request.
//
// A report could be out of date by the time the controller acts on it. So the request can also make the brokers hold
// the topic: for up to storage.KeptHold they do not erase its logs for space, and their group coordinators make
// consumers wait for its offsets.

const (
	// reportOperation asks a broker which logs of some deleted topics it keeps.
	reportOperation = "topic.kept"
	// reportTimeout is how long a broker may take to respond before it counts as unavailable.
	reportTimeout = 5 * time.Second
)

// mode is the side effect of a reportRequest.
type mode string

const (
	reportOnly mode = "look"    // none
	hold       mode = "hold"    // the broker holds the topics
	release    mode = "release" // the broker stops holding the topics, and reports nothing
)

type reportRequest struct {
	Topics []model.UUID `json:"topics"`
	Mode   mode         `json:"mode"`
}

// reportResponse has one report for each topic of the request, in the same order.
type reportResponse struct {
	Holders []trash.Holder `json:"holders"`
}

// collectReports returns the reports of the running brokers by topic ID. It omits the brokers that do not respond.
func (s Service) collectReports(
	ctx context.Context, img *image.Image, entries []trash.Entry, m mode,
) map[model.UUID][]trash.Holder {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	req := reportRequest{Mode: m}
	for _, e := range entries {
		req.Topics = append(req.Topics, e.ID)
	}
	brokers := running(img)
	responses := make([]reportResponse, len(brokers))
	var wg sync.WaitGroup
	for i, id := range brokers {
		wg.Go(func() {
			// The error is ignored, because the other replicas may suffice. If they do not, the error of trash.NewPlan
			// names the broker whose report is missing.
			responses[i], _ = operation.Call[reportResponse](ctx, s.Broker.Peer(id), reportOperation, req)
		})
	}
	wg.Wait()
	holders := make(map[model.UUID][]trash.Holder)
	for _, resp := range responses {
		if len(resp.Holders) != len(req.Topics) {
			continue
		}
		for i, id := range req.Topics {
			holders[id] = append(holders[id], resp.Holders[i])
		}
	}
	return holders
}

// report handles reportOperation.
func (s Service) report(ctx context.Context, _ operation.Caller, req reportRequest) (resp reportResponse, err error) {
	// Change the hold before the wait for metadata, which may take long or fail. This broker's group coordinators
	// depend on the hold, even if its report comes too late.
	if req.Mode != reportOnly {
		for _, id := range req.Topics {
			s.Broker.Trash().Hold(id, req.Mode == hold)
		}
	}
	if req.Mode == release {
		return resp, nil
	}
	// A broker that has not applied the deletion yet would report that its logs are gone.
	if err := s.CatchUp(ctx); err != nil {
		return resp, err
	}
	for _, id := range req.Topics {
		if req.Mode == hold {
			// Hold the topic again: if the deletion was applied only during CatchUp, the first call found no logs to
			// protect.
			s.Broker.Trash().Hold(id, true)
		}
		resp.Holders = append(resp.Holders, trash.Holder{
			Broker: s.Broker.NodeID(),
			Epoch:  s.Broker.Epoch(),
			Copies: s.Broker.Trash().KeptCopies(id),
		})
	}
	return resp, nil
}
