package admin

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/topicpolicy"
)

// TopicPolicyReport returns what breaks the cluster's rules for topics. Apache Kafka has no rules.
func (c *Client) TopicPolicyReport(ctx context.Context) (topicpolicy.Report, error) {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	report, err := operation.Call[topicpolicy.Report](ctx, AnyBroker(c.cl), topicpolicy.ReportOperation, struct{}{})
	if lacksOperation(err) {
		err = nil
	}
	return report, err
}

// WithPolicyIntent returns a requestor that adds an intent to the requests that topic policies apply to.
func WithPolicyIntent(cl *kgo.Client, intent topicpolicy.Intent) kmsg.Requestor {
	return withIntent{cl, intent}
}

type withIntent struct {
	cl     *kgo.Client
	intent topicpolicy.Intent
}

func (w withIntent) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	switch req := req.(type) {
	case *kmsg.CreateTopicsRequest:
		w.intent.AddTo(&req.UnknownTags)
	case *kmsg.CreatePartitionsRequest:
		w.intent.AddTo(&req.UnknownTags)
	case *kmsg.IncrementalAlterConfigsRequest:
		w.intent.AddTo(&req.UnknownTags)
		return w.alterConfigs(ctx, req)
	}
	return w.cl.Request(ctx, req)
}

// alterConfigs sends the configs of each broker to that broker, and all others to any. franz-go would do the same, but
// drops the tagged fields when it does.
func (w withIntent) alterConfigs(ctx context.Context, req *kmsg.IncrementalAlterConfigsRequest) (kmsg.Response, error) {
	const anyOne = -1
	parts := map[int][]kmsg.IncrementalAlterConfigsRequestResource{}
	for _, r := range req.Resources {
		id, err := strconv.Atoi(r.ResourceName)
		if err != nil || r.ResourceType != kmsg.ConfigResourceTypeBroker {
			id = anyOne
		}
		parts[id] = append(parts[id], r)
	}
	merged := kmsg.NewPtrIncrementalAlterConfigsResponse()
	var errs []error
	for _, id := range slices.Sorted(maps.Keys(parts)) {
		part := *req
		part.Resources = parts[id]
		var via kmsg.Requestor = unsplit{w.cl}
		if id != anyOne {
			via = w.cl.Broker(id)
		}
		if resp, err := part.RequestWith(ctx, via); err != nil {
			errs = append(errs, err)
		} else {
			merged.Resources = append(merged.Resources, resp.Resources...)
		}
	}
	return merged, errors.Join(errs...)
}

// unsplit sends a request as it is to the first broker that responds.
type unsplit struct{ cl *kgo.Client }

func (u unsplit) Request(ctx context.Context, req kmsg.Request) (resp kmsg.Response, err error) {
	onlyBrokers := kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}
	meta, err := onlyBrokers.RequestWith(ctx, AnyBroker(u.cl))
	if err != nil {
		return nil, err
	}
	err = ErrNoResult
	for _, b := range meta.Brokers {
		resp, err = u.cl.Broker(int(b.NodeID)).RetriableRequest(ctx, req)
		if !errclass.BrokerDown(err) && !errclass.Unlisted(err) && !errclass.Disconnected(err) {
			break
		}
	}
	return resp, err
}
