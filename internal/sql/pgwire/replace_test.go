package pgwire_test

import (
	"strings"
	"testing"
)

func TestAViewSurvivesAnInvalidReplacement(t *testing.T) {
	f, _ := newBatchClient(t)
	conn := connect(t, urlOf(f.server))
	must(conn.Exec(t.Context(), "CREATE MATERIALIZED VIEW m AS SELECT id FROM t"))
	_, err := conn.Exec(t.Context(),
		"DROP MATERIALIZED VIEW m CASCADE; CREATE MATERIALIZED VIEW m AS SELECT typo FROM t")
	if err == nil || !strings.Contains(err.Error(), `unknown column "typo"`) {
		t.Errorf("the replacement: %v", err)
	}
	if views := must(conn.Exec(t.Context(), "SELECT * FROM pg_matviews")).RowsAffected(); views != 1 {
		t.Errorf("%d views remain", views)
	}
}
