package api

import (
	"context"
	"log/slog"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/acl"
)

// noChanges fails the test if a handler sets a log level or forwards a request.
type noChanges struct {
	Loggers
	Controller
	t *testing.T
}

func (noChanges) Level(string) string                { return "INFO" }
func (noChanges) Levels() []string                   { return []string{"WARN"} }
func (noChanges) WaitCaughtUp(context.Context) error { return nil }

func (n noChanges) SetLevel(logger, _ string) bool {
	n.t.Errorf("the level of %s was set", logger)
	return true
}

func (n noChanges) Forward(_ context.Context, req kmsg.Request, _ controller.Requester) (kmsg.Response, error) {
	n.t.Errorf("forwarded %+v", req)
	return req.ResponseKind(), nil
}

// serveWithoutRights runs a handler on a controller listener for a client that has no ACLs.
func serveWithoutRights(t *testing.T, handler func(call), req kmsg.Request) (resp kmsg.Response) {
	s := &Server{ctx: t.Context(), forwarding: t.Context(), errorCounter: newErrorCounter(nil), cfg: Config{
		NodeID:       1,
		Image:        image.Empty,
		OnController: true,
		Loggers:      noChanges{t: t},
		Controller:   noChanges{t: t},
		Authorizer:   NewAuthorizer(acl.Config{}, image.Empty, slog.New(slog.DiscardHandler)),
	}}
	handler(call{
		s:       s,
		Request: &wire.Request{Key: req.Key(), Version: req.GetVersion()},
		msg:     req,
		sender:  &sender{peer: newPeer(model.Anonymous(), false), host: "127.0.0.1"},
		enclose: func(r kmsg.Response) { resp = r },
	})
	return resp
}

func TestDuplicateConfigResourceChangesNothing(t *testing.T) {
	type setting struct{ key, value string }
	for kind, settings := range map[kmsg.ConfigResourceType][]setting{
		kmsg.ConfigResourceTypeBrokerLogger: {{"root", "WARN"}, {"root", "WARN"}},
		// The second entry fails a check of its own, which must not make the first entry unique.
		kmsg.ConfigResourceTypeGroupConfig: {
			{"share.auto.offset.reset", "earliest"}, {"errors.deadletterqueue.topic.name", "dlq.x"},
		},
	} {
		alter := kmsg.NewPtrIncrementalAlterConfigsRequest()
		replace := kmsg.NewPtrAlterConfigsRequest()
		for _, s := range settings {
			alter.Resources = append(alter.Resources, kmsg.IncrementalAlterConfigsRequestResource{
				ResourceType: kind,
				ResourceName: "1",
				Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: s.key, Value: &s.value}},
			})
			replace.Resources = append(replace.Resources, kmsg.AlterConfigsRequestResource{
				ResourceType: kind,
				ResourceName: "1",
				Configs:      []kmsg.AlterConfigsRequestResourceConfig{{Name: s.key, Value: &s.value}},
			})
		}
		var codes []int16
		altered := serveWithoutRights(t, call.incrementalAlterConfigs, alter)
		for _, r := range altered.(*kmsg.IncrementalAlterConfigsResponse).Resources {
			codes = append(codes, r.ErrorCode)
		}
		replaced := serveWithoutRights(t, call.alterConfigs, replace)
		for _, r := range replaced.(*kmsg.AlterConfigsResponse).Resources {
			codes = append(codes, r.ErrorCode)
		}
		if !slices.Equal(codes, []int16{kerr.InvalidRequest.Code, kerr.InvalidRequest.Code}) {
			t.Errorf("%v: error codes %v, want one INVALID_REQUEST from each API", kind, codes)
		}
	}
}
