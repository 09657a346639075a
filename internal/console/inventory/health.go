package inventory

import (
	"context"
	"time"

	"ottla.dev/ottla/internal/client/health"
	"ottla.dev/ottla/internal/console/web"
	"ottla.dev/ottla/internal/text/finding"
)

// NodeProblems returns the problems of single nodes, such as a full disk, by node ID. It does not
// hold up the page: the error is web.ErrPending until they are known.
func NodeProblems(r *web.Request) (map[int32][]finding.Finding, error) {
	const wait = 20 * time.Millisecond
	return NodeProblemsWithin(r, wait)
}

// NodeProblemsWithin is NodeProblems for a caller that can wait longer.
func NodeProblemsWithin(r *web.Request, wait time.Duration) (map[int32][]finding.Finding, error) {
	const maxAge = 5 * time.Second
	return web.Soon(r, "node problems", maxAge, wait, func(ctx context.Context) (map[int32][]finding.Finding, error) {
		a, err := r.SeparateAdmin("nodes")
		if err != nil {
			return nil, err
		}
		return health.InspectNodes(ctx, a)
	})
}
