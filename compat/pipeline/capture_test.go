package pipeline_test

import (
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/testbed/mongobed"
)

// expect runs a script, and checks its exit code and that it prints each text, but not the password.
func (r *reader) expect(script, code string, texts ...string) {
	r.Helper()
	out, _ := r.shell("code=0; " + script + " || code=$?; echo exit $code").CombinedOutput() // the text has the code
	for _, text := range append(texts, "exit "+code+"\n") {
		if !strings.Contains(string(out), text) || strings.Contains(string(out), testbed.Password) {
			r.Fatalf("%s printed:\n%s\nwant %q", script, out, text)
		}
	}
}

// captureTables is the same for all relational databases.
func captureTables(t *testing.T, address, namespace string, exec func(...string)) *reader {
	t.Helper()
	exec(
		"CREATE TABLE orders (id int PRIMARY KEY, price decimal(20,2), day date)",
		"INSERT INTO orders VALUES (1, 12345678901234567.89, '2024-02-29'), (2, 0.1, NULL)",
		"CREATE TABLE unused (a int, b varchar(9), price decimal(6,2), PRIMARY KEY (a, b))",
		"CREATE TABLE customers (id int PRIMARY KEY, name text)",
		"INSERT INTO customers VALUES (7, 'Ann')",
		"CREATE TABLE keyless (n int)",
	)
	r := newReader(t, testbed.Ottla(t))
	r.run("ottla serve\n")
	capture := "ottla connect capture '" + address + "' "
	r.expect(capture+"orders --print", "0", `"name": "shop"`, "${env:")
	r.expect(capture+"orders missing", "3", namespace+".missing does not exist", "Nothing was changed")
	r.expect(capture+"orders keyless", "3", "keyless", "Nothing was changed")
	r.expect("ottla topic list | grep shop", "1")

	r.expect(capture+"orders unused", "0", "created connector shop\n", "created SQL table unused\n",
		"ottla sql 'SELECT * FROM orders LIMIT 10'")
	r.expect("ottla sql 'SELECT sum(price), max(day) FROM orders'", "0", "12345678901234567.99\t2024-02-29")
	r.expect("ottla sql 'DESCRIBE unused'", "0", "a\tinteger\ttrue\nb\ttext\ttrue\nprice\tnumeric(6,2)\tfalse")
	r.expect("ottla topic describe shop."+namespace+".orders", "0", "compact")

	r.expect(capture+"orders", "0", "connector shop already exists")
	r.expect(capture+"customers", "0", "updated connector shop")
	r.expect("ottla sql 'SELECT name FROM customers'", "0", "Ann")
	exec("DELETE FROM orders WHERE id = 1", "INSERT INTO unused VALUES (1, 'x', 2.5)")
	r.await("ottla sql 'SELECT sum(o.price + u.price) FROM orders o, unused u'", "2.60\n")

	// A compacted topic takes no truncate event, so the connector has to delete the keys.
	exec("TRUNCATE TABLE unused")
	r.await(`ottla sql "SELECT 'rows:', count(*) FROM unused"`, "rows:\t0\n")

	// The command in the error completes a topic that has lost its snapshot.
	topic := "shop." + namespace + ".customers"
	r.run("ottla config set topic " + topic + " cleanup.policy=delete")
	r.await("ottla topic delete-records "+topic+" --before 1", "")
	cure := "ottla connect snapshot shop " + namespace + ".customers"
	r.expect("ottla sql 'SELECT name FROM customers'", "1", "is incomplete", "`ottla connect snapshot ")
	r.run(cure)
	r.expect("ottla sql 'SELECT name FROM customers'", "0", "Ann")
	return r
}

