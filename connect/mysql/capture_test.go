package mysql

import (
	"testing"

	"ottla.dev/ottla/ottlatest"
)

// TestOperation has the long scenarios.
func TestSmokeSnapshotAndBinlog(t *testing.T) {
	server := startServer(t)
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	d := newDatabase(t, server, bootstrap, "shop", map[string]string{"decimal.handling.mode": "string"})
	d.exec("CREATE TABLE orders (id int PRIMARY KEY, item varchar(20), price decimal(6,2))",
		"INSERT INTO orders VALUES (1, 'tea', 12.5), (2, 'Käse', NULL)")
	d.expect("orders r [1 tea 12.50]", "orders r [2 Käse <nil>] last")

	// Each call of expect starts a new task, which continues at the stored offset.
	d.exec("INSERT INTO orders VALUES (3, 'rice', 0.99)",
		"UPDATE orders SET item = 'coffee' WHERE id = 1",
		"BEGIN; INSERT INTO orders VALUES (4, 'rolled back', 1); ROLLBACK",
		"DELETE FROM orders WHERE id = 2",
		"ALTER TABLE orders ADD quantity int",
		"INSERT INTO orders VALUES (5, 'salt', 2, 7)")
	d.expect(
		"orders c [3 rice 0.99]",
		"orders u [1 coffee 12.50]",
		"orders d [2 Käse <nil>]",
		"orders tombstone",
		"orders c [5 salt 2.00 7]")

	// This task knows the new column only from the schema history.
	d.exec("UPDATE orders SET quantity = 8 WHERE id = 5")
	d.expect("orders u [5 salt 2.00 8]")
}
