// Package readonly makes topics read-only, and reports which topics are read-only or mirrors of another cluster's.
// Every broker serves these operations, whether or not it can run a standby itself.
//
// They are needed for a switch-over, in which clients move from this cluster to its standby, a cluster that copies it.
// No record is lost only if the topics here stop growing before the standby copies their ends. Committing the read-only
// state in the metadata is not enough: a leader that has not applied it yet, or has a write in progress, could still
// acknowledge a record. standbyop.SetReadOnly therefore also waits until every leader has confirmed the state.
//
// To run the main tests of this package:
//
//	go test ./internal/test/mirrored ./internal/standby
package readonly

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/mirror"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/standbyop"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/sys/retry"
)

const (
	// confirmOperation is sent to the leaders of some topics. It returns when the broker has applied the topics'
	// committed states, and the writes that it accepted before have ended.
	confirmOperation = "standby.obey"

	// confirmTimeout is how long a leader waits for its writes. It then returns an error that names the partition, and
	// gets another request.
	confirmTimeout = 2 * time.Second
	// setTimeout limits standbyop.SetReadOnly. It is long enough for a failed leader to be replaced, and shorter than
	// the client's request timeout.
	setTimeout = 20 * time.Second
	// retryPause separates the rounds of confirmOperation.
	retryPause = 100 * time.Millisecond
)

type confirmRequest struct {
	Topics []model.UUID `json:"topics"`
}

// Service handles the operations on one broker.
type Service struct {
	Broker *broker.Broker
	// CatchUp waits until the broker has applied all metadata that is committed now.
	CatchUp func(context.Context) error
	// Watch makes the node call a function whenever its topics or standbys have changed.
	Watch func(changed func())

	changes *changes
}

// changes wakes the requests that wait for a change of the metadata.
type changes struct {
	mu   sync.Mutex
	next chan struct{} // nil unless a request has waited since the last change
}

// await returns a channel that the next change closes.
func (c *changes) await() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.next == nil {
		c.next = make(chan struct{})
	}
	return c.next
}

func (c *changes) notify() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.next != nil {
		close(c.next)
		c.next = nil
	}
}

// Register adds the handlers to a table.
func (s Service) Register(table *operation.Table) {
	s.changes = new(changes)
	s.Watch(s.changes.notify)
	operation.Handle(table, standbyop.States, operation.CheckedByHandler, s.states)
	operation.Handle(table, standbyop.SetReadOnly, acl.Alter, s.set)
	operation.Handle(table, confirmOperation, acl.ClusterAction, s.confirm)
}

