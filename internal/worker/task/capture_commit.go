package task

import "context"

// Commit stores the source's position without waiting for the commit interval.
func (c *Capture) Commit(ctx context.Context) error { return c.source.Commit(ctx) }
