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
	return inParallel(brokers, func(id int32) BrokerResponse[T] {
		value, err := operation.Call[T](ctx, c.cl.Broker(int(id)), name, req)
		return BrokerResponse[T]{Broker: id, Value: value, Err: err}
	})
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
	brokers, err := c.hedgedBrokers(ctx)
	live := (&Cluster{Brokers: brokers}).LiveBrokers()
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

// inParallel calls f for all items at the same time, and returns the results in the order of the items.
func inParallel[I, R any](items []I, f func(I) R) []R {
	results := make([]R, len(items))
	var wg sync.WaitGroup
	for i, item := range items {
		wg.Go(func() { results[i] = f(item) })
	}
	wg.Wait()
	return results
}

// hedgedBrokers lists the registered brokers, also if the first one that it asks does not respond.
func (c *Client) hedgedBrokers(ctx context.Context) ([]Broker, error) {
	return hedge(ctx, func(ctx context.Context) ([]Broker, error) {
		brokers, _, err := readBrokers(ctx, AnyBroker(c.cl))
		return brokers, err
	})
}
