package catalog

import (
	"context"
	"sync"
	"time"

	"ottla.dev/ottla/internal/sys/retry"
)

// Some object stores, such as R2 and Google Cloud Storage, reject a second write of a key within a second.
const (
	// checkpointInterval is the least time between two of an instance's writes, however often its health is checked.
	checkpointInterval = checkInterval / 2
	rewritePause       = 1200 * time.Millisecond
)

// A checkpointWriter paces the writes of one session to the checkpoint. It is safe for concurrent use.
type checkpointWriter struct {
	mu        sync.Mutex
	attempted time.Time
	// stuck is the checkpoint that the last attempt has failed to replace, or nil.
	stuck *checkpoint
	// lasting is the error of the last attempt, if the one before it has failed to replace the same checkpoint.
	lasting error
}

// advance writes next over the checkpoint known, which the caller has read from the warehouse. Within
// checkpointInterval of the last attempt, it writes nothing.
//
// It returns a write error only once two attempts in a row have failed to replace the same checkpoint. A single failure
// is expected if another instance has just written the key, and only leaves the checkpoint behind until the next check.
func (c *checkpointWriter) advance(ctx context.Context, w *warehouse, known, next checkpoint) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stuck != nil && *c.stuck != known {
		c.stuck = nil
		c.lasting = nil
	}
	if time.Since(c.attempted) < checkpointInterval {
		return c.lasting
	}
	err := w.setCheckpoint(ctx, next)
	if ctx.Err() != nil {
		return err
	}
	c.attempted = time.Now()
	switch {
	case err == nil:
		c.stuck = nil
		c.lasting = nil
	case c.stuck == nil:
		c.stuck = &known
	default:
		c.lasting = err
	}
	return c.lasting
}

// setLastCheckpoint writes a checkpoint that cannot wait for a later check.
func (w *warehouse) setLastCheckpoint(ctx context.Context, next checkpoint) error {
	err := w.setCheckpoint(ctx, next)
	if err == nil || retry.Sleep(ctx, rewritePause) != nil {
		return err
	}
	known, err := w.checkpoint(ctx) // another instance may have recorded a loss meanwhile
	if err != nil || known.ID != next.ID || known.Lost != "" {
		return err
	}
	next.Sequence = max(next.Sequence, known.Sequence)
	return w.setCheckpoint(ctx, next)
}
