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

const (
	// surveyOperation asks a broker for the logs that it keeps of deleted topics.
	reportOperation = "topic.kept"
	// surveyTimeout is how long a broker may take to respond before it counts as unavailable.
	reportTimeout = 5 * time.Second
)

// mode is the effect of a survey on the brokers.
type mode string

const (
	reportOnly mode = "look"    // none
	hold       mode = "hold"    // they hold the topics
	release    mode = "release" // they stop holding them
)

type reportRequest struct {
	Topics []model.UUID `json:"topics"`
	Mode   mode         `json:"mode"`
}

// surveyResponse has one report for each topic of the request.
type reportResponse struct {
	Holders []trash.Holder `json:"holders"`
}

// survey returns the reports of the running brokers by topic ID. It omits the brokers that do not respond.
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
			// A plan that needs a missing report names its broker.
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

// report handles surveyOperation.
func (s Service) report(ctx context.Context, _ operation.Caller, req reportRequest) (resp reportResponse, err error) {
	if req.Mode != reportOnly { // before anything that may take long, since coordinators depend on it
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
			s.Broker.Trash().Hold(id, true) // the logs may only now have been set aside
		}
		resp.Holders = append(resp.Holders, trash.Holder{
			Broker: s.Broker.NodeID(),
			Epoch:  s.Broker.Epoch(),
			Copies: s.Broker.Trash().KeptCopies(id),
		})
	}
	return resp, nil
}
