package sqlsuite_test

import (
	"path/filepath"
	"testing"

	"ottla.dev/ottla/internal/test/sqlsuite"
	"ottla.dev/ottla/internal/test/testbed"
)

// regressionZone is the time zone in which PostgreSQL runs its regression tests.
const regressionZone = "America/Los_Angeles"

// regressionFile is a file of PostgreSQL's regression tests.
type regressionFile struct {
	name  string
	after []string // the files that create its tables, besides test_setup
	zone  string
	// undetermined has the IDs of the queries with several right answers that the recording does not recognize.
	undetermined []string
}

var regressionFiles = []regressionFile{
	{name: "json"},
	{name: "jsonb"},
	{name: "strings"},
	{name: "arrays"},
	{name: "numeric"},
	{
		name:  "horology",
		after: []string{"date", "time", "timetz", "timestamp", "timestamptz", "interval"},
		zone:  regressionZone,
	},

	{name: "timestamptz", zone: regressionZone},
	{name: "aggregates", after: []string{"create_index", "create_aggregate"}, undetermined: []string{
		"fc640d1d", // PostgreSQL rounds a variance of doubles at each row, so its last digit depends on their order
	}},

	{name: "window", undetermined: []string{
		"fc67d8b8", // the first and last of rows that tie in the order of a window
	}},

	{name: "join", after: []string{"create_misc", "create_index"}},
	{name: "subselect", after: []string{"create_index"}},
	{name: "groupingsets"},
}

func TestRegressionFilesOfPostgres(t *testing.T) {
	dir := testbed.PostgresRegressionTests(t)
	path := func(name string) string { return filepath.Join("sql", name+".sql") }
	for _, file := range regressionFiles {
		t.Run(file.name, func(t *testing.T) {
			s := sqlsuite.Suite{
				Name:     file.name,
				Dir:      dir,
				Setup:    []string{path("test_setup")},
				Files:    []string{path(file.name)},
				TimeZone: file.zone,
			}
			for _, name := range file.after {
				s.Setup = append(s.Setup, path(name))
			}
			sqlsuite.Compare(t, sqlsuite.Record(t, s), file.undetermined...).Check(t)
		})
	}
}
