package services

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/sql/session"
)

func TestDoctorNamesTheTopicOfLateRows(t *testing.T) {
	found := lateRowProblems([]session.Query{
		{Entry: catalog.Entry{Name: "fine", ID: "a"}, Progress: catalog.Progress{Corrected: 5}},
		{Entry: catalog.Entry{Name: "hourly", ID: "b"}, Progress: catalog.Progress{Late: 2}},
	})
	if len(found) != 1 || !strings.Contains(found[0].What, "hourly: 2 rows") ||
		!strings.Contains(found[0].Fix, `SELECT * FROM "_ottla_sql-hourly-b-ottla-late"`) {
		t.Errorf("got %v", found)
	}
}
