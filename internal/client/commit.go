package client

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Commit commits a producer's transaction, which must get no further records. Use it instead of
// EndTransaction with kgo.TryCommit, which can abort and still return nil.
//
// franz-go sends a client's first records of a topic before it stores that topic's partitions. If they are
// acknowledged in between, EndTransaction finds no partition, and concludes that there is nothing to commit.
func Commit(ctx context.Context, producer *kgo.Client) error {
	// Both calls fail only if ctx has ended, which EndTransaction reports too.
	if producer.Flush(ctx) == nil {
		// No record is left to abort. The call waits for the lock under which the partitions are stored.
		_ = producer.AbortBufferedRecords(ctx)
	}
	return producer.EndTransaction(ctx, kgo.TryCommit)
}
