package sites_test

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
)

func TestAChangedViewIsCopiedAgainAndContinuesAfterAFailover(t *testing.T) {
	suite.Slow(t)
	source, standby := startSites(t)
	awaitCount := func(s *site, want string) {
		s.Await(t, "the count "+want, func() error {
			got, err := s.try("sql", "-o", "csv", "SELECT sum(c) FROM totals")
			if err == nil && !strings.HasSuffix(strings.TrimSpace(got), want) {
				return fmt.Errorf("it is %q", got)
			}
			return err
		})
	}
	source.run("sql", "DROP MATERIALIZED VIEW totals")
	source.run("sql", "CREATE MATERIALIZED VIEW totals AS SELECT k, count(*) AS c FROM lines GROUP BY k")
	awaitCount(standby, "10")
	standby.awaitCheckpoint()
	mentions(t, standby.run("standby", "status"), "working", "old, transactionally consistent", "created totals again")

	source.Kill()
	standby.run("standby", "failover", name, "--no-save", "--execute")
	standby.appendLines(11, 20)
	awaitCount(standby, "20")
}
