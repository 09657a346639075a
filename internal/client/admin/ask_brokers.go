package admin

import (
	"context"
	"errors"
	"sync"

	"ottla.dev/ottla/internal/metadata/operation"
)

// A BrokerResponse is one broker's result of an operation.
type BrokerResponse[T any] struct {
	Broker int32
	Value  T
	Err    error
}

// AskEach runs an operation on some brokers at once.
func AskEach[T any](ctx context.Context, c *Client, brokers []int32, name string, req any) []BrokerResponse[T] {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	answers := make([]BrokerResponse[T], len(brokers))
	var wg sync.WaitGroup
	for i, id := range brokers {
		wg.Go(func() {
			value, err := operation.Call[T](ctx, c.cl.Broker(int(id)), name, req)
			answers[i] = BrokerResponse[T]{Broker: id, Value: value, Err: err}
		})
	}
	wg.Wait()
	return answers
}

// Unanswered lists the live brokers that are missing from a sum over all of them.
type Unanswered struct {
	Unsupported []int32 // the brokers that run Apache Kafka or a release without the operation
	Unknown     []int32 // the brokers that have not responded, or have denied the request
}

// askLive runs an operation on each live broker, within a part of the client's timeout. It returns an error only if the
// brokers cannot be listed.
func askLive[T any](ctx context.Context, c *Client, name string, req any) (values []T, missing Unanswered, _ error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout/ProbeShare)
	defer cancel()
	live, err := hedge(ctx, func(ctx context.Context) (ids []int32, _ error) {
		brokers, _, err := readBrokers(ctx, AnyBroker(c.cl))
		for _, b := range brokers {
			if b.State == "live" {
				ids = append(ids, b.ID)
			}
		}
		return ids, err
	})
	for _, resp := range AskEach[T](ctx, c, live, name, req) {
		switch {
		case errors.Is(resp.Err, operation.ErrUnsupported):
			missing.Unsupported = append(missing.Unsupported, resp.Broker)
		case resp.Err != nil:
			missing.Unknown = append(missing.Unknown, resp.Broker)
		default:
			values = append(values, resp.Value)
		}
	}
	return values, missing, err
}
