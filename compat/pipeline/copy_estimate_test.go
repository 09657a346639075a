package pipeline_test

import (
	"testing"

	"ottla.dev/ottla/internal/test/suite"
)

func TestProgressEstimatesTablesWithoutCurrentStatistics(t *testing.T) {
	suite.Slow(t)
	const unanalyzed = " (id int PRIMARY KEY) WITH (autovacuum_enabled = false)"
	c := newCopyRig(t, "CREATE TABLE fresh"+unanalyzed, "INSERT INTO fresh SELECT generate_series(1, 3000)",
		"CREATE TABLE grown"+unanalyzed, "INSERT INTO grown VALUES (0)", "ANALYZE grown",
		"INSERT INTO grown SELECT generate_series(1, 4000)",
		"CREATE TABLE root (id int PRIMARY KEY) PARTITION BY RANGE (id)", "CREATE TABLE leaf PARTITION OF root DEFAULT",
		"INSERT INTO root SELECT generate_series(1, 500)")
	c.expect(c.capture+"--no-sql", "0")
	c.expect("ottla connect progress shop -o json | tr -d ' '", "0",
		`"estimated_rows":3000,`, `"estimated_rows":4001,`, `"estimated_rows":500,`)
}
