package task

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/worker/store"
)

// A crash makes a source repeat its records since the last commit, and a consumer cannot tell a repeated line of a file
// from a new one. A source with connect.Connector.PrefersTransactions therefore writes in transactions although no
// setting asks for them. That must not stop a connector whose principal has rights only on its own topics, so the task
// first tries whether transactions are available. It must not slow the source either, so long commits are made rarer.

const (
	// coordinatorTimeout is how long a cluster that answers may take to provide a transaction coordinator. Kafka has
	// none while it has fewer brokers than transaction.state.log.replication.factor.
	coordinatorTimeout = 30 * time.Second
	// workPerCommit is the least ratio of a transaction's length to the time of its commit, during which Emit waits.
	workPerCommit = 40
)

// openProducer opens the task's producer. If transactions are optional and not available, it clears TransactionalID.
func (s *source) openProducer(ctx context.Context) (err error) {
	if s.producer, err = s.Producer.Open(s.producerOptions()...); err != nil || !s.OptionalTransactions {
		return err
	}
	obstacle, err := s.tryTransactions(ctx)
	if obstacle == nil && err == nil {
		return nil
	}
	s.producer.Close()
	if err != nil {
		return err
	}
	s.Env.Log.Warn("writing without transactions, so a crash can repeat records", "cause", obstacle)
	s.TransactionalID = ""
	s.OptionalTransactions = false
	s.producer, err = s.Producer.Open(s.producerOptions()...)
	return err
}

// tryTransactions returns the obstacle to transactions, if there is one. An error leaves the question open.
func (s *source) tryTransactions(ctx context.Context) (obstacle, err error) {
	defer s.Meter.await("Kafka, to start a transactional producer")()
	if allowed, err := mayWrite(ctx, s.producer, s.Offsets.Topic()); err != nil {
		return nil, fmt.Errorf("cannot describe the topic %s: %w", s.Offsets.Topic(), err)
	} else if !allowed {
		return fmt.Errorf("the connector needs Write on topic %s", s.Offsets.Topic()), nil
	}
	limited, cancel := context.WithTimeout(ctx, coordinatorTimeout)
	defer cancel()
	switch err := store.InitProducer(limited, s.producer); {
	case err == nil || ctx.Err() != nil:
		return nil, ctx.Err()
	// franz-go reports a denial by the coordinator lookup as a failed request, but that error has the broker's code.
	case errclass.Unreachable(err) && !errors.As(err, new(*kerr.Error)):
		return nil, fmt.Errorf("cannot initialize transactional ID %s: %w", s.TransactionalID, err)
	default:
		return store.Use{TransactionalID: s.TransactionalID}.Explain(err), nil
	}
}

// mayWrite reports whether a client has the permission Write on a topic.
func mayWrite(ctx context.Context, client *kgo.Client, topic string) (bool, error) {
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	request.IncludeTopicAuthorizedOperations = true
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return false, err
	}
	if len(response.Topics) != 1 {
		return false, errors.New("the response lacks the topic")
	}
	operations := kadm.DecodeACLOperations(response.Topics[0].AuthorizedOperations)
	return slices.Contains(operations, kadm.OpWrite), nil
}

// pause returns the time until the next periodic commit, given the usual duration of a commit.
func (s *source) pause(commit time.Duration) time.Duration {
	if !s.OptionalTransactions || s.Spec.Common.String("transaction.boundary") != "poll" {
		return s.interval()
	}
	const longest = 5 * time.Second // far below the transaction's timeout
	return max(s.interval(), min(workPerCommit*commit, longest))
}
