package tiered

import (
	"context"
	"errors"
	"fmt"

	"ottla.dev/ottla/internal/coord/chain"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/format"
)

// Errors of reads from the object store.
var (
	// ErrRemote means that the store is unavailable, and a later attempt may succeed.
	ErrRemote = errors.New("the records cannot be read from the object store now")
	// ErrRemoteLost means that the store has responded, but an object is missing or corrupt.
	ErrRemoteLost = errors.New("records are missing or corrupt in the object store")
)

// ErrNoStore is for a broker that has a replica of a tiered topic but no store.
var ErrNoStore = fmt.Errorf("%w: this broker needs remote.log.storage.system.enable and ottla.tier.url", ErrRemote)

// RemoteLogs reads the segments of chains. Its errors wrap ErrRemote or ErrRemoteLost, or come from the context.
// Package tier/remote implements it.
type RemoteLogs interface {
	// Read returns cached batches, and never waits for the store.
	Read(c *chain.Chain, r RemoteRead) RemoteSlice
	// OffsetForTime finds the first record below limit whose timestamp is ts or later.
	OffsetForTime(ctx context.Context, c *chain.Chain, ts int64, limit model.Offset) (storage.OffsetTime, bool, error)
	// MaxTimestamp finds the first record below limit with the largest timestamp, if that is least or later.
	MaxTimestamp(ctx context.Context, c *chain.Chain, least int64, limit model.Offset) (storage.OffsetTime, bool, error)
	// OpenTxnsAt returns the state of the producers whose transactions are open after the records below end.
	OpenTxnsAt(ctx context.Context, c *chain.Chain, end model.Offset) ([]format.ProducerEntry, error)
	// AbortedAt returns the aborted transactions that overlap an offset of the chain.
	AbortedAt(ctx context.Context, c *chain.Chain, offset model.Offset) ([]format.AbortedTxn, error)
}

// RemoteRead selects batches of a chain. The chain must contain the offset From.
type RemoteRead struct {
	storage.BatchRead
	Partition  model.TopicPartition
	LocalStart model.Offset // read-ahead ends here
	Summarize  bool         // set RemoteSlice.Batches
	CachedOnly bool         // start no download
}

// RemoteSlice is the result of a RemoteRead.
type RemoteSlice struct {
	Chunk   storage.Chunk
	Aborted []format.AbortedTxn // set if the read is Committed
	Batches []storage.BatchSummary
	// ContinueAt is the chain's end if the chain has no batch from the requested offset on, and otherwise 0.
	ContinueAt model.Offset
	// Retry is set if the batches are not cached. Its Done channel is closed when the read is worth repeating.
	Retry context.Context
	// Err is why the last download failed. It is set only together with Retry.
	Err error
}
