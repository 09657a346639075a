package pipeline_test

import (
	"testing"

	"ottla.dev/ottla/internal/test/suite"
)

func TestSQLRejectsATableThatIsNotCaptured(t *testing.T) {
	suite.Slow(t)
	c := newCopyRig(t, "CREATE TABLE t (id numeric(3) PRIMARY KEY, n numeric(4,1))", "INSERT INTO t VALUES (1, 1)",
		"CREATE TABLE other (id int PRIMARY KEY)")
	c.expect(c.capture, "0")
	c.expect("ottla sql 'CREATE MATERIALIZED VIEW v AS SELECT id FROM t'", "0")
	ids := func(input string) string {
		return `ottla sql "SELECT 'ids ' || string_agg(id::text, ',' ORDER BY id) || '.' FROM ` + input + `"`
	}
	awaitError := func(cause string) {
		t.Helper()
		c.await("! "+ids("t")+" 2>&1", cause)
		c.await("! "+ids("v")+" 2>&1", cause)
		c.expect(ids("t")+" --allow-stale", "0", "ids ", cause)
		c.expect(ids("other"), "0")
	}
	// The first result after the error must have the current rows.
	awaitRows := func(want string) {
		t.Helper()
		c.await(ids("t")+" > first && cat first", "ids ")
		c.expect("cat first", "0", want)
		c.await(ids("v"), want)
	}

	c.pg.Exec("shop", "INSERT INTO t VALUES ('NaN', 2)", "DELETE FROM t WHERE id = 1")
	awaitError(`has suspended the table "public.t"`)
	c.pg.Exec("shop", "UPDATE t SET id = 2", "INSERT INTO other VALUES (1)")
	c.await(ids("other"), "ids 1.") // the update has NaN as its old key, and would suspend the table again
	c.expect("ottla connect snapshot shop public.t && "+ids("t"), "0", "ids 2.")

	c.pg.Exec("shop", "ALTER TABLE t DROP CONSTRAINT t_pkey")
	awaitError(`has skipped the table "public.t"`)
	c.pg.Exec("shop", "UPDATE t SET id = 3", "ALTER TABLE t ADD PRIMARY KEY (id)")
	awaitRows("ids 3.")

	c.expect(c.capture+"--remove t", "0")
	awaitError(`no longer captures the table "public.t"`)
	c.pg.Exec("shop", "UPDATE t SET id = 4")
	c.expect(c.capture+"t && "+ids("t"), "0", "ids 4.")
	c.await(ids("v"), "ids 4.")
}
