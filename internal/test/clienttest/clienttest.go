// Package clienttest helps tests that use a franz-go client. It ends their transactions in the way
// that the product does, so that a commit cannot turn into an abort.
//
// Only tests and their helpers import this package.
package clienttest

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client"
)

// End commits or aborts a producer's transaction. See [client.Commit] for why a test that
// commits with the producer's own EndTransaction would fail now and then.
func End(ctx context.Context, producer *kgo.Client, outcome kgo.TransactionEndTry) error {
	if outcome == kgo.TryCommit {
		return client.Commit(ctx, producer)
	}
	return producer.EndTransaction(ctx, outcome)
}
