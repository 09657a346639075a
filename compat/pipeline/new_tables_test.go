package pipeline_test

import (
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
)

func TestANewTableOfPostgresAppearsWithoutACommand(t *testing.T) {
	c := newCopyRig(t, "CREATE EXTENSION citext", "CREATE SCHEMA archive", "CREATE DOMAIN email AS citext",
		"CREATE TABLE archive.orders (id int PRIMARY KEY)", "INSERT INTO archive.orders VALUES (7)",
		"CREATE TABLE users (id int PRIMARY KEY, mail email, ip inet, code char(2), at timestamptz, note text, "+
			"codes char(2)[], bits varbit)",
		"CREATE TABLE unwanted (id int PRIMARY KEY)")
	c.expect(c.capture+c.to, "0", "created SQL table orders for archive.orders\n", "created SQL table users\n")
	c.pg.Exec("shop", "INSERT INTO users (id, mail, ip) VALUES (777, 'A', '9.0.0.1')")
	c.await(`ottla sql "SELECT id FROM users WHERE mail = 'a' AND ip < '10.0.0.1'"`, "777")
	c.expect(`ottla sql "SELECT id FROM users ORDER BY bits"`, "1", "the column bits of public.users")
	c.run("ottla sql 'DROP TABLE unwanted'")

	c.pg.Exec("shop", "CREATE TABLE orders (id int PRIMARY KEY)")
	c.await("ottla sql \"SELECT 'rows:', count(*) FROM orders\"", "rows:\t0\n")
	c.await(c.query("replica", "SELECT count(*) FROM public.orders"), "[0]")
	c.expect("ottla topic describe shop.public.orders", "0", "compact")
	c.expect("ottla sql 'SELECT id * 6 FROM archive.orders'", "0", "42")
	c.expect("ottla sql 'SELECT * FROM unwanted'", "1")

	// The table is still empty, so no record has the new column.
	c.pg.Exec("shop", "ALTER TABLE orders ADD buyer citext")
	c.await(`! ottla sql "SELECT replace(buyer, 'a', '') FROM orders"`, "the column buyer of public.orders")
	c.pg.Exec("shop", "INSERT INTO orders VALUES (1, 'Ann')")
	c.await(c.query("replica", "SELECT * FROM public.orders"), "[1|Ann]")
}

func TestANewTableOfMySQLAppearsWithoutACommand(t *testing.T) {
	testbed.Require(t)
	for name, start := range map[string]func(testing.TB, ...string) *testbed.MySQL{
		"MySQL": testbed.StartMySQL, "MariaDB": testbed.StartMariaDB,
	} {
		t.Run(name, func(t *testing.T) {
			db := start(t)
			db.Exec("", "CREATE DATABASE shop", "CREATE DATABASE archive",
				"CREATE TABLE shop.orders (id int PRIMARY KEY)", "INSERT INTO shop.orders VALUES (41)",
				"CREATE TABLE archive.orders (id int PRIMARY KEY)", "INSERT INTO archive.orders VALUES (1)")
			login, _, _ := strings.Cut(db.DSN("shop"), "@tcp")
			r := newReader(t, testbed.Ottla(t))
			r.run("ottla serve\n")
			url := "mysql://" + login + "@" + db.Host + ":" + db.Port + "/shop"
			r.expect("ottla connect capture '"+url+"' '*' archive.orders --name db",
				"0", "created SQL table orders\n", "created SQL table archive_orders for archive.orders\n")
			r.expect("ottla sql 'SELECT s.id + a.id FROM shop.orders s, archive.orders a'", "0", "42")

			db.Exec("shop", "CREATE TABLE users (id int PRIMARY KEY, mail varchar(9) COLLATE utf8mb4_general_ci)")
			db.Exec("shop", "INSERT INTO users VALUES (7, 'A ')")
			r.await(`ottla sql "SELECT id * 111 FROM shop.users WHERE mail = 'a'"`, "777")
		})
	}
}
