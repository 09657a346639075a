package pipeline_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/text/human"
)

// These tests take advice out of the commands' output, and run it. internal/test/lint lists the test of each advice.

// The patterns of advice. Their first group is what a user would copy.
const (
	advisedInTarget = `in the target, run: (.*;)`
	advisedRepair   = "`(ottla connect verify [^`]*)`"
	progress        = "ottla connect progress shop"
)

// advice repeats a script until its output has a pattern, and returns the pattern's first group.
func (r *reader) advice(script, pattern string) (advised string) {
	r.Helper()
	wait.For(r.T, script, r.node.WhileRunning(func() error {
		out, _ := r.shell(script).CombinedOutput() // a command that has advice usually fails
		match := regexp.MustCompile(pattern).FindSubmatch(out)
		if match == nil {
			return fmt.Errorf("got %q, want %s", out, pattern)
		}
		advised = string(match[1])
		return nil
	}))
	return advised
}

func TestAdvisedCommandsBringTablesUpToDate(t *testing.T) {
	suite.Slow(t)
	const notes = "CREATE TABLE notes (id int PRIMARY KEY, body text)"
	c := newCopyRig(t, notes, "INSERT INTO notes VALUES (0)",
		`CREATE TABLE "my jobs" (id int PRIMARY KEY, wait bigint)`,
		`CREATE TABLE "new key" (id int PRIMARY KEY, n int NOT NULL)`, `INSERT INTO "new key" VALUES (1, 1), (2, 2)`,
		"CREATE TABLE lost (id int PRIMARY KEY)", "INSERT INTO lost VALUES (1)",
		`CREATE TABLE "old rows" (id int PRIMARY KEY, a int)`, `INSERT INTO "old rows" VALUES (1, 7)`,
		"CREATE TABLE bare (id int PRIMARY KEY)")
	c.pg.Exec("replica", notes, "INSERT INTO notes VALUES (9)", "ALTER TABLE notes ADD CHECK (body <> 'bad')",
		`CREATE TABLE "my jobs" (id int PRIMARY KEY, wait interval)`)
	// Without truncate events, the source does not read a table again for a new key.
	capture := c.capture + c.to + "--set skipped.operations=t --set ottla.repair.mode=manual "

	// The target has a row from before.
	c.expect(c.advice(capture, "already has rows.*"+advisedRepair), "0")
	c.pg.Exec("shop", "INSERT INTO notes VALUES (1, 'bad'), (2, 'good')")

	// The target rejects a row.
	c.expect(c.advice(progress, "`(ottla connect skip [^`]*)`"), "0")
	c.await(c.query("replica", "SELECT id FROM notes WHERE id > 0"), "[2]")
	c.pg.Exec("replica", "ALTER TABLE notes DROP CONSTRAINT notes_body_check")
	c.expect(c.advice("ottla connect status shop-to-replica", "was skipped.*"+advisedRepair), "0")
	c.expect(c.copied("SELECT * FROM notes ORDER BY 1"), "0", "[0| 1|bad 2|good]")

	// A number has no unit.
	c.pg.Exec("shop", `INSERT INTO "my jobs" VALUES (1, 2000000)`)
	c.expect(capture+c.advice(progress, "repeat `ottla connect capture` with (--set-target .*=microseconds)"), "0")
	c.await(c.query("replica", `SELECT wait FROM "my jobs"`), "[00:00:02]")

	// The topic has only some rows with the new key.
	c.pg.Exec("shop", `ALTER TABLE "new key" DROP CONSTRAINT "new key_pkey", ADD PRIMARY KEY (id, n)`,
		`INSERT INTO "new key" VALUES (1, 3)`)
	c.expect(c.advice(progress, "about to write them.*`(ottla connect snapshot [^`]*)`"), "0")
	c.await(c.copied(`SELECT * FROM "new key" ORDER BY 1, 2`), "")

	// The old rows lack the values of a renamed column. The sink stores this warning in the target.
	c.pg.Exec("shop", `ALTER TABLE "old rows" RENAME a TO b`, `INSERT INTO "old rows" VALUES (2, 8)`)
	c.expect(c.advice("ottla connect status shop-to-replica", "renamed column.*`(ottla connect snapshot [^`]*)`"), "0")
	c.await(c.query("replica", `SELECT b FROM "old rows" ORDER BY id`), "[7 8]")

	// The target has lost a table with rows, and an empty table.
	c.pg.Exec("replica", "DROP TABLE lost, bare")
	c.expect(c.advice(progress, "has lost table public.lost.*"+advisedRepair), "0")
	c.expect(c.copied("SELECT * FROM lost"), "0")
	const repeat = "repeat `ottla connect capture` with (--to)"
	c.advice("ottla connect verify shop-to-replica", repeat)
	c.advice(cutover+"--dry-run", repeat)
	c.expect(capture, "0")
	c.expect(c.copied("SELECT * FROM bare"), "0")
}

