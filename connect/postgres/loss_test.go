package postgres

import (
	"io"
	"maps"
	"net"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
)

// These parts of TestOperation cover the ways in which changes could be lost or wrong unnoticed.

func (d *database) problems() []connect.Problem {
	return validate(d.Context(), connecttest.Env(d, properties(), d.config))
}

// problem returns the only problem, which must contain a text.
func (d *database) problem(warning bool, want string) string {
	d.Helper()
	p := d.problems()
	if len(p) != 1 || p[0].Warning != warning || !strings.Contains(p[0].Message, want) {
		d.Fatalf("got the problems %+v, want one with %q and Warning=%t", p, want, warning)
	}
	return p[0].Message
}

// fix runs the statements at the end of a message, which must leave no problem.
func (d *database) fix(message string) {
	d.Helper()
	d.exec(message[strings.LastIndex(message, "run: ")+5:])
	if p := d.problems(); p != nil {
		d.Fatalf("after %s: %v", message, p)
	}
}

const partitionedTable = `CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE t_a PARTITION OF t FOR VALUES FROM (0) TO (10);
	CREATE TABLE t_b PARTITION OF t FOR VALUES FROM (10) TO (20) PARTITION BY RANGE (id); CREATE TABLE t_b1 PARTITION OF t_b DEFAULT; INSERT INTO t VALUES (1)`

func partitions(d *database) {
	d.exec(partitionedTable,
		"CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (PRIMARY KEY (id)) INHERITS (parent)")
	d.config["table.include.list"] = "public.t"
	d.problem(false, "set publish.via.partition.root=true")
	d.config["table.include.list"] = "public.t,public.t_a"
	d.problem(true, "as changes of public.t_b1")
	d.config["table.include.list"] = "public.parent"
	d.problem(true, "as changes of public.child")

	d.exec("CREATE PUBLICATION partitions FOR TABLE t WITH (publish_via_partition_root = true)")
	d.config["table.include.list"] = "public.t_a"
	d.fix(d.problem(false, "as changes of public.t;"))
	d.exec("ALTER PUBLICATION partitions SET TABLE t_a")
	d.config["table.include.list"] = "public.t,public.t_a"
	d.problem(true, "lacks captured tables")
	d.exec("ALTER PUBLICATION partitions ADD TABLE t_b1")
	// which does not change an existing publication
	d.config["table.include.list"] = "public.t"
	d.config["publish.via.partition.root"] = "true"
	d.fix(d.problem(false, "SET (publish_via_partition_root = true)"))
	d.exec("ALTER PUBLICATION partitions SET (publish = 'insert')")
	d.fix(d.problem(true, "does not send all operations"))

	s := d.start(nil)
	d.expect(s, "t r [1] last")
	d.exec("INSERT INTO t VALUES (2), (12)")
	d.expect(s, "t c [2]", "t c [12]")
	if w := d.host.Progress().Warnings; len(w) > 0 {
		d.Errorf("the warnings are %q", w)
	}
}

func newPartition(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (1)")
	d.config["table.include.list"] = "public.t,public.u"
	s := d.start(nil)
	d.expect(s, "u r [1] last")
	d.exec("CREATE TABLE t_new PARTITION OF t DEFAULT; INSERT INTO t VALUES (1)",
		"INSERT INTO u VALUES (2)")
	d.expect(s, "u c [2]")
	d.awaitWarning("changes of public.t are not captured, because the server sends them as changes of public.t_new")
}

// While the snapshot is stopped, an update moves an unread row into space that has been read.
func movedRow(d *database) {
	base := maps.Clone(d.config)
	for name, c := range map[string]struct{ identity, property, value string }{
		"only":        {"FULL", "snapshot.mode", "initial_only"},
		"skipped":     {"FULL", "skipped.operations", "u"},
		"unchanged":   {"FULL", "skip.messages.without.change", "true"},
		"unpublished": {"DEFAULT", "publication.autocreate.mode", "no_tables"},
	} {
		d.config = maps.Clone(base)
		maps.Copy(d.config, map[string]string{
			c.property: c.value, "slot.name": "moved_" + name, "publication.name": name,
		})
		d.exec("DROP TABLE IF EXISTS t; CREATE TABLE t (n int); INSERT INTO t VALUES (0), (1), (2), (3); " +
			"DELETE FROM t WHERE n = 0; ALTER TABLE t REPLICA IDENTITY " +
			c.identity)
		d.exec("VACUUM t")
		offsets := d.oneByOne(nil, "t r [1] first")
		d.exec("UPDATE t SET n = n WHERE n = 3", "SELECT 1 / count(*) FROM t WHERE n = 3 AND ctid = '(0,1)'")
		d.oneByOne(offsets, "t t", "t r [3] first_in_data_collection")
		d.exec(
			"SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = 'moved_"+name+"'",
			"DROP PUBLICATION IF EXISTS "+quote(name),
		)
	}
}

