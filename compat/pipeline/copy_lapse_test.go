package pipeline_test

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

// warningsOf returns a script that prints the warnings of a query in brackets, and fails if the query does.
func warningsOf(query string) string {
	return `warnings=$(ottla sql '` + query + `' 2>&1 >/dev/null) && echo "[$(echo "$warnings" | grep warning)]"`
}

// A renameRig is a capture with a target, of a database with the tables orders and other.
type renameRig struct {
	copyRig
	name, namespace string
	command         string // that has started the capture
	exec            func(statements ...string)
	swap            string // renames orders to orders_old, and orders_new to orders
}

// forEachRenameRig runs a test with each database. The capture has the given flags, and the view total sums the IDs
// of orders through another view.
func forEachRenameRig(t *testing.T, flags string, test func(renameRig)) {
	suite.Slow(t)
	start := func(r renameRig) {
		r.exec("CREATE TABLE orders (id int PRIMARY KEY)", "INSERT INTO orders VALUES (1), (2)",
			"CREATE TABLE other (id int PRIMARY KEY)")
		r.expect(r.command+flags, "0")
		r.run("ottla sql 'CREATE MATERIALIZED VIEW ids AS SELECT id FROM orders'")
		r.run("ottla sql 'CREATE MATERIALIZED VIEW total AS SELECT sum(id) AS n FROM ids'")
		r.awaitTotal("3")
		test(r)
	}
	t.Run("PostgreSQL", func(t *testing.T) {
		c := newCopyRig(t)
		start(renameRig{
			copyRig:   c,
			name:      "shop",
			namespace: "public",
			command:   c.capture + c.to,
			exec:      func(statements ...string) { c.pg.Exec("shop", statements...) },
			swap:      "ALTER TABLE orders RENAME TO orders_old; ALTER TABLE orders_new RENAME TO orders",
		})
	})
	t.Run("MySQL", func(t *testing.T) {
		c := newCopyRig(t)
		db := testbed.StartMySQL(t)
		db.Exec("", "CREATE DATABASE store")
		login, _, _ := strings.Cut(db.DSN("store"), "@tcp")
		url := "'mysql://" + login + "@" + db.Host + ":" + db.Port + "/store?ssl-mode=REQUIRED'"
		start(renameRig{
			copyRig:   c,
			name:      "store",
			namespace: "store",
			command:   "ottla connect capture " + url + c.to,
			exec:      func(statements ...string) { db.Exec("store", statements...) },
			swap:      "RENAME TABLE orders TO orders_old, orders_new TO orders",
		})
	})
}

// awaitTotal waits until the view total has a value, and no warning.
func (r renameRig) awaitTotal(n string) {
	r.await(`echo "[$(ottla sql 'SELECT n FROM total' 2>&1)]"`, "["+n+"]")
}

func TestRenamedTableIsFollowed(t *testing.T) {
	forEachRenameRig(t, "", func(r renameRig) {
		r.exec("ALTER TABLE orders RENAME TO purchases", "INSERT INTO purchases VALUES (10)",
			"DELETE FROM purchases WHERE id = 2")
		r.awaitTotal("11")
		r.run("ottla connect restart " + r.name)
		r.exec("UPDATE purchases SET id = 20 WHERE id = 10")
		r.awaitTotal("21")
		r.exec("ALTER TABLE purchases RENAME TO sales", "INSERT INTO sales VALUES (100)")
		r.awaitTotal("121")
		r.await("ottla connect progress "+r.name, "4 tables: 4 current")
		r.expect("ottla connect verify "+r.name, "0")

		r.expect(r.command+" --remove purchases", "0")
		r.exec("CREATE TABLE orders (id int PRIMARY KEY)", "INSERT INTO orders VALUES (7)",
			"INSERT INTO sales VALUES (1000)")
		r.awaitTotal("7")
		r.await("ottla connect progress "+r.name, "3 tables: 3 current")
		r.expect("ottla connect verify "+r.name, "0")
	})
}

func TestNameFollowsTheTableThatAMigrationSwapsIn(t *testing.T) {
	forEachRenameRig(t, "", func(r renameRig) {
		r.exec("CREATE TABLE orders_new (id int PRIMARY KEY)", "INSERT INTO orders_new VALUES (1), (10)")
		r.await("ottla connect progress "+r.name, "3 tables: 3 current")
		r.exec(r.swap, "INSERT INTO orders VALUES (100)", "INSERT INTO orders_old VALUES (1000)")
		r.awaitTotal("111")
		r.await("! ottla connect progress "+r.name, "1 renamed")
		r.expect(r.command+" --remove orders_new", "0")
		r.await("ottla connect progress "+r.name, "3 tables: 3 current")
		r.expect("ottla connect verify "+r.name, "0")
	})
}

