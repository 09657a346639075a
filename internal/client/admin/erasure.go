package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/metadata/erasure"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/text/human"
)

const (
	// erasureTimeout is longer than a broker waits for the others to confirm an erasure, or to report their places.
	erasureTimeout = 30 * time.Second
	// erasureRetries is how long a request is repeated. It covers a failed broker's session and a new controller.
	erasureRetries = time.Minute
)

// ErrCannotErase means that a broker does not have the operations of package erasure.
var ErrCannotErase = errors.New("erasing records needs Ottla on every node")

// CheckErasing returns ErrCannotErase if a running broker cannot erase records. The controller also checks the nodes
// that are down, so Erase can still be refused.
func (c *Client) CheckErasing(ctx context.Context) error {
	// No erasure has this ID, so the responses are empty.
	_, missing, err := askLive[erasure.List](ctx, c, erasure.ListOperation, erasure.ListRequest{ID: "none"})
	if len(missing.Unsupported) > 0 {
		return fmt.Errorf("%w; these brokers run Apache Kafka: %s",
			ErrCannotErase, human.IDs(missing.Unsupported))
	}
	return err
}

// Erase erases records. It sends a large erasure in parts, in the order of each partition's offsets, so after an error
// the earlier records may be erased and the later ones not. The result is that of the last part.
func (c *Client) Erase(ctx context.Context, e erasure.Erasure) (added erasure.Added, err error) {
	for _, part := range e.Split() {
		if added, err = callErasure[erasure.Added](ctx, c, erasure.AddOperation, part); err != nil {
			break
		}
	}
	return added, err
}

// ServingErased returns the fenced brokers that still respond to this client, but lack an erasure of some topics. Such
// a broker is cut off from the controllers. The other nodes cannot tell it from a broker that is down, but clients with
// old metadata still get its records.
func (c *Client) ServingErased(ctx context.Context, topics []string) (ids []int32, _ error) {
	brokers, _, err := readBrokers(ctx, c.cl)
	brokers = slices.DeleteFunc(brokers, func(b Broker) bool { return b.State == "live" })
	if err != nil || len(brokers) == 0 {
		return nil, err
	}
	req := erasure.ListRequest{Topics: topics}
	current, err := callErasure[erasure.List](ctx, c, erasure.ListOperation, req)
	if err != nil {
		return nil, err
	}
	req.Unless = current.Version
	for _, b := range brokers {
		direct, err := c.DirectClient(b)
		if err != nil {
			return nil, err
		}
		limited, cancel := context.WithTimeout(ctx, directTimeout)
		known, err := operation.Call[erasure.List](limited, direct.SeedBrokers()[0], erasure.ListOperation, req)
		cancel()
		direct.Close()
		if err == nil && known.Version != current.Version {
			ids = append(ids, b.ID)
		}
	}
	return ids, ctx.Err()
}

// Erasures returns the selected erasures, in the topics that the user may describe.
func (c *Client) Erasures(ctx context.Context, req erasure.ListRequest) ([]erasure.Erasure, error) {
	list, err := callErasure[erasure.List](ctx, c, erasure.ListOperation, req)
	return list.Erasures, err
}

// ErasureReceipt returns the places of an erasure that the brokers know.
func (c *Client) ErasureReceipt(ctx context.Context, id erasure.ID) (erasure.Receipt, error) {
	return callErasure[erasure.Receipt](ctx, c, erasure.ReceiptOperation, erasure.ReceiptRequest{ID: id})
}

// callErasure repeats a request after a timeout or a lost connection. That is safe, because the controller stores the
// same ranges under the same ID only once.
func callErasure[Response any](ctx context.Context, c *Client, name string, req any) (resp Response, _ error) {
	again := func(err error) bool {
		wasConnected := len(c.cl.DiscoveredBrokers()) > 0 // a wrong address should fail at once
		isLost := errclass.Unreachable(err) || errors.Is(err, context.DeadlineExceeded)
		return isTransient(err) || wasConnected && isLost
	}
	err := retry.Doubling(firstRetryPause, maxRetryPause).Within(erasureRetries).Do(ctx, again, func() (err error) {
		ctx, cancel := context.WithTimeout(ctx, max(c.timeout, erasureTimeout))
		defer cancel()
		resp, err = operation.Call[Response](ctx, c.cl, name, req)
		return err
	})
	if err != nil && lacksOperation(err) {
		return resp, fmt.Errorf("%w: %w", ErrCannotErase, err)
	}
	return resp, err
}
