package pipeline_test

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

// hasNoDifferences succeeds if the plan of a connector neither offers nor lists anything.
func hasNoDifferences(arguments string) string {
	return "plan=$(ottla connect cutover " + arguments + ` --dry-run) && echo "$plan" && ` +
		`! echo "$plan" | grep -E 'Only with|Not copied|default'`
}

// restoreSchema gives the database replica the schema of shop, through a dump.
func (c copyRig) restoreSchema() {
	c.expect(c.pgDump()+" -s '"+c.pg.URL("shop")+"' | psql -Xq -v ON_ERROR_STOP=1 '"+c.pg.URL("replica")+"'", "0")
}

func TestCutoverAppliesTheMigrationsSinceADump(t *testing.T) {
	suite.Slow(t)
	c := newCopyRig(t, "CREATE TYPE state AS ENUM ('new', 'done')",
		"CREATE DOMAIN code AS varchar(9) CHECK (VALUE IN ('a', 'b'))",
		`CREATE TABLE jobs (id serial PRIMARY KEY, v text DEFAULT 'old', d int DEFAULT -1, s state, w varchar(5),
			n int CONSTRAINT small CHECK (n < 10), required int NOT NULL, u int UNIQUE, gone int CHECK (gone > 0),
			shown varchar(5), kind varchar(5) CHECK (kind IN ('a', 'b')), c code, at timestamptz DEFAULT '2020-01-02',
			m bigint CHECK (m BETWEEN -1 AND 5 AND m NOT IN (2, 3) OR m IS NULL),
			twice int GENERATED ALWAYS AS (2 * n) STORED)`,
		"CREATE UNIQUE INDEX partial ON jobs (lower(v)) WHERE kind IN ('a', 'b')",
		"CREATE VIEW report AS SELECT shown FROM jobs WHERE kind IN ('a', 'b')",
		"CREATE FUNCTION answer() RETURNS int LANGUAGE sql AS 'SELECT 1'",
		"CREATE TABLE log (id int PRIMARY KEY) PARTITION BY RANGE (id)",
		"CREATE TABLE log1 PARTITION OF log FOR VALUES FROM (0) TO (10)",
		"INSERT INTO jobs (required) VALUES (1)")
	c.restoreSchema()
	c.expect(c.capture+c.to, "0")
	c.expect(hasNoDifferences("shop"), "0")

	c.pg.Exec("shop", "ALTER TYPE state ADD VALUE 'open' BEFORE 'done'", "DROP VIEW report",
		"ALTER TABLE jobs ALTER v SET DEFAULT 'new', ALTER d DROP DEFAULT, ALTER w TYPE varchar(50), "+
			"ALTER shown TYPE varchar(50), DROP CONSTRAINT small, ADD CONSTRAINT small CHECK (n < 100), "+
			"ALTER required DROP NOT NULL, DROP CONSTRAINT jobs_u_key, DROP CONSTRAINT jobs_gone_check, ADD note text",
		"CREATE VIEW report AS SELECT shown FROM jobs",
		"CREATE OR REPLACE FUNCTION answer() RETURNS int LANGUAGE sql AS 'SELECT 2'",
		"CREATE TABLE log2 PARTITION OF log FOR VALUES FROM (10) TO (20)")
	c.expect(cutover+"--dry-run", "0", `ADD VALUE 'open' BEFORE 'done';`)
	c.expect(cutover+"--complete-schema --accept-differences", "0", "the current definition of view public.report",
		"the current definition of function public.answer", "partition log2 of public.log",
		"public.jobs.shown: character varying(50), which is character varying(5) in the target, and cannot store")
	const row = "('open', '1234567', 50, 1, 0, 'x')"
	c.expect(c.query("replica", "INSERT INTO jobs (s, w, n, u, gone, note) VALUES "+row+", "+row+
		" RETURNING v, d IS NULL, s < 'done'"), "0", "[new|t|t new|t|t]")
	c.expect(c.query("replica", "INSERT INTO jobs (n) VALUES (100)"), "1", "small")
}

func TestCutoverDetachesTheFormerNameOfATable(t *testing.T) {
	suite.Slow(t)
	c := newCopyRig(t, "CREATE TABLE customers (id serial PRIMARY KEY)",
		"CREATE TABLE orders (id serial PRIMARY KEY, customer int REFERENCES customers, code text UNIQUE)",
		"CREATE TABLE lines (id serial PRIMARY KEY, code text REFERENCES orders (code) ON DELETE CASCADE)",
		"INSERT INTO customers DEFAULT VALUES", "INSERT INTO orders (customer) VALUES (1)")
	c.restoreSchema()
	c.expect(c.capture+c.to, "0")
	c.pg.Exec("shop", "ALTER TABLE orders RENAME TO purchases")
	c.await(c.query("replica", "SELECT count(*) FROM purchases"), "[1]")
	c.await(cutover+"--dry-run --complete-schema", "")

	c.expect(cutover, "3", "refers to public.orders instead of public.purchases", "add --complete-schema")
	c.expect(cutover+"--complete-schema --accept-differences", "0",
		"the removal of table public.orders", "except for public.orders")
	c.await("! ottla sql 'SELECT * FROM orders'", "no longer captures")
	c.pg.Exec("replica", "INSERT INTO purchases (code) VALUES ('new')", "INSERT INTO lines (code) VALUES ('new')",
		"DELETE FROM purchases", "DELETE FROM customers")
	c.expect(c.query("replica", "SELECT count(*), (SELECT count(*) FROM lines) FROM orders"), "0", "[1|0]")
	c.pg.Exec("replica", "DROP TABLE orders", "ALTER TABLE purchases DROP CONSTRAINT orders_code_key CASCADE")
}

