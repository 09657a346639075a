package cdc

import (
	"cmp"
	"context"
	"fmt"
	"runtime/debug"
	"sync"
)

// With snapshot.max.threads=4, a snapshot reads four tables at once. If each reader emitted its own rows, they would
// race on the task's offset and warnings. So each connection has a goroutine that only receives and decodes rows, and
// sends them in batches to the task's goroutine, which emits them.

// A batch of rows ends at either limit. Each connection has at most two batches in memory.
const (
	maxBatchRows  = 512
	maxBatchBytes = 1 << 20
)

// A Scan is the reading of one table, whose rows have the type R.
type Scan[R any] struct {
	// Read runs the query, and passes each row to yield with its size in bytes. It may run on another goroutine, so it
	// must not use the task's state. It must return when ctx ends or yield fails.
	Read func(ctx context.Context, yield func(row R, size int) error) error
	// Add receives the rows in their order.
	Add func(row R) error
	// End receives the error of Read or Add, or nil after the last row. If End returns an error, all scans stop.
	End func(err error) error
}

// Run reads the table on the caller's goroutine.
func (s *Scan[R]) Run(ctx context.Context) error {
	return s.End(s.Read(ctx, func(row R, _ int) error { return s.Add(row) }))
}

// SnapshotThreads returns the number of connections for a snapshot of that many tables.
func (s *Settings) SnapshotThreads(tables int) int {
	return int(max(1, min(s.cfg.Int("snapshot.max.threads"), int64(tables))))
}

// RunScans reads tables on several connections. For each table in turn it waits until a connection is free, and calls
// start, which returns the table's scan, or nil to leave the table out. No connection is in use when RunScans returns.
func RunScans[C, T, R any](ctx context.Context, conns []C, tables []T, start func(C, T) (*Scan[R], error)) error {
	// The deferred calls run in reverse order: the readers are canceled, and then awaited.
	var readers sync.WaitGroup
	defer readers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	batches := make(chan rowBatch[R], len(conns))
	busy := map[*Scan[R]]C{}
	free := append([]C{}, conns...)
	for len(tables) > 0 || len(busy) > 0 {
		// No further scan can start, so emit rows until a scan ends and frees its connection.
		if len(tables) == 0 || len(free) == 0 {
			ended, err := addUntilEnd(ctx, batches)
			if err != nil {
				return err
			}
			free = append(free, busy[ended])
			delete(busy, ended)
			continue
		}
		scan, err := start(free[0], tables[0])
		tables = tables[1:]
		switch {
		case err != nil, scan == nil:
		case len(conns) == 1:
			err = scan.Run(ctx)
		default:
			busy[scan] = free[0]
			free = free[1:]
			readers.Go(func() { scan.send(ctx, batches) })
		}
		if err != nil {
			return err
		}
	}
	return nil
}

type rowBatch[R any] struct {
	scan  *Scan[R]
	rows  []R
	bytes int
	final bool
	err   error // of Read, in the final batch
}

// send calls Read, and sends its rows in batches.
func (s *Scan[R]) send(ctx context.Context, batches chan<- rowBatch[R]) {
	batch := rowBatch[R]{scan: s}
	flush := func() error {
		select {
		case batches <- batch:
		case <-ctx.Done():
		}
		batch = rowBatch[R]{scan: s, rows: make([]R, 0, len(batch.rows))}
		return ctx.Err()
	}
	defer func() {
		// As on the task's own goroutine, a panic must fail the task and not the process.
		if cause := recover(); cause != nil {
			batch.err = fmt.Errorf("panic: %v\n%s", cause, debug.Stack())
		}
		batch.final = true
		_ = flush() // the receiver also watches ctx
	}()
	batch.err = s.Read(ctx, func(row R, size int) error {
		batch.rows = append(batch.rows, row)
		batch.bytes += size
		if len(batch.rows) < maxBatchRows && batch.bytes < maxBatchBytes {
			return nil
		}
		return flush()
	})
}

// addUntilEnd passes rows to their scans until a scan has ended, and returns that scan.
func addUntilEnd[R any](ctx context.Context, batches <-chan rowBatch[R]) (*Scan[R], error) {
	for {
		var batch rowBatch[R]
		select {
		case batch = <-batches:
		case <-ctx.Done():
		}
		// Once ctx has ended, a reader may have dropped a batch. Emitting a later batch would move the offset past the
		// lost rows.
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		for _, row := range batch.rows {
			if err := batch.scan.Add(row); err != nil {
				// The scan's reader is still running, so stop everything even if End accepts the error.
				return nil, cmp.Or(batch.scan.End(err), err)
			}
		}
		if batch.final {
			return batch.scan, batch.scan.End(batch.err)
		}
	}
}
