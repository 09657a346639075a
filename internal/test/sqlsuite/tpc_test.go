package sqlsuite_test

import (
	"testing"

	"ottla.dev/ottla/internal/test/sqlsuite"
	"ottla.dev/ottla/internal/test/testbed"
)

func compareTPC(t *testing.T, name string, tpc testbed.TPC) {
	t.Helper()
	report := sqlsuite.Compare(t, sqlsuite.Record(t, sqlsuite.Suite{
		Name:  name,
		Dir:   tpc.Dir,
		Setup: []string{"schema.sql", "load.sql"},
		Files: []string{"q*.sql"},
	}))
	report.Check(t)
	for _, refused := range report.With(sqlsuite.Refused) {
		t.Error(refused)
	}
}

func TestTPCH(t *testing.T)  { compareTPC(t, "tpch", testbed.TPCH(t, "0.01")) }
func TestTPCDS(t *testing.T) { compareTPC(t, "tpcds", testbed.TPCDS(t, "0.01")) }
