package pgwire_test

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ottla.dev/ottla/internal/sql/pgwire"
	"ottla.dev/ottla/internal/test/testbed"
)

// responsesTo returns the rows, tags and SQLSTATE of a Query message.
func responsesTo(t *testing.T, conn *pgconn.PgConn, text string) string {
	var words []string
	results, err := conn.Exec(t.Context(), text).ReadAll()
	for _, result := range results {
		for _, row := range result.Rows {
			words = append(words, "("+string(bytes.Join(row, []byte(",")))+")")
		}
		if result.Err == nil {
			words = append(words, result.CommandTag.String())
		}
	}
	if failure, ok := errors.AsType[*pgconn.PgError](err); ok {
		t.Logf("%s: %s", text, failure.Message)
		words = append(words, failure.Code)
	} else if err != nil {
		t.Fatal(err)
	}
	return strings.Join(words, " ")
}

func checkWrites(t *testing.T, conn *pgconn.PgConn) {
	for line := range strings.Lines(string(must(os.ReadFile("testdata/writes.sql")))) {
		text, want, found := strings.Cut(strings.TrimSpace(line), " => ")
		if !found {
			continue
		}
		if got := responsesTo(t, conn, text); got != want {
			t.Errorf("%s:\ngot  %s\nwant %s", text, got, want)
		}
	}
}

func TestWritesGetTheResponsesOfPostgreSQL(t *testing.T) {
	checkWrites(t, connect(t, urlOf(newFixture(t, pgwire.Config{}).server)).PgConn())
}

func TestTheExpectedResponsesAreThoseOfPostgreSQL(t *testing.T) {
	checkWrites(t, connect(t, testbed.StartPostgres(t).URL("postgres")).PgConn())
}

func TestACommitFailsAfterAConcurrentChangeOfItsRows(t *testing.T) {
	f := newFixture(t, pgwire.Config{})
	first := connect(t, urlOf(f.server)).PgConn()
	second := connect(t, urlOf(f.server)).PgConn()
	responsesTo(t, first, "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)")
	for _, c := range []struct{ pending, concurrent, want string }{
		{"UPDATE t SET n = n + 1", "UPDATE t SET n = n + 10", "40001"},
		{"INSERT INTO t VALUES (2, 0)", "INSERT INTO t VALUES (2, 5)", "23505"},
		{"UPDATE t SET n = 7 WHERE id = 2", "DELETE FROM t WHERE id = 2", "40001"},
		{"INSERT INTO t VALUES (3, 0)", "UPDATE t SET n = n + 1", "COMMIT"},
		{"UPDATE t SET n = 0", "TRUNCATE t", "40001"},
	} {
		responsesTo(t, first, "BEGIN; "+c.pending)
		responsesTo(t, second, c.concurrent)
		if got := responsesTo(t, first, "COMMIT"); got != c.want {
			t.Errorf("%s, and meanwhile %s: got %s, want %s", c.pending, c.concurrent, got, c.want)
		}
	}
	f.expectRows(0)
}

func TestAnIndexHasNoEffectAndARollbackHidesNoError(t *testing.T) {
	conn := connect(t, urlOf(newFixture(t, pgwire.Config{}).server)).PgConn()
	responsesTo(t, conn, `BEGIN; CREATE TABLE t (id int PRIMARY KEY, index bigint)`)
	for _, c := range [][2]string{
		{`CREATE INDEX ix_t_index ON t (index)`, "CREATE INDEX"},
		{`CREATE INDEX IF NOT EXISTS i ON public.t USING btree (index DESC NULLS LAST, ID)`, "CREATE INDEX"},
		{`CREATE UNIQUE INDEX ON t (id)`, "CREATE INDEX"},
		{`DROP INDEX IF EXISTS public.i`, "DROP INDEX"},
		{`SAVEPOINT s; CREATE UNIQUE INDEX ON t (index)`, "SAVEPOINT 0A000"},
		{`ROLLBACK TO s; CREATE INDEX ON absent (a)`, "ROLLBACK 42P01"},
		{`ROLLBACK TO s; CREATE INDEX ON t (typo)`, "ROLLBACK 42703"},
		{`SELECT 1`, "25P02"},
	} {
		if got := responsesTo(t, conn, c[0]); got != c[1] {
			t.Errorf("%s: got %s, want %s", c[0], got, c[1])
		}
	}
	err := conn.Exec(t.Context(), "ROLLBACK").Close()
	if err == nil || !strings.Contains(err.Error(), `"typo"`) || !strings.Contains(err.Error(), "cannot roll back") {
		t.Errorf("the rollback has the error %v", err)
	}
}
