package runner

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/catchup"
)

// awaitFill returns when a new view has the results of all records that its inputs had when it was created, or when ctx
// is done. Queries of the view wait for that, because they would otherwise count only a part of its rows.
func (q *query) awaitFill(ctx context.Context, client *kgo.Client, t *topology.Topology) {
	catchup.Poll(ctx, func(context.Context) bool { return q.inputsAreFilled() })
	catchup.Await(ctx, client, q.Entry, t, func(error) {}) // the query itself reports errors
	if ctx.Err() == nil {
		q.mu.Lock()
		q.caughtUp = true
		q.mu.Unlock()
		q.runner.requestReport()
	}
}

// inputsAreFilled reports whether the views that the query reads are filled.
func (q *query) inputsAreFilled() bool {
	others, _, _ := q.runner.snapshot()
	return !slices.ContainsFunc(others, func(other *query) bool {
		return other.Kind == catalog.View && slices.Contains(q.Inputs, other.Name) && !other.isFilled()
	})
}

func (q *query) isFilled() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.filled
}
