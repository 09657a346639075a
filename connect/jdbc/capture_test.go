package jdbc

import (
	"fmt"
	"maps"
	"testing"

	"ottla.dev/ottla/connect/postgres"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

const (
	capturedTable = `CREATE EXTENSION hstore; CREATE TYPE mood AS ENUM ('sad', 'ok');
CREATE TABLE t (id int PRIMARY KEY, i2 int2, i8 int8, f4 real, f8 float8, flag bool, n numeric(12,3), free numeric, s varchar(20), c char(3), raw bytea,
	d date, tm time, tz timetz, ts timestamp, ts3 timestamp(3), at timestamptz, span interval, u uuid, j jsonb, x xml, m mood, bit1 bit, bits bit(10), cash money,
	ip inet, r int4range, h hstore, p point, ci circle, ln line, bx box, pa path, pg polygon, ints int[], words text[], days date[], nums numeric(5,2)[], big text NOT NULL DEFAULT 'it''s',
	score int DEFAULT 7)`
	capturedRows = `INSERT INTO t VALUES (1, -2, 9007199254740993, 0.1, 1e-300, true, -12.345, 1234567890123456789.0123456789, 'é"\', 'a', '\x00ff',
	'0044-03-15 BC', '23:59:59.999999', '10:00:00+00', '12000-01-02 03:04:05.678901', '1969-12-31 23:59:59.999', '2024-03-31 02:30:00.5+02', '3 hours 0.000001 seconds',
	'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '{"a": [1, null]}', '<a>b</a>', 'ok', '1', '0100000011', 12.34, '10.0.0.1/8', '[1,5)', 'a=>"b\"", c=>NULL',
	'(1.5,2)', '<(1,2),3>', '{1,2,3}', '(3,4),(1,2)', '[(1,2),(3,4),(5,0)]', '((0,0),(1,1),(2,0))', '{1,NULL}', '{"a,b","NULL",NULL,"\\"}', '{2024-02-29}', '{1.50}');
INSERT INTO t (id, d, ts, at) VALUES (2, 'infinity', '-infinity', 'infinity'), (3, '-infinity', 'infinity', '-infinity'), (4, NULL, NULL, NULL);
UPDATE t SET score = NULL WHERE id = 2`
	capturedChanges = `INSERT INTO t (id, big, raw, j, ints, words, h) SELECT 5, string_agg(md5(n::text), ''), decode(string_agg(md5(n::text), ''), 'hex'), jsonb_agg(md5(n::text)),
	array_agg(hashint4(n)), array_agg(md5(n::text)), hstore(array_agg(md5(n::text))) FROM generate_series(1, 2000) n;
UPDATE t SET i2 = 7, score = NULL WHERE id = 5; DELETE FROM t WHERE id = 4; UPDATE t SET id = 6 WHERE id = 3`
)

// replicate copies a table with many types and with TOAST values through change capture and a
// worker, into an existing table and into one that the sink creates.
func replicate(t *testing.T, pg *testbed.Postgres) {
	s := postgresServer(pg)
	from := s.open(t, "origin")
	existing := s.open(t, "existing")
	created := s.open(t, "created")
	from.exec(capturedTable, capturedRows)
	existing.exec(capturedTable)
	created.exec("CREATE EXTENSION hstore")
	worker := workertest.Start(
		t,
		testbed.WorkerProperties(ottlatest.NewCluster(t).Bootstrap()[0], "connect"),
		Plugins().With(postgres.Plugins()),
	)
	worker.Put("capture", props{
		"connector.class":              "PostgresConnector",
		"database.hostname":            pg.Host,
		"database.port":                pg.Port,
		"database.user":                testbed.PostgresUser,
		"database.password":            testbed.Password,
		"database.dbname":              "origin",
		"topic.prefix":                 "p",
		"column.propagate.source.type": ".*",
	})
	for _, to := range []*db{existing, created} {
		config := props{
			"connector.class":        "io.debezium.connector.jdbc.JdbcSinkConnector",
			"connection.url":         to.url,
			"topics":                 "p.public.t",
			"collection.name.format": "${source.table}",
		}
		maps.Copy(config, replica())
		worker.Put(to.name, config)
	}
	for _, statement := range []string{"SELECT 1", capturedChanges} {
		from.exec(statement)
		const query = "SELECT left(t::text, 1000), md5(t::text) FROM t ORDER BY id"
		for _, to := range []*db{existing, created} {
			wait.For(t, "the tables are equal", func() error {
				if got, err := to.rows(query); got != must(from.rows(query)) {
					return fmt.Errorf("%s has\n%s (%w), want\n%s", to.name, got, err, must(from.rows(query)))
				}
				return nil
			})
		}
	}
	verifyReplicas(t, worker, existing, created)
}

// verifyReplicas compares the table of replicate with its topic and its copies.
func verifyReplicas(t *testing.T, worker *workertest.Worker, copies ...*db) {
	want := func(connector string, repair bool, summary string) {
		t.Helper()
		if got := worker.Verify(connector, repair); got.Summary() != summary ||
			got.State == connectstatus.VerifyLimited {
			t.Errorf("%s: got %+v, want %s", connector, got, summary)
		}
	}
	want("capture", false, "4 rows are equal")
	for _, to := range copies {
		want(to.name, false, "4 rows are equal")
		to.exec(`UPDATE t SET j = '[]', h = 'a=>b' WHERE id = 5; UPDATE t SET nums = '{1.51}' WHERE id = 1`)
		want(to.name, false, "2 rows are equal; 2 keys differ")
		want(to.name, true, "4 rows are equal; 2 keys were repaired")
	}
}
