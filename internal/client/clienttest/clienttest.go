// Package clienttest helps tests that use a franz-go client.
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
