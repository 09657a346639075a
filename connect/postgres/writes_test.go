package postgres

import (
	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/internal/test/wait"
)

// awaitWrite repeats a statement until PostgreSQL accepts it.
func (d *database) awaitWrite(statement string) {
	d.Helper()
	conn := must(pgx.Connect(d.Context(), d.pg.URL(d.name)))
	defer closeConn(d.Context(), conn)
	wait.For(d, "the server accepts "+statement, func() error {
		_, err := conn.Exec(d.Context(), statement)
		return err
	})
}

// A table that loses its key accepts writes again, and its topic catches up once it has a key.
func lostKey(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2)")
	s := d.start(nil)
	d.expect(s, "t r [1] first", "t r [2] last")
	d.exec("ALTER TABLE t DROP CONSTRAINT t_pkey")
	d.awaitWrite("DELETE FROM t WHERE id = 1")
	d.awaitWarning(`are not sent; exclude them, or run: ALTER TABLE "public"."t" REPLICA IDENTITY FULL`)
	d.exec("ALTER TABLE t ADD PRIMARY KEY (id)")
	d.expect(s, "t t", "t r [2] last")
	d.exec("DELETE FROM t")
	d.expect(s, "t d [2]")
}

func lostKeyFiltered(d *database) {
	d.config[autocreateProperty] = "filtered"
	lostKey(d)
}

// partitionsWithoutKey returns the statement that adds a partition, which does not inherit a replica identity.
func partitionsWithoutKey(d *database) string {
	d.exec(`CREATE TABLE t (n int) PARTITION BY LIST (n); CREATE TABLE t_1 PARTITION OF t FOR VALUES IN (1, 2);
		ALTER TABLE t REPLICA IDENTITY FULL; ALTER TABLE t_1 REPLICA IDENTITY FULL; INSERT INTO t VALUES (1), (2)`)
	d.config["table.include.list"] = "public.t"
	d.config["publish.via.partition.root"] = "true"
	return "CREATE TABLE t_3 PARTITION OF t FOR VALUES IN (3)"
}

func keylessPartition(d *database) {
	addPartition := partitionsWithoutKey(d)
	s := d.start(nil)
	d.expect(s, "t r [1] first", "t r [2] last")
	d.exec(addPartition)
	d.awaitWrite("DELETE FROM t WHERE n <> 2")
	d.awaitWarning(`are not sent; exclude them, or run: ALTER TABLE "public"."t_3" REPLICA IDENTITY FULL`)
	d.exec("ALTER TABLE t_3 REPLICA IDENTITY FULL")
	d.expect(s, "t t", "t r [2] last")
}

func autosetPartition(d *database) {
	addPartition := partitionsWithoutKey(d)
	d.config["replica.identity.autoset.values"] = "public.t.*:FULL"
	s := d.start(nil)
	d.expect(s, "t r [1] first", "t r [2] last")
	d.exec(addPartition)
	d.awaitWrite("DELETE FROM t WHERE n <> 2")
	d.expect(s, "t d [1]")
}
