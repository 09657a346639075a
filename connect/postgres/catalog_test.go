package postgres

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/test/testbed"
)

func TestCatalogUsesNoConnectionWhoseInitialStatementsFailed(t *testing.T) {
	pg := testbed.StartPostgres(t)
	config := configFor(pg, "postgres", "p", "p", map[string]string{"database.initial.statements": "SET ROLE reader"})
	c := catalog{env: connecttest.Env(t, properties(), config), initialized: true}
	defer c.close(t.Context())
	for i := range 2 {
		if err := c.exec(t.Context(), "SELECT 1"); !strings.Contains(fmt.Sprint(err), "database.initial.statements") {
			t.Errorf("query %d without the role: got %v", i+1, err)
		}
	}
	pg.Exec("postgres", "CREATE ROLE reader")
	must(0, c.exec(t.Context(), "SELECT 1"))
	if user := must(queryText(t.Context(), c.conn.PgConn(), "SELECT current_user"))[0]; user != "reader" {
		t.Errorf("queries run as %s, want reader", user)
	}
}
