package admin

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/opentxn"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/sys/ptr"
	"ottla.dev/ottla/internal/text/human"
)

// This file asks the leaders of partitions for their open transactions. It finds the leaders itself, because the Kafka
// client would drop ottlatag.OpenTransactions if it routed the request.

// namedFailures limits the topics that an error names.
const namedFailures = 5

// producerSearch is the result of one attempt.
type producerSearch struct {
	open   []OpenTransaction
	failed map[string]error // the first error of each topic
	again  bool             // some error is likely to pass
}

func (s *producerSearch) fail(topic string, err error) {
	s.again = s.again || isTransient(err)
	if s.failed[topic] == nil {
		s.failed[topic] = err
	}
}

// OpenProducers returns the transactions that are open in some partitions, without the state of their coordinators. A
// topic without partitions stands for all of them. If some partitions fail, it returns the result for the others
// together with the error.
func (c *Client) OpenProducers(ctx context.Context, scope kadm.TopicsSet) ([]OpenTransaction, error) {
	s, err := retryWhile(ctx,
		func() (producerSearch, error) { return c.searchProducers(ctx, scope) },
		func(s producerSearch, err error) bool { return s.again || isTransient(err) })
	slices.SortStableFunc(s.open, func(a, b OpenTransaction) int { return a.compare(&b) })
	if len(s.failed) == 0 {
		return s.open, err
	}
	var errs []error
	for _, topic := range slices.Sorted(maps.Keys(s.failed))[:min(len(s.failed), namedFailures)] {
		errs = append(errs, TopicError(topic, s.failed[topic]))
	}
	if more := len(s.failed) - len(errs); more > 0 {
		errs = append(errs, errors.New(human.Count(more, "more topic has", "more topics have")+" failed"))
	}
	return s.open, errors.Join(errs...)
}

func (c *Client) searchProducers(ctx context.Context, scope kadm.TopicsSet) (producerSearch, error) {
	s := producerSearch{failed: make(map[string]error)}
	details, err := c.topicDetails(ctx, scope.Topics())
	if err != nil {
		return s, err
	}
	requests := s.requestsByLeader(scope, details)
	type outcome struct {
		shard kadm.ShardError
		resp  *kmsg.DescribeProducersResponse
	}
	outcomes := inParallel(slices.Sorted(maps.Keys(requests)), func(leader int32) outcome {
		req := &kmsg.DescribeProducersRequest{}
		req.UnknownTags.Set(ottlatag.OpenTransactions, []byte(opentxn.Only))
		for _, t := range requests[leader].Sorted() {
			req.Topics = append(req.Topics,
				kmsg.DescribeProducersRequestTopic{Topic: t.Topic, Partitions: t.Partitions})
		}
		resp, err := req.RequestWith(ctx, c.cl.Broker(int(leader)))
		return outcome{kadm.ShardError{Req: req, Err: err, Broker: kadm.BrokerDetail{NodeID: leader}}, resp}
	})
	for _, o := range outcomes {
		if o.shard.Err == nil {
			s.add(o.resp)
			continue
		}
		s.again = s.again || isBrokerDown(o.shard)
		for topic := range requests[o.shard.Broker.NodeID] {
			s.fail(topic, o.shard.Err)
		}
	}
	if len(s.failed) > 0 {
		return s, ctx.Err() // after a timeout, the previous attempt names the cause
	}
	return s, nil
}

// requestsByLeader returns the partitions of scope by their leaders, and records an error for the others.
func (s *producerSearch) requestsByLeader(scope kadm.TopicsSet, details kadm.TopicDetails) map[int32]kadm.TopicsSet {
	requests := make(map[int32]kadm.TopicsSet)
	for topic, wanted := range scope {
		t := details[topic]
		if t.Err != nil {
			s.fail(topic, t.Err)
			continue
		}
		indexes := slices.Sorted(maps.Keys(wanted))
		if len(indexes) == 0 {
			indexes = t.Partitions.Numbers()
		}
		for _, index := range indexes {
			switch p, exists := t.Partitions[index]; {
			case !exists:
				s.fail(topic, kerr.UnknownTopicOrPartition)
			case p.Leader < 0:
				s.fail(topic, kerr.LeaderNotAvailable)
			default:
				led := requests[p.Leader]
				led.Add(topic, index)
				requests[p.Leader] = led
			}
		}
	}
	return requests
}

func (s *producerSearch) add(resp *kmsg.DescribeProducersResponse) {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				s.fail(t.Topic, WithMessage(err, ptr.Deref(p.ErrorMessage)))
			}
			for _, a := range p.ActiveProducers {
				if a.CurrentTxnStartOffset < 0 { // the broker has skipped the tag
					continue
				}
				s.open = append(s.open, OpenTransaction{
					Topic:       t.Topic,
					Partition:   p.Partition,
					Producer:    a.ProducerID,
					Epoch:       int16(a.ProducerEpoch),
					Start:       a.CurrentTxnStartOffset,
					Last:        human.Timestamp(a.LastTimestamp),
					Coordinator: a.CoordinatorEpoch,
				})
			}
		}
	}
}
