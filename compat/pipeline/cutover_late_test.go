package pipeline_test

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
)

// hold runs a statement in a transaction, which stays open until the result is called.
func (c copyRig) hold(database, statement string) (release func()) {
	conn, err := pgx.Connect(c.Context(), c.pg.URL(database))
	if err == nil {
		_, err = conn.Exec(c.Context(), "BEGIN; "+statement)
	}
	if err != nil {
		c.Fatal(err)
	}
	return func() {
		if _, err := conn.Exec(c.Context(), "ROLLBACK"); err != nil {
			c.Fatal(err)
		}
		_ = conn.Close(c.Context())
	}
}

func TestCutoverCanBeRepeatedAfterAWriteDuringItsFinalSteps(t *testing.T) {
	suite.Slow(t)
	c := newRigWithRoles(t, testbed.StartPostgres(t),
		`SET ROLE app; CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1), (2);
		CREATE MATERIALIZED VIEW total AS SELECT 1 AS n; GRANT SELECT ON orders TO capture;
		CREATE PUBLICATION shop FOR TABLE orders WITH (publish_via_partition_root)`)
	c.restoreSchema()
	c.pg.Exec("shop", "SET ROLE app", "ALTER TABLE orders ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
		"SELECT lo_from_bytea(70001, 'first')", "GRANT SELECT ON LARGE OBJECT 70001 TO capture")
	c.expect(c.capture+c.to, "0")
	const command = cutover + "--complete-schema"
	release := c.hold("shop", "SELECT lo_put(70001, 0, 'open')")
	c.expect(command, "3", "writes to pg_largeobject")
	release()

	// The refresh of the view is the last of the final steps, and waits for a reader.
	interfere := func(write string) (_ *process.Process, release func()) {
		release = c.hold("replica", "SELECT pg_get_viewdef('total'); EXPLAIN SELECT * FROM total")
		running := testbed.Start(t, c.shell("exec "+command))
		c.await(c.query("replica", "SELECT count(*) FROM pg_locks WHERE NOT granted AND relation = 'total'::regclass"),
			"[1]")
		c.pg.Exec("shop", write)
		return running, release
	}
	const isForced = "SELECT relforcerowsecurity FROM pg_class WHERE relname = 'orders'"
	for _, late := range [][2]string{
		{"SELECT lo_put(70001, 0, 'later')", "its large objects have changed"},
		{"DELETE FROM orders WHERE id = 1", "new changes of public.orders"},
	} {
		running, release := interfere(late[0])
		release()
		if err := running.Wait(); err == nil || !strings.Contains(running.Output(), late[1]) {
			t.Fatalf("after %s, the command has ended with %v:\n%s", late[0], err, running.Output())
		}
		c.expect(c.query("replica", isForced), "0", "[f]")
		c.await(c.copied("SELECT * FROM orders"), "")
	}

	running, release := interfere("INSERT INTO orders VALUES (3)")
	running.Kill()
	release()
	c.expect(command, "0", "resumed connector shop-to-replica", "the cut-over is finished")
	c.expect(c.copied("SELECT *, encode(lo_get(70001), 'escape'), ("+isForced+") FROM orders ORDER BY id"), "0",
		"[2|later|t 3|later|t]")
}
