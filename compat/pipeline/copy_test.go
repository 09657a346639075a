package pipeline_test

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/text/human"
)

// A copyRig is a node, and a PostgreSQL server with the databases shop and replica.
type copyRig struct {
	*reader
	pg *testbed.Postgres
	// capture is the start of the command for shop, and to is its flag for replica.
	capture, to string
}

func newCopyRig(t *testing.T, statements ...string) copyRig {
	t.Helper()
	return newCopyRigOn(t, testbed.StartPostgres(t), statements...)
}

func newCopyRigOn(t *testing.T, pg *testbed.Postgres, statements ...string) copyRig {
	t.Helper()
	testbed.Program(t, "psql")
	pg.Exec("postgres", "CREATE DATABASE shop", "CREATE DATABASE replica")
	pg.Exec("shop", statements...)
	r := newReader(t, testbed.Ottla(t))
	r.run("ottla serve\n")
	return copyRig{r, pg, "ottla connect capture '" + pg.URL("shop") + "' ", " --to '" + pg.URL("replica") + "' "}
}

// query returns a script that prints the rows of a query on one line, such as "[1|a 2|b]".
func (c copyRig) query(database, query string) string {
	psql := "psql -XqAt -R ' ' '" + c.pg.URL(database) + "' -c " + human.ShellWord(query)
	return "rows=$(" + psql + `) && echo "[$rows]"`
}

// copied returns a script that succeeds if a query has the same rows in both databases.
func (c copyRig) copied(query string) string {
	return c.query("shop", query) + " && want=$rows && " + c.query("replica", query) + ` && [ "$rows" = "$want" ]`
}

func TestCopyAWholeDatabase(t *testing.T) {
	c := newCopyRig(t,
		"CREATE EXTENSION citext", "CREATE SCHEMA sales", "CREATE TYPE pair AS (a int, b text)",
		"CREATE TABLE orders (item varchar(9), id int PRIMARY KEY, price numeric(6,2), doc jsonb, mail citext)",
		`INSERT INTO orders VALUES ('tea', 1, 12.5, '{"a": 1}', 'A@example.com')`,
		"CREATE TABLE sales.orders (id int PRIMARY KEY, p pair)", "INSERT INTO sales.orders VALUES (2, (3, 'x y'))",
		`CREATE TABLE "say ""hi"".now" (id int PRIMARY KEY)`, `INSERT INTO "say ""hi"".now" VALUES (3)`,
		"CREATE TABLE refunds (id char(3) PRIMARY KEY)", "CREATE TABLE secrets (id int PRIMARY KEY)",
		"CREATE TABLE log (n int)", "INSERT INTO log VALUES (4)",
	)
	c.expect(c.capture+"--to '"+c.pg.URL("shop")+"'", "3", "the target is the database that is being captured")
	c.expect(c.capture+"--to '"+c.pg.URL("missing")+"'", "3", "must exist", "Nothing was changed")
	c.expect(c.capture+c.to+"--remove secret", "3", "public.secret is not a table")
	c.expect("ottla topic list | grep shop", "1")

	c.expect(c.capture+c.to+"--remove secrets", "0", "created connector shop-to-replica", "not captured: public.log")
	c.expect(c.copied(`SELECT * FROM orders, sales.orders o, "say ""hi"".now"`), "0")
	hasSameTypes := c.copied("SELECT attname, format_type(atttypid, atttypmod) FROM pg_attribute " +
		"WHERE attrelid IN ('orders'::regclass, 'refunds'::regclass) AND attnum > 0 ORDER BY attnum, attname")
	c.expect(hasSameTypes, "0")
	c.expect("ottla sql 'SELECT item FROM orders'", "0", "tea")
	c.expect(c.query("replica", "SELECT to_regclass('secrets') IS NULL"), "0", "[t]")
	c.expect("ottla connect capture '"+c.pg.URL("replica")+"' --to '"+c.pg.URL("shop")+"'", "3", "would circle")
	c.expect("ottla connect progress shop", "3", "public.log\tshop-to-replica\tskipped", "4 current")
	c.expect("ottla connect verify shop", "3", "public.log was not compared")

	// The application can still change the table without a key. Once it has one, it is copied like a new table.
	c.pg.Exec("shop", "UPDATE log SET n = 5", "ALTER TABLE log ADD PRIMARY KEY (n)",
		"CREATE TABLE later (id int PRIMARY KEY)", "INSERT INTO later VALUES (6)",
		"INSERT INTO refunds VALUES ('a'), ('b')", "DELETE FROM refunds WHERE id = 'a'")
	c.await(c.query("replica", "SELECT * FROM log, later"), "[5|6]")
	c.await("ottla connect progress shop", "6 tables: 6 current")
	c.expect("ottla connect verify shop", "0", "connector shop is equal", "connector shop-to-replica is equal")

	c.pg.Exec("replica", "UPDATE orders SET price = 0")
	c.expect("ottla connect verify shop", "1", "connector shop-to-replica differs")
	c.expect("ottla connect verify shop --repair", "0")
	c.expect(c.copied("SELECT * FROM orders, refunds"), "0")
	c.expect(hasSameTypes, "0")
}

