package postgres

import (
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
)

// TestOperation has the long scenarios.
func TestSmokeSnapshotAndStream(t *testing.T) {
	const name = "shop"
	pg := testbed.StartPostgres(t)
	pg.Exec("postgres", "CREATE DATABASE "+name)
	d := &database{T: t, pg: pg, name: name, config: configFor(pg, name, "p", name, nil)}
	d.config["decimal.handling.mode"] = "string"
	d.config["skipped.operations"] = "none"
	d.exec("CREATE TABLE orders (id int PRIMARY KEY, item text, price numeric(6,2))",
		"ALTER TABLE orders REPLICA IDENTITY FULL",
		"INSERT INTO orders VALUES (1, 'tea', 12.5), (2, 'Käse', NULL)")

	source := d.start(nil)
	d.expect(source, "orders r [1, tea, 12.50] first", "orders r [2, Käse, null] last")

	d.exec("INSERT INTO orders VALUES (3, 'rice', 0.99)",
		"UPDATE orders SET item = 'coffee' WHERE id = 1",
		"BEGIN; INSERT INTO orders VALUES (4, 'rolled back', 1); ROLLBACK",
		"DELETE FROM orders WHERE id = 2")
	d.expect(source,
		"orders c [3, rice, 0.99]",
		"orders u [1, tea, 12.50] [1, coffee, 12.50]",
		"orders d [2, Käse, null]",
		"orders tombstone")

	// A new task continues at the stored offset, with the changes made while none ran.
	offsets := d.stop(source)
	d.exec("ALTER TABLE orders ADD paid boolean",
		"INSERT INTO orders VALUES (5, 'salt', 2, true)",
		"TRUNCATE orders")
	d.expect(d.start(offsets), "orders c [5, salt, 2.00, true]", "orders t")
}
