package sqlsuite_test

import (
	"testing"

	"ottla.dev/ottla/internal/test/sqlsuite"
)

// These files have only what Ottla supports, so a refusal fails too.
func TestSmokeFeaturesMatchPostgres(t *testing.T) {
	for _, name := range []string{"documents", "collections", "rows"} {
		t.Run(name, func(t *testing.T) {
			s := sqlsuite.Suite{Name: name, Dir: "testdata", Files: []string{name + ".sql"}}
			report := sqlsuite.Compare(t, sqlsuite.Record(t, s))
			report.Check(t)
			for _, o := range append(report.With(sqlsuite.Refused), report.With(sqlsuite.Undetermined)...) {
				t.Error(o)
			}
		})
	}
}