func TestAdvisedGrantsLetAPlanReadSequences(t *testing.T) {
	suite.Slow(t)
	c := newCopyRig(t, `CREATE TABLE orders (id serial PRIMARY KEY)`, "INSERT INTO orders DEFAULT VALUES",
		`CREATE USER "Copier" PASSWORD '`+testbed.Password+"'")
	c.restoreSchema()
	c.pg.Exec("replica", `GRANT ALL ON SCHEMA public TO "Copier"`, `GRANT ALL ON orders TO "Copier"`,
		`GRANT UPDATE ON orders_id_seq TO "Copier"`)
	c.expect(c.capture+"--to "+human.ShellWord(
		strings.Replace(c.pg.URL("replica"), "//"+testbed.PostgresUser, "//Copier", 1)), "0")
	c.pg.Exec("replica", c.advice(cutover+"--dry-run", "may not read the sequences.*"+advisedInTarget))
	c.expect(cutover+"--dry-run", "0")
}

func TestAdvisedStatementsFreeAPlanOfAFormerTable(t *testing.T) {
	suite.Slow(t)
	schema := []string{
		"CREATE TABLE orders (id int PRIMARY KEY)",
		"CREATE TABLE items (id int PRIMARY KEY, CONSTRAINT ordered FOREIGN KEY (id) REFERENCES orders (id))",
	}
	c := newCopyRig(t, schema...)
	db := tripMySQL("mariadb", testbed.StartMariaDB(t))
	db.create("replica")
	db.exec("replica", schema...)
	c.pg.Exec("shop", "INSERT INTO orders VALUES (1)")
	c.expect(c.capture+"--to '"+db.url("replica")+"'", "0")
	c.pg.Exec("shop", "ALTER TABLE orders RENAME TO purchases")
	db.exec("replica", c.advice(cutover+"--dry-run", "instead of.*in the target, run: (.*)"))
	c.await(cutover+"--dry-run", "")
	db.exec("replica", "INSERT INTO purchases VALUES (2)", "INSERT INTO items VALUES (2)")
}

func TestAdvisedGrantsLetACutoverCopyLargeObjects(t *testing.T) {
	suite.Slow(t)
	c := newRigWithRoles(t, testbed.StartPostgres(t),
		`SET ROLE app; CREATE TABLE files (id int PRIMARY KEY, content oid);
		INSERT INTO files VALUES (1, lo_from_bytea(70001, 'one')), (2, lo_from_bytea(70002, 'two'));
		GRANT UPDATE ON LARGE OBJECT 70002 TO clerk WITH GRANT OPTION;
		GRANT SELECT ON files TO capture; CREATE PUBLICATION shop FOR TABLE files`)
	c.pg.Exec("replica", "SET ROLE app; SELECT lo_from_bytea(70001, 'outdated')")
	c.expect(c.capture+c.to, "0")
	const cutover = cutover + "--complete-schema --accept-differences --end-capture "
	c.pg.Exec("shop", c.advice(cutover, "large objects; in the source, run as a superuser: (.*;)"))
	c.expect(cutover, "0", "the cut-over is finished")
	c.expect(c.query("replica", "SELECT encode(lo_get(content), 'escape') FROM files ORDER BY id"), "0", "[one two]")
	c.expect(c.query("replica", "SELECT lomacl FROM pg_largeobject_metadata WHERE oid = 70002"), "0", "clerk=w*/app")
}

func TestAdvisedCaptureReplacesAbandonedTables(t *testing.T) {
	suite.Slow(t)
	c := newCopyRig(t, ordersWithTotals)
	c.expect(c.capture+c.to, "0")
	c.expect(cutover+"--complete-schema --end-capture", "0", "the cut-over is finished")
	c.pg.Exec("replica", "INSERT INTO orders (total) VALUES (8)")
	query := sqlRows("SELECT sum(total) FROM orders")
	capture := c.advice(query, "run `(ottla connect capture)` for that database with a new `--name`")
	c.expect(capture+" '"+c.pg.URL("replica")+"' --name moved", "0")
	c.await(sqlRows("SELECT sum(total) FROM moved.public.orders"), "[15]")
}
