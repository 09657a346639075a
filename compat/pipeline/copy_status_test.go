package pipeline_test

import (
	"testing"

	"ottla.dev/ottla/internal/test/suite"
)

func TestCopyOfANewEmptyTableIsPending(t *testing.T) {
	suite.Slow(t)
	c := newCopyRig(t, "CREATE TABLE t (id int PRIMARY KEY)")
	c.expect(c.capture+c.to+"--set ottla.new.tables=wait", "0")
	c.pg.Exec("shop", "CREATE TABLE later (id int PRIMARY KEY)")
	c.await("ottla connect progress shop", "2 tables: 1 pending, 1 current")
	c.expect("ottla connect verify shop", "3", "public.later\tlimited", "public.later was not compared", "with --to")
	c.expect(c.capture+c.to, "0")
	c.expect("ottla connect verify shop", "0")
	c.expect(c.query("replica", "SELECT count(*) FROM later"), "0", "[0]")
	c.await("ottla connect progress shop", "2 current")

	c.pg.Exec("replica", "DROP TABLE later")
	c.expect("ottla connect verify shop", "0", "public.later: no table has this name", "with --to")
	c.expect(c.capture+c.to, "0")
	c.expect(c.query("replica", "SELECT count(*) FROM later"), "0", "[0]")
}

func TestCopyKeepsItsRowsIfItsTopicIsDeleted(t *testing.T) {
	suite.Slow(t)
	c := newCopyRig(t, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1), (2)")
	c.expect(c.capture+c.to+"--set ottla.repair.mode=manual", "0")
	c.expect("ottla connect verify shop", "0") // the source has checked its topics before it serves this
	c.run("ottla topic delete shop.public.t")
	c.await("ottla connect status shop || true", "was deleted, and with it the rows of public.t")
	c.pg.Exec("shop", "INSERT INTO t VALUES (3)")
	c.await(c.copied("SELECT * FROM t ORDER BY 1"), "")
	c.await("! ottla connect verify shop", "2 rows without a record may be valid")
	c.expect("ottla connect verify shop --repair", "0")
	c.expect(c.copied("SELECT * FROM t ORDER BY 1"), "0")
}

func TestQueryWarnsOfAConnectorThatDoesNotRun(t *testing.T) {
	suite.Slow(t)
	c := newCopyRig(t, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (7)")
	c.expect(c.capture, "0")
	const query = `echo "[$(ottla sql 'SELECT id FROM t' 2>&1 >/dev/null | grep warning)]"`
	c.run("ottla connect pause shop")
	c.await(query, `topic shop.public.t is not updated, because connector "shop" is paused`)
	c.run("ottla connect resume shop")
	c.await(query, "[]")
	c.pg.Exec("postgres", "ALTER DATABASE shop ALLOW_CONNECTIONS false")
	c.run("ottla connect pause shop")
	c.await(query, "is paused")
	c.run("ottla connect resume shop || true")
	c.await("! ottla sql 'SELECT id FROM t' 2>&1", `connector "shop" has failed`)
	c.expect("ottla sql --allow-stale 'SELECT id * 111 FROM t'", "0", "777", `connector "shop" has failed`)
}
