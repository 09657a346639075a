package sql

import (
	"context"
	"errors"
)

// CountSteps runs a query that ends, and returns the work of its operators; see store.Scratch.Steps.
func (q *Query) CountSteps(ctx context.Context, out Output) (int64, error) {
	r := q.newRun(ctx, out)
	defer r.scratch.Close()
	q.root.start(r, r)
	if err := r.readAll(); !errors.Is(err, errComplete) {
		return 0, err
	}
	return r.scratch.Steps(), nil
}