func TestCapturePostgres(t *testing.T) {
	testbed.Require(t)
	pg := testbed.StartPostgres(t)
	pg.Exec("postgres", "CREATE DATABASE shop")
	exec := func(statements ...string) { pg.Exec("shop", statements...) }
	r := captureTables(t, pg.URL("shop"), "public", exec)

	exec(`CREATE TABLE "Notes" (id int PRIMARY KEY, body text)`,
		`INSERT INTO "Notes" SELECT 1, string_agg(md5(i::text), '') FROM generate_series(1, 999) i`,
		"CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY RANGE (id)",
		"CREATE TABLE part PARTITION OF parts DEFAULT", "INSERT INTO parts VALUES (42)")
	capture := "ottla connect capture '" + pg.URL("shop") + "' "
	r.expect(capture+"Notes parts", "0")
	r.expect("ottla sql 'SELECT length(body) + p.id FROM notes, parts p'", "0", "32010")

	// Large values appear later.
	exec("CREATE TABLE later (id int PRIMARY KEY, n int, body text)")
	r.expect(capture+"later", "0")
	exec(`INSERT INTO later SELECT 1, 0, body FROM "Notes"`, "UPDATE later SET n = 77")
	r.await("ottla sql 'SELECT n FROM later'", "77")
	r.expect("ottla topic describe shop.public.later | grep compact", "0")
	r.expect("ottla consume shop.public.later --end | grep unavailable_value", "1")

	// The connector's filters ignore case.
	exec("CREATE TABLE users (id int PRIMARY KEY)", `CREATE TABLE "Users" AS SELECT 1 AS id`,
		`ALTER TABLE "Users" ADD PRIMARY KEY (id)`)
	r.expect(capture+"users", "0")
	r.expect(capture+"users", "0", "already exists")
	r.expect("ottla connect verify shop 2>&1 | grep Users", "1")
	r.expect(capture+"Users", "0", "created topic shop.public.Users")

	r.expect("ottla connect capture '"+pg.URL("postgres")+"' t --name shop", "1", "another class or database")
	r.expect("ottla connect delete shop --yes", "2", "add --drop-slot, or --keep-slot")
	r.expect("ottla connect delete shop --drop-slot",
		"0", "dropped replication slot ottla_shop_", "dropped publication")
	r.expect(capture+"orders", "1", "already has records")
}

func TestCaptureMySQL(t *testing.T) {
	testbed.Require(t)
	for name, start := range map[string]func(testing.TB, ...string) *testbed.MySQL{
		"MySQL": testbed.StartMySQL, "MariaDB": testbed.StartMariaDB,
	} {
		t.Run(name, func(t *testing.T) {
			db := start(t)
			db.Exec("", "CREATE DATABASE shop")
			login, _, _ := strings.Cut(db.DSN("shop"), "@tcp")
			address := "mysql://" + login + "@" + db.Host + ":" + db.Port + "/shop"
			captureTables(t, address, "shop", func(statements ...string) { db.Exec("shop", statements...) })
		})
	}
}

func TestCaptureMongoDB(t *testing.T) {
	testbed.Require(t)
	set := mongobed.Start(t, 1)
	insert := func(collection string, id, total int) {
		document := bson.M{"_id": id, "total": total}
		if _, err := set.Client.Database("shop").Collection(collection).InsertOne(t.Context(), document); err != nil {
			t.Fatal(err)
		}
	}
	insert("orders", 1, 20)
	insert("refunds", 1, 33)
	r := newReader(t, testbed.Ottla(t))
	r.run("ottla serve\n")
	capture := "ottla connect capture '" + set.URI + "' "
	r.expect(capture+"orders", "2", "the URL names no database")
	r.expect(capture+"shop.orders", "0", "created SQL table orders")
	r.expect(capture+"shop.refunds", "0", "updated connector shop")
	r.expect(`ottla sql "SELECT id, document->>'total' FROM refunds"`, "0", "1\t33\n")
	insert("orders", 2, 22)
	r.await(`ottla sql "SELECT sum((document->>'total')::int) FROM orders"`, "42\n")
}

func TestAFailedViewIsReadOnlyOnRequest(t *testing.T) {
	testbed.Require(t)
	testbed.Program(t, "psql")
	r := newReader(t, testbed.Ottla(t))
	r.run("ottla serve\n")
	r.run(`ottla sql "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (41);
		CREATE MATERIALIZED VIEW v AS SELECT sum(id) + 1 AS n FROM t; CREATE MATERIALIZED VIEW w AS SELECT n FROM v"`)
	const psql = "psql postgres://127.0.0.1:5433/ottla "
	r.await(psql+"-c 'SELECT n FROM w'", "42")
	r.run("ottla topic delete t")
	r.await("! "+psql+"-c 'SELECT n FROM w'", "materialized view w has failed")
	r.expect("ottla sql 'SELECT n FROM w'", "1", "SQLSTATE 55000")
	r.expect("ottla sql --allow-stale 'SELECT n FROM w'", "0", "42\n", "warning: materialized view w has failed")
	r.expect(psql+"-c 'SET ottla.allow_stale = on' -c 'SELECT n FROM w'", "0", "42\n")
	r.await("ottla cluster health || true", "view w: it has failed: its input, the view v")
	r.run("ottla topic undelete t")
	r.await(psql+"-c 'SELECT n FROM w'", "42")
}