func keyOutsideIdentity(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY, code int NOT NULL); INSERT INTO t VALUES (1, 7)")
	d.config["message.key.columns"] = "public.t:code"
	s := d.start(nil)
	d.expect(s, "t r [1, 7] last")
	d.exec("INSERT INTO t VALUES (2, 8)")
	d.expect(s, "t c [2, 8]")
	const fix = `ALTER TABLE "public"."t" REPLICA IDENTITY FULL;`
	d.awaitWarning(fix)
	d.exec(fix, "DELETE FROM t WHERE id = 1")
	if key := s.Next().Key.(*connect.Struct).Get("code"); key != int32(7) {
		d.Errorf("the key is %v", key)
	}
}

// silencer discards what is written to it once it is silent.
type silencer struct {
	io.Writer
	silent *atomic.Bool
}

func (s silencer) Write(p []byte) (int, error) {
	if s.silent.Load() {
		return len(p), nil
	}
	return s.Writer.Write(p)
}

// A proxy keeps accepting what the task sends, but no longer passes on the server's responses.
func silentServer(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	silent := new(atomic.Bool)
	defer listener.Close()
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			server, err := net.Dial("tcp", net.JoinHostPort(d.pg.Host, d.pg.Port))
			if err != nil {
				_ = client.Close()
				continue
			}
			go func() {
				_, _ = io.Copy(server, client)
				_ = server.Close()
			}()
			go func() {
				_, _ = io.Copy(silencer{client, silent}, server)
				_ = client.Close()
			}()
		}
	}()
	offsets := d.oneByOne(nil, "t r [1] last")
	d.config["database.hostname"], d.config["database.port"], _ = net.SplitHostPort(listener.Addr().String())
	d.config["replication.timeout.ms"] = "5000"
	d.config["database.query.timeout.ms"] = "5000"
	s := d.start(offsets)
	d.exec("INSERT INTO t VALUES (2)")
	d.expect(s, "t c [2]")
	silent.Store(true)
	if _, err := s.Wait(); err == nil || !strings.Contains(err.Error(), "the server sent nothing for 5s") {
		d.Fatalf("the task ended with %v", err)
	}
	d.config["database.query.timeout.ms"] = "10"
	d.fails(offsets, "raise database.query.timeout.ms")
}

func backfill(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY, n int, m int); ALTER TABLE t REPLICA IDENTITY FULL; " +
		"INSERT INTO t VALUES (1, NULL, 1), (2, 2, NULL)")
	d.config["skip.messages.without.change"] = "true"
	offsets := d.oneByOne(nil, "t r [1, null, 1] first", "t r [2, 2, null] last")
	d.exec("UPDATE t SET n = 0 WHERE n IS NULL; DELETE FROM t WHERE m IS NULL; ALTER TABLE t ALTER n SET NOT NULL, ALTER m SET NOT NULL")
	d.expect(d.start(offsets), "t u [1, null, 1] [1, 0, 1]", "t d [2, 2, null]")
}

// With exactly-once delivery, a record without a position would delay the commit.
func heartbeatPosition(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
	d.config["heartbeat.interval.ms"] = "1"
	s := d.start(nil)
	d.expect(s, "t r [1] last")
	if r := s.Next(); brief(r) != "__debezium-heartbeat.p" || r.Position.Offset == nil {
		d.Fatalf("got the record %s at %+v", brief(r), r.Position)
	}
	offsets := d.stop(s)
	d.exec("INSERT INTO t VALUES (2)")
	delete(d.config, "heartbeat.interval.ms")
	d.oneByOne(offsets, "t c [2]")
}

func identityIndex(d *database) {
	d.exec("CREATE TABLE t (id int NOT NULL); CREATE UNIQUE INDEX a ON t (id); CREATE UNIQUE INDEX b ON t (id); INSERT INTO t VALUES (1)")
	d.config["replica.identity.autoset.values"] = "public.t:INDEX a"
	offsets := d.oneByOne(nil, "t r [1] last")
	d.exec("INSERT INTO t VALUES (2)")
	reader := must(pgx.Connect(d.Context(), d.pg.URL(d.name)))
	defer closeConn(d.Context(), reader)
	must(reader.Exec(d.Context(), "BEGIN; SELECT FROM t"))
	offsets = d.oneByOne(offsets, "t c [2]")
	d.config["replica.identity.autoset.values"] = "public.t:INDEX b"
	d.config["snapshot.lock.timeout.ms"] = "10"
	d.fails(offsets, "lock timeout")
}