func TestRemoveATableFromACopyAndAddItAgain(t *testing.T) {
	suite.Slow(t)
	c := newCopyRig(t, "CREATE TABLE a1 (id int PRIMARY KEY)", "CREATE TABLE a2 (id int PRIMARY KEY)",
		"CREATE TABLE other (id int PRIMARY KEY)", "INSERT INTO a2 VALUES (1), (2)")
	c.expect(c.capture+"'a*'"+c.to, "0", "database replica has the rows of public.a1, public.a2")
	c.expect(c.capture+"--remove a2", "0", "removed public.a2", "updated connector shop-to-replica")
	c.await("ottla connect progress shop", "1 table: 1 current")
	c.pg.Exec("shop", "UPDATE a2 SET id = 3 WHERE id = 1", "INSERT INTO a1 VALUES (7)")
	c.await(c.query("replica", "SELECT * FROM a1"), "[7]")
	c.expect(c.query("replica", "SELECT * FROM a2 ORDER BY 1"), "0", "[1 2]")
	c.expect("ottla connect verify shop", "0")

	c.expect(c.capture+"'a*'"+c.to, "0", "connector shop already exists")
	c.expect(c.capture+"a2"+c.to, "0")
	c.expect(c.query("replica", "SELECT * FROM a2 ORDER BY 1"), "0", "[2 3]")
}

func TestCopyNoticesADroppedTableAndAnotherSource(t *testing.T) {
	suite.Slow(t)
	const create = "CREATE TABLE t (id int PRIMARY KEY, v text)"
	c := newCopyRig(t, create, "INSERT INTO t VALUES (1, 'shop')")
	c.expect(c.capture+c.to, "0")
	c.pg.Exec("replica", "DROP TABLE t")
	c.expect(c.capture+c.to, "1", "its copy was dropped", "ottla connect verify shop-to-replica --repair")
	c.expect("ottla connect verify shop-to-replica --repair", "0")

	c.pg.Exec("postgres", create, "INSERT INTO t VALUES (2, 'other')")
	other := "ottla connect capture '" + c.pg.URL("postgres") + "'" + c.to
	c.expect(other, "3", "add --shared")
	c.expect("ottla connect list | grep postgres", "1")
	c.expect(other+"--shared", "0")
	c.expect(c.query("replica", "SELECT * FROM t ORDER BY 1"), "0", "[1|shop 2|other]")
}

func TestCopyIntoADatabaseFromADump(t *testing.T) {
	suite.Slow(t)
	schema := []string{
		"CREATE TABLE stores (id int PRIMARY KEY, manager int UNIQUE)",
		"CREATE TABLE staff (id int PRIMARY KEY, store int REFERENCES stores)",
		"ALTER TABLE stores ADD FOREIGN KEY (manager) REFERENCES staff",
		"CREATE TABLE notes (id int PRIMARY KEY, body text)",
	}
	c := newCopyRig(t, schema...)
	c.pg.Exec("replica", schema...)
	c.pg.Exec("replica", "INSERT INTO staff VALUES (99, NULL)", "ALTER TABLE notes ALTER body TYPE varchar(2)")
	c.pg.Exec("shop", "INSERT INTO stores VALUES (1, NULL)", "INSERT INTO staff VALUES (10, 1)",
		"UPDATE stores SET manager = 10", "INSERT INTO notes VALUES (1, 'too long')")
	c.expect(c.capture+c.to, "1", "public.staff: the target already has rows",
		"has the rows of public.staff, public.stores", "1 table is not copied completely")
	c.expect("ottla connect progress shop", "3", "public.notes\tshop-to-replica\theld")

	c.pg.Exec("replica", "ALTER TABLE notes ALTER body TYPE text")
	c.await("ottla connect progress shop", "3 current")
	c.expect("ottla connect verify shop-to-replica --repair", "0")
	c.expect(c.copied("SELECT * FROM stores, staff, notes"), "0")

	// The sink commits the offset of a row that only the target's own index rejects.
	c.pg.Exec("replica", "CREATE UNIQUE INDEX only_here ON notes (body)")
	c.pg.Exec("shop", "INSERT INTO notes VALUES (2, 'too long')")
	c.await("! ottla connect progress shop", "has not written some rows of 1 table")
	c.pg.Exec("replica", "DROP INDEX only_here")
	c.await("ottla connect progress shop", "3 current")
}