// The catalog lists the tables by name, so it shows the second rename first.
func TestSwappedInTableIsNotTakenForTheSwappedOutTable(t *testing.T) {
	forEachRenameRig(t, "", func(r renameRig) {
		r.exec("CREATE TABLE orders_new (id int PRIMARY KEY)", "INSERT INTO orders_new VALUES (10)")
		r.await("ottla sql 'SELECT id FROM orders_new'", "10")
		r.exec(r.swap)
		r.await(warningsOf("SELECT id FROM orders_new"), `was renamed to "`+r.namespace+`.orders"`)
		r.expect(`echo "[$(ottla sql 'SELECT id FROM orders_new')]"`, "0", "[10]")
	})
}

func TestRenamedTableThatIsNotFollowedIsReported(t *testing.T) {
	forEachRenameRig(t, " --set ottla.renamed.tables=warn", func(r renameRig) {
		name := r.name
		prefix := name + "." + r.namespace
		r.exec("ALTER TABLE orders RENAME TO purchases")
		renamed := `the table "` + r.namespace + `.orders" was renamed to "` + r.namespace + `.purchases"`
		r.await(warningsOf("SELECT id FROM orders"), renamed)
		r.await(warningsOf("SELECT n FROM total"), renamed)
		r.await("ottla sql 'SHOW QUERIES'", "total\tview\tstale")
		r.await("ottla connect status "+name, renamed)
		r.expect("ottla connect progress "+name, "3", name+"-to-replica\trenamed", renamed)
		r.expect("ottla connect verify "+name, "3", renamed)
		r.await("ottla doctor || true", "view total: its input, the topic "+prefix+".orders, is not updated")

		// A restarted task knows of the rename, and notices that the name is in use again.
		r.run("ottla connect restart " + name)
		r.exec("DROP TABLE other")
		r.await("ottla connect progress "+name+" || true", "1 renamed, 1 dropped")
		r.exec("ALTER TABLE purchases RENAME TO orders")
		r.awaitTotal("3")
		r.await("ottla connect status "+name, `purchases" was renamed`)
		r.expect(r.command+" --remove purchases --remove other", "0")
		r.await("ottla connect progress "+name, "1 table: 1 current")
		r.expect("ottla connect verify "+name, "0")
	})
}

func TestTablesOfADeletedConnectorAreReported(t *testing.T) {
	suite.Slow(t)
	c := newCopyRig(t, "CREATE TABLE empty (id int PRIMARY KEY)")
	c.expect(c.capture+c.to, "0")
	query := warningsOf("SELECT id FROM empty")
	c.run("ottla connect pause shop")
	c.await(query, `connector "shop" is paused; run `)
	c.run("ottla connect delete --yes --keep-slot shop")
	const deleted = `not updated, because connector "shop" was deleted`
	c.await(query, deleted)
	c.expect("ottla connect progress shop", "3", deleted)
	c.await("ottla doctor || true", deleted)
	c.expect(c.capture+c.to, "0")
	c.await(query, "[]")
}

func TestTableThatAnIdleTargetHasLostIsReported(t *testing.T) {
	suite.Slow(t)
	c := newCopyRig(t, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1)")
	c.expect(c.capture+c.to, "0")
	c.run("ottla connect restart shop-to-replica") // the new task has no record of the table
	c.pg.Exec("replica", "ALTER TABLE t RENAME TO moved")
	const lost = "the target has lost table public.t"
	c.await("! ottla connect progress shop", lost)
	c.await("ottla doctor || true", lost)
	c.expect("ottla connect verify shop", "1")
	c.expect("ottla connect verify shop-to-replica --repair", "0")
	c.await("ottla connect progress shop", "1 current")

	c.run("ottla connect pause shop-to-replica")
	c.await("! ottla connect progress shop", `connector "shop-to-replica" is paused; run`)
	c.run("ottla connect resume shop-to-replica")
	c.await("ottla connect progress shop", "1 current")
	c.pg.Exec("postgres", "DROP DATABASE replica WITH (FORCE)")
	c.await("! ottla connect progress shop", "1 unreachable")
}