func TestCutoverListsWhatATableOfTheSinkLoses(t *testing.T) {
	suite.Slow(t)
	c := newCopyRig(t, "CREATE TABLE log (id int PRIMARY KEY, v text DEFAULT 'old', n int DEFAULT 1, secret text) "+
		"PARTITION BY RANGE (id)", "CREATE TABLE log1 PARTITION OF log FOR VALUES FROM (0) TO (10)",
		"INSERT INTO log VALUES (1)")
	c.expect(c.capture+c.to+"--set column.exclude.list=public.log.secret", "0")
	c.pg.Exec("shop", "ALTER TABLE log ALTER v SET DEFAULT 'new', ALTER n DROP DEFAULT")
	c.expect(cutover+"--accept-differences", "0",
		"Not copied:\n  column public.log.secret, which the connector leaves out\n"+
			"  the partitioning of table public.log: RANGE (id), which is none in the target\n\n")
	c.expect(c.query("replica", "INSERT INTO log VALUES (2) RETURNING v, n IS NULL"), "0", "[new|t]")
}

func TestCutoverComparesSchemasOfMySQL(t *testing.T) {
	suite.Slow(t)
	for name, start := range map[string]func(testing.TB, ...string) *testbed.MySQL{
		"MySQL": testbed.StartMySQL, "MariaDB": testbed.StartMariaDB,
	} {
		t.Run(name, func(t *testing.T) {
			c := newCopyRig(t, "SELECT 1")
			db := start(t)
			db.Exec("", "CREATE DATABASE old", "CREATE DATABASE dumped", "CREATE DATABASE fresh")
			url := func(database string) string {
				login, _, _ := strings.Cut(db.DSN(database), "@tcp")
				return " 'mysql://" + login + "@" + db.Host + ":" + db.Port + "/" + database + "' "
			}
			schema := []string{
				"CREATE TABLE users (id int unsigned AUTO_INCREMENT PRIMARY KEY, v varchar(5) DEFAULT 'old', " +
					"d int DEFAULT 1, e varchar(5) DEFAULT '', s enum('a'), required int NOT NULL, u int UNIQUE, n int, " +
					"seen timestamp NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP, flag bit(1) DEFAULT 1, " +
					"since timestamp NULL DEFAULT '2020-01-02', CONSTRAINT small CHECK (n < 10))",
				"CREATE TABLE orders (code char(2) PRIMARY KEY, n int AUTO_INCREMENT UNIQUE, buyer int unsigned, " +
					"CONSTRAINT bought FOREIGN KEY (buyer) REFERENCES users (id))",
				"CREATE TABLE items (id int PRIMARY KEY, code char(2), FOREIGN KEY (code) REFERENCES orders (code))",
				"CREATE VIEW report AS SELECT id FROM users",
			}
			db.Exec("dumped", schema...)
			db.Exec("old", append(schema, "INSERT INTO users (required) VALUES (1)",
				"INSERT INTO orders (code, buyer) VALUES ('a', 1)")...)
			for _, to := range []string{url("dumped"), url("fresh"), "'" + c.pg.URL("replica") + "'"} {
				c.expect("ottla connect capture"+url("old")+"--to "+to, "0")
			}
			c.expect(hasNoDifferences("old --sink old-to-dumped"), "0")

			db.Exec("old", "ALTER TABLE users DROP CONSTRAINT small, DROP KEY u, ALTER d SET DEFAULT NULL",
				"ALTER TABLE users MODIFY v varchar(5) DEFAULT 'new', MODIFY e varchar(50) DEFAULT '', "+
					"MODIFY s enum('a', 'b'), MODIFY required int, ADD CONSTRAINT small CHECK (n < 100), ADD note text",
				"ALTER TABLE items DROP FOREIGN KEY items_ibfk_1", "ALTER TABLE items MODIFY code char(3)",
				"ALTER TABLE orders MODIFY code char(3)",
				"ALTER TABLE items ADD FOREIGN KEY (code) REFERENCES orders (code)", "RENAME TABLE orders TO purchases")
			c.await(c.query("replica", "SELECT count(*) FROM purchases"), "[1]")
			c.await("ottla connect progress old", "")

			const cutover = "ottla connect cutover old --end-capture --sink old-to-"
			c.expect(cutover+"replica", "0", "the case-insensitive collation of 5 columns")
			const insert = "INSERT INTO users (required) VALUES (1) RETURNING v, d IS NULL"
			c.expect(c.query("replica", insert), "0", "[new|t]")
			for _, to := range []string{"dumped", "fresh"} {
				command := cutover + to + " --complete-schema --accept-differences"
				c.expect("out=$("+command+` 2>&1 || true); echo "$out"; ! echo "$out" | grep 'Only with'`,
					"0", "removal of table "+to+".orders", "the cut-over is finished")
				const row = "('1234567', 'b', 1, 50, 'x')"
				db.Exec(to, "INSERT INTO users (e, s, u, n, note) VALUES "+row+", "+row,
					"INSERT INTO purchases (code) VALUES ('new')", "INSERT INTO items VALUES (1, 'new')",
					"DELETE FROM purchases WHERE buyer = 1", "DELETE FROM users WHERE id = 1",
					// The last insert fails, because a NULL is rejected, unless the defaults are the source's.
					"CREATE TEMPORARY TABLE found (n int NOT NULL)",
					"INSERT INTO found SELECT max(id) FROM users WHERE v = 'new' AND d IS NULL")
			}
		})
	}
}