func TestCopyViews(t *testing.T) {
	suite.Slow(t)
	c := newCopyRig(t,
		"CREATE TABLE orders (id int PRIMARY KEY, region text, price numeric(22,2), at timestamp, zoned timestamptz, "+
			"day date, tags text[], doc jsonb, u uuid, raw bytea, span interval, ratio float8)",
		`INSERT INTO orders VALUES (1, 'north', 12345678901234567890.10, '2026-01-02 03:04:05.678901', now(), `+
			`'2026-01-02', '{a,NULL}', '{"a": [1]}', gen_random_uuid(), '\x00ff', '1 month -2.5 seconds', 2)`,
		"INSERT INTO orders (id, price) VALUES (2, 1.25)")
	c.expect(c.capture, "0")
	for name, query := range map[string]string{
		"wide":    "SELECT * FROM orders",
		"regions": "SELECT region, sum(price) AS total FROM orders GROUP BY region", // a key is NULL
		"total":   "SELECT count(*) AS n FROM orders",
	} {
		c.pg.Exec("shop", "CREATE VIEW "+name+" AS "+query)
		c.run("ottla sql 'CREATE MATERIALIZED VIEW " + name + " AS " + query + "'")
		c.expect("ottla connect capture "+name+c.to, "0", "database replica has the rows of "+name)
		c.expect("ottla connect capture "+name+" --to iceberg", "0", "Iceberg has the rows of "+name)
	}
	all := c.copied("SELECT w.*, r.region, r.total, n FROM wide w, regions r, total ORDER BY w.id, r.region")
	c.expect(all, "0")
	c.expect(c.copied("SELECT atttypid::regtype FROM pg_attribute WHERE attrelid = 'wide'::regclass AND attnum > 0 "+
		"ORDER BY attnum"), "0")
	c.pg.Exec("shop", "DELETE FROM orders WHERE id = 2", "UPDATE orders SET region = 'south'")
	c.await(all, "")
	c.expect("ottla connect verify regions", "0", "regions-to-iceberg is equal: 1 row",
		"regions-to-replica is equal: 1 row")
	c.await("ottla connect progress wide", "2 current")
	c.expect("ottla connect capture orders"+c.to, "3", "orders is neither")

	c.run("ottla sql 'DROP MATERIALIZED VIEW total'")
	c.expect("ottla connect progress total", "3", "no longer exists")
	c.run("ottla sql 'CREATE MATERIALIZED VIEW total AS SELECT id AS n FROM orders'")
	c.expect("ottla connect capture total"+c.to, "3", "was created again", "ottla connect delete total-to-replica")

	// The rows of this view never change, and have no key.
	c.run(`ottla sql "CREATE TABLE clicks (n int); INSERT INTO clicks VALUES (5), (5);
		CREATE MATERIALIZED VIEW doubled AS SELECT 2 * n AS n FROM clicks"`)
	c.expect("ottla connect capture doubled"+c.to, "0")
	c.expect("ottla connect capture doubled --to iceberg", "0")
	c.expect(c.query("replica", "SELECT n FROM doubled"), "0", "[10 10]")
}

func TestCopyBetweenKindsOfDatabases(t *testing.T) {
	suite.Slow(t)
	c := newCopyRig(t, "CREATE TABLE orders (id varchar(9) PRIMARY KEY, price numeric, at timestamp)",
		"INSERT INTO orders VALUES ('a', 12345678901234567890.5, now()), ('A', NULL, NULL)",
		"CREATE TABLE refunds (id int PRIMARY KEY)")
	db := testbed.StartMySQL(t)
	db.Exec("", "CREATE DATABASE middle")
	login, _, _ := strings.Cut(db.DSN("middle"), "@tcp")
	middle := "'mysql://" + login + "@" + db.Host + ":" + db.Port + "/middle?ssl-mode=REQUIRED'"
	c.expect(c.capture+"--to "+middle, "0")
	c.expect("ottla connect capture "+middle+c.to, "0")
	c.expect(c.copied("SELECT id, trim_scale(price), at, (SELECT count(*) FROM refunds) FROM orders ORDER BY 2"), "0")
	c.expect(c.capture+"--to iceberg:lake", "0", "Iceberg has the rows of public.orders, public.refunds")
	c.expect("ottla connect verify shop", "0", "lake.refunds\tequal", "shop-to-iceberg-lake is equal: 2 rows",
		"shop-to-middle is equal: 2 rows")
}
