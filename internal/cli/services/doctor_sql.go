package services

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/text/human"
)

// DiagnoseQueries reports the persistent queries that have dropped late rows.
func (services) DiagnoseQueries(
	ctx context.Context, connect func(...kgo.Opt) (*kgo.Client, error), timeout time.Duration,
) []admin.Problem {
	s := &session.Session{Connect: connect, Timeout: timeout}
	queries, err := s.Queries(ctx)
	if err != nil { // most users may not read the catalog, and the cluster's checks report an outage
		return nil
	}
	return lateRowProblems(queries)
}

func lateRowProblems(queries []session.Query) (found []admin.Problem) {
	for _, q := range queries {
		if q.Late == 0 {
			continue
		}
		found = append(found, admin.Problem{
			Level: admin.Warn,
			What: fmt.Sprintf("SQL query %s: %s too late, and may be missing from its result",
				q.Name, human.Count(q.Late, "row came", "rows came")),
			Fix: fmt.Sprintf(`see those of the last week with: ottla sql 'SELECT * FROM "%s"'; `+
				"to include such rows, create it again with a longer grace or corrections", q.LateTopic()),
		})
	}
	return found
}
