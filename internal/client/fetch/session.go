package fetch

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
)

// A Session fetches a set of partitions from one leader through a fetch session (KIP-227). A partition that has not
// changed is in no request, response or result, and costs the client nothing. If the leader declines the session, every
// request has all partitions.
//
// A Session does not look for lost records. The leader must have served each cursor before, in Cluster.Fetch, and that
// is also what explains an error such as OFFSET_OUT_OF_RANGE.
type Session struct {
	broker    kmsg.Requestor
	requests  map[model.TopicPartition]Request
	names     map[[16]byte]string           // of the topics
	changed   map[model.TopicPartition]bool // since the last request
	forgotten map[model.TopicPartition]Request

	id    int32
	epoch int32 // of the next request; 0 makes it a full one, which replaces the leader's session
	// byName means that a topic of the last full request had no ID. A session cannot change how it identifies topics.
	byName bool
	rounds int // the number of full requests
}

// NewSession returns a session without partitions.
func (c Cluster) NewSession(leader int32) *Session {
	return &Session{
		broker:    c.Broker(leader),
		requests:  map[model.TopicPartition]Request{},
		names:     map[[16]byte]string{},
		changed:   map[model.TopicPartition]bool{},
		forgotten: map[model.TopicPartition]Request{},
	}
}

func (c *Cursor) name() model.TopicPartition {
	return model.TopicPartition{Topic: c.Topic, Partition: c.Partition}
}

// Set adds a partition, or moves it to another position. A result does not move its partition.
func (s *Session) Set(req Request) {
	name := req.Cursor.name()
	old, known := s.requests[name]
	if !known {
		old, known = s.forgotten[name]
	}
	isRecreated := known && old.Cursor.TopicID != req.Cursor.TopicID
	if isRecreated || req.Cursor.TopicID == [16]byte{} && !s.byName {
		s.epoch = 0
	}
	s.requests[name] = req
	s.names[req.Cursor.TopicID] = name.Topic
	s.changed[name] = true
	delete(s.forgotten, name)
}

// Forget removes a partition, if the session has it.
func (s *Session) Forget(name model.TopicPartition) {
	if req, known := s.requests[name]; known {
		s.forgotten[name] = req
		delete(s.requests, name)
		delete(s.changed, name)
	}
}

// Fetch makes one attempt, and returns the results of the partitions that have records, other offsets or an error. If
// it fails as a whole, nothing is known about any partition, and the session can still be used.
func (s *Session) Fetch(ctx context.Context, opts Options) ([]Result, error) {
	isIncremental := s.epoch != 0
	resp, err := send[*kmsg.FetchResponse](ctx, s.broker, s.nextRequest(&opts))
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err == nil && resp.ThrottleMillis > 0 && len(resp.Topics) == 0 {
		err = ErrThrottled
	}
	if err != nil {
		s.epoch = 0
		if isIncremental && isSessionLost(err) {
			return s.Fetch(ctx, opts)
		}
		return nil, err
	}
	s.id = resp.SessionID
	s.epoch = s.epoch%math.MaxInt32 + 1
	if s.id == 0 {
		s.epoch = 0
	}
	return s.results(resp, &opts), nil
}

func isSessionLost(err error) bool {
	return errors.Is(err, kerr.FetchSessionIDNotFound) || errors.Is(err, kerr.InvalidFetchSessionEpoch) ||
		errors.Is(err, kerr.FetchSessionTopicIDError)
}

// nextRequest returns the request that brings the leader's session up to date.
func (s *Session) nextRequest(opts *Options) kmsg.Request {
	names := slices.SortedFunc(maps.Keys(s.changed), model.TopicPartition.Compare)
	if s.epoch == 0 {
		names = s.allNames()
		clear(s.forgotten)
	}
	requests := make([]Request, len(names))
	for i, name := range names {
		requests[i] = s.requests[name]
	}
	_, all := newResults(requests)
	req := newFetchRequest(all, opts)
	req.SessionID = s.id
	req.SessionEpoch = s.epoch
	for _, name := range slices.SortedFunc(maps.Keys(s.forgotten), model.TopicPartition.Compare) {
		req.ForgottenTopics = append(req.ForgottenTopics, kmsg.FetchRequestForgottenTopic{
			Topic:      name.Topic,
			TopicID:    s.forgotten[name].Cursor.TopicID,
			Partitions: []int32{name.Partition},
		})
	}
	// New maps, because clearing or iterating one takes as long as when it was largest.
	s.changed = map[model.TopicPartition]bool{}
	s.forgotten = map[model.TopicPartition]Request{}
	if s.epoch == 0 {
		s.byName = slices.ContainsFunc(req.Topics, lacksID)
	}
	if s.byName {
		return fetchByName{req}
	}
	return req
}

// allNames returns the partitions for a full request. Another one is first each time, because the leader fills its
// response in order.
func (s *Session) allNames() []model.TopicPartition {
	names := slices.SortedFunc(maps.Keys(s.requests), model.TopicPartition.Compare)
	s.rounds++
	first := s.rounds % max(len(names), 1)
	return slices.Concat(names[first:], names[:first])
}

func (s *Session) results(resp *kmsg.FetchResponse, opts *Options) (results []Result) {
	for _, t := range resp.Topics {
		topic := cmp.Or(t.Topic, s.names[t.TopicID])
		for i := range t.Partitions {
			req, known := s.requests[model.TopicPartition{Topic: topic, Partition: t.Partitions[i].Partition}]
			if !known {
				continue
			}
			r := newResult(req)
			r.receive(&t.Partitions[i], opts)
			results = append(results, r)
		}
	}
	return results
}
