package session_test

import (
	"testing"

	"ottla.dev/ottla/ottlatest"
)

func TestInsertIntoATableAssignsByPosition(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.createTopic("t", 1)
	u.create("CREATE TABLE t (id int PRIMARY KEY, n int, name text)",
		"INSERT INTO t SELECT i, i * 10, 'a' || i FROM generate_series(1, 2) i",
		"INSERT INTO t SELECT id + 2 AS x, id FROM t WHERE id = 1",
		"INSERT INTO t SELECT 'by name' AS name, 4 AS id",
		"INSERT INTO t SELECT 5 AS _key, 5 AS id")
	u.expect("error 42702", "INSERT INTO t SELECT n, id FROM t")
	u.expect("error 22003", "INSERT INTO t SELECT 6, 3000000000")
	u.expect("1|10|a1\n2|20|a2\n3|1|NULL\n4|NULL|by name\n5|NULL|NULL", "SELECT * FROM t")
}
