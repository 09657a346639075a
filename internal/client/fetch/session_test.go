package fetch_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
)

// A sessionBroker describes the requests that it gets, and has no records.
type sessionBroker struct {
	id       int32 // of the session that it grants
	isLost   bool
	requests []string
}

func (b *sessionBroker) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	r := req.(*kmsg.FetchRequest)
	text := fmt.Sprintf("epoch %d:", r.SessionEpoch)
	for _, t := range r.Topics {
		for _, p := range t.Partitions {
			text += fmt.Sprintf(" %d@%d", p.Partition, p.FetchOffset)
		}
	}
	for _, t := range r.ForgottenTopics {
		text += fmt.Sprint(" without ", t.Partitions)
	}
	b.requests = append(b.requests, text)
	if b.isLost && r.SessionEpoch > 0 {
		return &kmsg.FetchResponse{ErrorCode: kerr.FetchSessionIDNotFound.Code}, nil
	}
	return &kmsg.FetchResponse{SessionID: b.id}, nil
}

func TestSessionSendsOnlyChanges(t *testing.T) {
	b := &sessionBroker{id: 7}
	s := fetch.Cluster{Broker: func(int32) kmsg.Requestor { return b }}.NewSession(1)
	set := func(partition int32, offset int64) {
		s.Set(fetch.Request{Cursor: fetch.NewCursor(fakeTopic, [16]byte{1}, partition, fetch.At(offset))})
	}
	want := func(requests ...string) {
		t.Helper()
		b.requests = nil
		if _, err := s.Fetch(t.Context(), fetch.Options{}); err != nil || !slices.Equal(b.requests, requests) {
			t.Fatalf("requests %q and error %v, want %q", b.requests, err, requests)
		}
	}
	set(0, 10)
	set(1, 20)
	set(2, 30)
	want("epoch 0: 1@20 2@30 0@10")
	want("epoch 1:")
	set(1, 21)
	s.Forget(model.TopicPartition{Topic: fakeTopic, Partition: 2})
	want("epoch 2: 1@21 without [2]")
	b.isLost = true
	b.id = 0
	want("epoch 3:", "epoch 0: 0@10 1@21")
	want("epoch 0: 1@21 0@10") // the broker has declined a session
}