// states handles standbyop.States. The request can be a long poll, with which a service such as Connect learns at once
// that it must pause because its topics now belong to another cluster. The response waits for such a state, or until
// WaitMs has passed.
func (s Service) states(
	ctx context.Context, caller operation.Caller, req standbyop.StatesRequest,
) (standbyop.StatesResponse, error) {
	wait := time.Duration(min(max(req.WaitMs, 0), standbyop.MaxStatesWait.Milliseconds())) * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for {
		// Get the channel before reading the states, so that a change in between is not missed.
		changed := s.changes.await()
		resp := s.visibleStates(caller, req.Topics)
		if ctx.Err() != nil || resp.Pause(req.Topics).Err() != nil {
			return resp, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// visibleStates returns the states of topics, without the topics and configs that the caller may not describe.
func (s Service) visibleStates(caller operation.Caller, topics []string) standbyop.StatesResponse {
	resp := standbyop.StatesIn(s.Broker.Image(), topics)
	isHidden := func(topic string) bool { return !caller.MaySee(acl.Describe, acl.Topic, topic) }
	for topic, state := range resp.Topics {
		if len(state.OwnConfigs) > 0 && !caller.MaySee(acl.DescribeConfigs, acl.Topic, topic) {
			state.OwnConfigs = nil
			resp.Topics[topic] = state
		}
		if isHidden(topic) {
			delete(resp.Topics, topic)
			delete(resp.Sources, topic)
			delete(resp.OwnKeys, topic)
		}
	}
	maps.DeleteFunc(resp.Awaited, func(topic, _ string) bool { return isHidden(topic) })
	return resp
}

// set handles standbyop.SetReadOnly, which makes topics read-only or writable again.
func (s Service) set(
	ctx context.Context, _ operation.Caller, req standbyop.ReadOnlyRequest,
) (done standbyop.ReadOnlyResponse, _ error) {
	ctx, cancel := context.WithTimeout(ctx, setTimeout)
	defer cancel()
	if err := s.catchUp(ctx); err != nil {
		return done, err
	}
	ids, err := selectTopics(s.Broker.Image(), req.Topics)
	if err != nil || len(ids) == 0 {
		return done, err
	}

	// Commit the new state. A hold is one command's claim that the topics stay read-only; see mirror.Hold.
	change := mirror.Change{Writable: ids}
	if req.ReadOnly {
		change = mirror.Change{ReadOnly: ids}
	}
	change.HoldChange = req.HoldChange
	// IfHeld succeeds only if the command already holds the topics, so the leaders have confirmed the state in an
	// earlier request.
	if err := s.Broker.ChangeMirror(ctx, change); err != nil || req.IfHeld {
		return done, s.explainTimeout("the controller", err)
	}

	// Wait for the leaders. Each round looks them up again, because a leader that fails is replaced.
	var cause error
	for range retry.Every(retryPause).Loop(ctx) {
		err := s.askLeaders(ctx, ids)
		if err == nil {
			return standbyop.ReadOnlyResponse{ReadOnly: readOnlyAmong(s.Broker.Image(), ids)}, nil
		}
		// The timeout interrupts the last round, so the error of an earlier round is more informative.
		if ctx.Err() == nil || cause == nil {
			cause = err
		}
	}
	return done, operation.Errorf(kerr.RequestTimedOut,
		"the topics have their new state, but not all leaders have confirmed it: %v", cause)
}

func (s Service) catchUp(ctx context.Context) error {
	return s.explainTimeout("the latest metadata", s.CatchUp(ctx))
}

// explainTimeout turns an expired deadline into REQUEST_TIMED_OUT, which clients retry, with a message that names what
// the broker was waiting for. It returns other errors unchanged.
func (s Service) explainTimeout(what string, err error) error {
	if !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return operation.Errorf(kerr.RequestTimedOut, "broker %d has timed out waiting for %s", s.Broker.NodeID(), what)
}

// selectTopics returns the IDs of the named topics. It skips mirror topics, which reject clients' writes anyway.
func selectTopics(img *image.Image, names []string) (ids []model.UUID, _ error) {
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		t, exists := img.Topic(name)
		switch {
		case model.InternalTopic(name):
			return nil, operation.Errorf(kerr.InvalidTopicException, "%s is an internal topic", name)
		case !exists:
			return nil, operation.Errorf(kerr.UnknownTopicOrPartition, "topic %s does not exist", name)
		case mirror.OfTopic(img, t.ID).State != mirror.Mirroring:
			ids = append(ids, t.ID)
		}
	}
	return ids, nil
}

func readOnlyAmong(img *image.Image, ids []model.UUID) (names []string) {
	for _, id := range ids {
		if t, exists := img.TopicByID(id); exists && mirror.OfTopic(img, id).State == mirror.ReadOnly {
			names = append(names, t.Name)
		}
	}
	return names
}

// askLeaders sends confirmOperation to the current leaders of the topics. A leader that is elected later needs no
// request, because the topics' states precede its election in the metadata log.
func (s Service) askLeaders(ctx context.Context, ids []model.UUID) error {
	if err := s.catchUp(ctx); err != nil {
		return err
	}
	leaders := leadersOf(s.Broker.Image(), ids)
	ctx, cancel := context.WithTimeout(ctx, 2*confirmTimeout) // a leader that does not respond is about to be replaced
	defer cancel()
	errs := make([]error, len(leaders))
	var asking sync.WaitGroup
	for i, leader := range leaders {
		asking.Go(func() {
			_, err := operation.Call[struct{}](ctx, s.Broker.Peer(leader), confirmOperation, confirmRequest{ids})
			errs[i] = s.explainTimeout(fmt.Sprint("the response of broker ", leader), err)
		})
	}
	asking.Wait()
	return cmp.Or(errs...)
}

func leadersOf(img *image.Image, ids []model.UUID) []model.NodeID {
	leaders := map[model.NodeID]bool{}
	for _, id := range ids {
		t, exists := img.TopicByID(id)
		if !exists {
			continue
		}
		for _, part := range t.Partitions() {
			leaders[part.Leader] = true
		}
	}
	delete(leaders, model.NoNode)
	return slices.Sorted(maps.Keys(leaders))
}

// confirm handles confirmOperation.
func (s Service) confirm(ctx context.Context, _ operation.Caller, req confirmRequest) (done struct{}, _ error) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	if err := s.catchUp(ctx); err != nil {
		return done, err
	}
	for _, id := range req.Topics {
		topic := s.Broker.TopicByID(id)
		if topic == nil {
			continue
		}
		if err := s.Broker.AwaitQuiet(ctx, topic); err != nil {
			return done, err
		}
	}
	return done, nil
}
