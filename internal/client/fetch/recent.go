package fetch

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// forgetAfter is how long RecentMetadata keeps requesting a topic that no caller has named.
const forgetAfter = 10 * time.Second

// allTopics stands for a request without names. No topic has this name.
const allTopics = ""

// RecentMetadata lets the periodic checks of many callers share one Metadata request. It is safe for concurrent use.
type RecentMetadata struct {
	broker kmsg.Requestor
	maxAge time.Duration

	turn   chan struct{}        // guards the rest; unlike a mutex, a caller can stop waiting for it
	wanted map[string]time.Time // when each topic was last named
	topics map[string]kmsg.MetadataResponseTopic
	all    []kmsg.MetadataResponseTopic // nil unless the last request was for all topics
	err    error
	loaded time.Time
}

// NewRecentMetadata returns a cache that reuses a response, or a failure, for maxAge.
func NewRecentMetadata(broker kmsg.Requestor, maxAge time.Duration) *RecentMetadata {
	return &RecentMetadata{
		broker: broker,
		maxAge: maxAge,
		turn:   make(chan struct{}, 1),
		wanted: map[string]time.Time{},
	}
}

// Request implements kmsg.Requestor for Metadata requests that name their topics, or that are for all topics. The
// response has only the topics, each with its own error code, and must not be modified.
func (m *RecentMetadata) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	select {
	case m.turn <- struct{}{}:
		defer func() { <-m.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	now := time.Now()
	requested := req.(*kmsg.MetadataRequest).Topics
	for _, t := range requested {
		m.wanted[*t.Topic] = now
	}
	if requested == nil {
		m.wanted[allTopics] = now
	}
	isNew := func(t kmsg.MetadataRequestTopic) bool { return m.topics[*t.Topic].Topic == nil }
	switch {
	case now.Sub(m.loaded) >= m.maxAge:
		maps.DeleteFunc(m.wanted, func(_ string, named time.Time) bool { return now.Sub(named) > forgetAfter })
		if err := m.load(ctx); err != nil {
			return nil, err
		}
	case m.err != nil:
		return nil, m.err
	}
	if slices.ContainsFunc(requested, isNew) || (requested == nil && m.all == nil) {
		return m.broker.Request(ctx, req) // the next load includes them, if they exist
	}
	resp := kmsg.NewPtrMetadataResponse()
	if requested == nil {
		resp.Topics = m.all
	}
	for _, t := range requested {
		resp.Topics = append(resp.Topics, m.topics[*t.Topic])
	}
	return resp, nil
}

func (m *RecentMetadata) load(ctx context.Context) error {
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation = false
	_, all := m.wanted[allTopics]
	if !all {
		for name := range m.wanted {
			req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
		}
	}
	resp, err := req.RequestWith(ctx, m.broker)
	if ctx.Err() != nil {
		return ctx.Err() // this concerns no other caller
	}
	m.loaded = time.Now()
	m.err = err
	if err != nil {
		return err
	}
	m.all = nil
	if all {
		m.all = resp.Topics
	}
	m.topics = make(map[string]kmsg.MetadataResponseTopic, len(resp.Topics))
	for _, t := range resp.Topics {
		if t.Topic != nil {
			m.topics[*t.Topic] = t
		}
	}
	return nil
}
