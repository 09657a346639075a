package mysql

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

func startMariaDB(t *testing.T, options ...string) *server {
	options = append([]string{"--default-time-zone=+00:00"}, options...)
	return &server{MySQL: testbed.StartMariaDB(t, options...), mariaDB: true}
}

func TestMariaDB(t *testing.T) {
	s := startMariaDB(t)
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	run := func(name string, test func(*database)) {
		t.Run(name, func(t *testing.T) { test(newDatabase(t, s, bootstrap, name, nil)) })
	}
	run("every_record", resumesInMariaDBGroups)
	run("by_position", func(d *database) {
		d.config["gtid.ignore.on.recovery"] = "true"
		resumesInMariaDBGroups(d)
	})
	run("snapshot", resumesSnapshot)
	run("types", convertsMariaDBTypes)
	run("retention", warnsOfShortRetention)
	run("objects", handlesMariaDBObjects)
	run("domains", followsDomains)
	run("validation", validatesMariaDB)
	run("never", startsAtOldestLog)
	run("purged", func(d *database) {
		d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
		d.expect("t r [1] last")
		d.exec("INSERT INTO t VALUES (2)")
		d.purge()
		d.expectFailure("purged", "snapshot.mode=when_needed")
	})
}

func resumesInMariaDBGroups(d *database) {
	d.exec("CREATE TABLE a (id int PRIMARY KEY, x int); CREATE TABLE b (id int PRIMARY KEY); INSERT INTO b VALUES (0)")
	d.oneByOne("b r [0] last")
	d.config["provide.transaction.metadata"] = "true"
	d.config["include.schema.changes"] = "true"
	defer d.exec("SET GLOBAL log_bin_compress = OFF")
	for i, compression := range []string{"OFF", "ON"} {
		d.exec("SET GLOBAL log_bin_compress_min_len = 10, GLOBAL log_bin_compress = "+compression, fmt.Sprintf(
			"BEGIN; INSERT INTO a VALUES (1, %d), (2, NULL); UPDATE a SET id = 3 WHERE id = 2; DELETE FROM a; COMMIT",
			i))
		d.config["include.query"] = "true"
		d.oneByOne("BEGIN <nil>", fmt.Sprintf("a c [1 %d]", i), "a c [2 <nil>]", "a d [2 <nil>]", "a tombstone")
		d.config["include.query"] = "false"
		d.oneByOne("a c [3 <nil>]", fmt.Sprintf("a d [1 %d]", i), "a tombstone", "a d [3 <nil>]", "a tombstone",
			"END 6")
	}
	d.config[divergenceProperty] = "warn" // so that no snapshot follows the swap
	d.exec("FLUSH BINARY LOGS; RENAME TABLE a TO c, b TO a, c TO b; INSERT INTO a VALUES (1)",
		"CREATE TABLE n AS SELECT id FROM a WHERE id = 1; INSERT INTO b VALUES (5, 6)")
	d.oneByOne("RENAME TABLE a TO c", "RENAME TABLE b TO a", "RENAME TABLE c TO b", "BEGIN <nil>", "a c [1]", "END 1",
		"BEGIN <nil>", "CREATE TABLE `n` (\n  `id` int(11) NOT NULL\n)", "n c [1]", "END 1",
		"BEGIN <nil>", "b c [5 6]", "END 1")
	d.exec("XA START 'x'; INSERT INTO a VALUES (8), (9); XA END 'x'; XA PREPARE 'x'; XA COMMIT 'x'",
		"SET binlog_alter_two_phase = ON; ALTER TABLE a ADD y int; INSERT INTO a VALUES (10, 1)")
	d.oneByOne("BEGIN <nil>", "a c [8]", "a c [9]", "END 2", "ALTER TABLE a ADD y int", "BEGIN <nil>", "a c [10 1]")
}

// The snapshot has the server's text of each value, and the stream must have the same.
func convertsMariaDBTypes(d *database) {
	const columns = " (id int AUTO_INCREMENT PRIMARY KEY, u uuid, a4 inet4, a6 inet6, j json, " +
		"v varchar(255) COMPRESSED, t text COMPRESSED CHARSET latin1, b blob COMPRESSED)"
	uuids := []string{
		"123e4567-e89b-12d3-a456-426655440000", "9b2f1c0e-5a6d-4c3b-8e7f-0a1b2c3d4e5f",
		"018f3b5e-7c00-7abc-9def-000000000000", "00000000-0000-0000-0000-000000000000",
	}
	var rows []string
	// These are all places of groups of zeros, with and without the mark of a mapped IPv4 address.
	for n := range 512 {
		groups := make([]string, 8)
		for i := range groups {
			groups[i] = fmt.Sprintf("%x", (n>>i&1)*[]int{0x100, 0xffff}[n>>8])
		}
		rows = append(rows, fmt.Sprintf(
			`(NULL, '%s', '10.%d.0.0', '%s', '{"é": [%[2]d, 1.0]}', REPEAT('v', %[2]d), REPEAT('é', %[2]d), REPEAT('b', %[4]d))`,
			uuids[n%len(uuids)], n%256, strings.Join(groups, ":"), 3*n))
	}
	d.exec("CREATE TABLE a"+columns, "INSERT INTO a VALUES "+strings.Join(rows, ", "))
	source := d.start()
	next := func() string {
		return fmt.Sprint(source.Next().Value.(*connect.Struct).Get("after").(*connect.Struct).Values)
	}
	var queried []string
	for range rows {
		queried = append(queried, next())
	}
	for i, wrapped := range []string{"OFF", "ON"} {
		d.exec("SET column_compression_zlib_wrap = "+wrapped, fmt.Sprint("CREATE TABLE b", i, columns),
			fmt.Sprintf("INSERT INTO b%d VALUES %s", i, strings.Join(rows, ", ")))
		for _, want := range queried {
			if got := next(); got != want {
				d.Fatalf("the stream has %.200s, and the snapshot %.200s", got, want)
			}
		}
	}
}

func handlesMariaDBObjects(d *database) {
	d.exec("CREATE SEQUENCE s NOCACHE; CREATE TABLE t (id int PRIMARY KEY, x text, UNIQUE (x))",
		"INSERT INTO t VALUES (NEXTVAL(s), 'a')")
	d.expect("t r [1 a] last")
	d.exec("INSERT INTO t VALUES (NEXTVAL(s), 'b'); UPDATE t SET x = 'c' WHERE id = 1; DROP SEQUENCE s")
	d.expect("t c [2 b]", "t u [1 c]")

	beforeVersioning := d.offsets
	d.exec("CREATE TABLE v (id int PRIMARY KEY, since timestamp(6) AS ROW START, until timestamp(6) AS ROW END, " +
		"PERIOD FOR SYSTEM_TIME (since, until)) WITH SYSTEM VERSIONING; INSERT INTO v (id) VALUES (1)")
	problems := fmt.Sprint(validate(d.Context(), d.env()))
	if !strings.Contains(problems, "objects.v is system-versioned") {
		d.Errorf("got the problems %s", problems)
	}
	d.expectSuspension("objects.v", "system-versioned")
	d.offsets = beforeVersioning
	d.config[divergenceProperty] = "fail"
	d.expectFailure("system-versioned")
	delete(d.config, divergenceProperty)

	d.config["table.exclude.list"] = "objects.v"
	d.exec("SET GLOBAL mysql56_temporal_format = OFF; CREATE TABLE old (at datetime(3))",
		"SET GLOBAL mysql56_temporal_format = ON; INSERT INTO old VALUES (NOW(3))")
	d.expectSuspension("objects.old", "format of MariaDB 5.3")
}

// expectSuspension runs the connector until it has suspended a table for a cause.
func (d *database) expectSuspension(table, cause string) {
	d.Helper()
	source := d.start()
	d.awaitWarning(table + " is suspended")
	d.awaitWarning(cause)
	d.offsets = source.Stop()
}

// The sequence numbers of a domain go back, as on a replica with a write of its own.
func followsDomains(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY, a int); INSERT INTO t VALUES (0, 0)")
	d.expect("t r [0 0] last")
	d.config["gtid.source.excludes"] = "8"
	d.exec("SET gtid_domain_id = 7, server_id = 2, gtid_seq_no = 100; INSERT INTO t VALUES (1, 0)",
		"ALTER TABLE t ADD b int", "SET server_id = 3, gtid_seq_no = 10; INSERT INTO t VALUES (2, 0, 0)",
		"ALTER TABLE t ADD c int; INSERT INTO t VALUES (3, 0, 0, 0), (4, 0, 0, 0)",
		"SET gtid_domain_id = 8; INSERT INTO t (id) VALUES (5)",
		"SET gtid_domain_id = 0, server_id = 1; INSERT INTO t (id) VALUES (6)")
	d.oneByOne("t c [1 0]", "t c [2 0 0]", "t c [3 0 0 0]", "t c [4 0 0 0]", "t c [6 <nil> <nil> <nil>]")
}

func validatesMariaDB(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)",
		"CREATE USER weak IDENTIFIED BY 'secret'; GRANT INSERT ON t TO weak; SET GLOBAL binlog_format = MIXED")
	d.config["database.user"] = "weak"
	d.config["database.password"] = "secret"
	for _, p := range validate(d.Context(), d.env()) {
		_, remedy, _ := strings.Cut(p.Message, "run: ")
		statement, _, _ := strings.Cut(remedy, ";")
		d.exec(statement)
	}
	d.expect("t r [1] last")
	d.exec("INSERT INTO t VALUES (2)")
	d.expect("t c [2]")
	d.config["database.ssl.mode"] = "trust" // the server has no certificate
	d.expectFailure("cannot connect to MariaDB", "TLS")
	delete(d.config, "database.ssl.mode")
	d.server = &server{MySQL: d.server.MySQL}
	d.expectFailure("the server is MariaDB", mariaDBClass)
}

func TestMariaDBFailover(t *testing.T) {
	primary := startMariaDB(t)
	replica := startMariaDB(t, "--server-id=2", "--log-bin=other")
	replica.Exec("", fmt.Sprintf("CHANGE MASTER TO master_host = '%s', master_port = %s, master_user = '%s', "+
		"master_password = '%s', master_use_gtid = slave_pos; START SLAVE",
		primary.Host, primary.Port, testbed.MySQLUser, testbed.Password))
	d := newDatabase(t, primary, ottlatest.NewCluster(t).Bootstrap()[0], "shop", nil)
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
	d.expect("t r [1] last")
	replicated := d.offsets
	d.exec("ALTER TABLE t ADD v int; INSERT INTO t VALUES (2, 0)")
	d.expect("t c [2 0]")
	replica.value("SELECT MASTER_GTID_WAIT('" + primary.value("SELECT @@gtid_binlog_pos") + "', 60)")
	replica.Exec("", "STOP SLAVE")
	d.exec("INSERT INTO t VALUES (3, 0); INSERT INTO t VALUES (4, 0)")
	d.expect("t c [3 0]", "t c [4 0]")

	// The promoted replica gives its own transactions the sequence numbers of those that it lacks.
	d.server = replica
	d.config["database.port"] = replica.Port
	d.exec("INSERT INTO t VALUES (5, 0); INSERT INTO t VALUES (6, 0); INSERT INTO t VALUES (7, 0)")
	d.expectFailure("a lagging replica", "snapshot.mode=when_needed")
	d.offsets = replicated
	d.oneByOne("t c [2 0]", "t c [5 0]", "t c [6 0]", "t c [7 0]")
}

func TestMariaDBHistoryUpToOffset(t *testing.T) {
	for _, c := range []struct {
		record, offset string
		want           bool
	}{
		{`"gtids":"0-1-4"`, `"gtids":"0-1-5"`, true},
		{`"gtids":"0-1-5"`, `"gtids":"0-1-5"`, false}, // the server sends the statement again
		{`"gtids":"0-1-5"`, `"gtids":"1-1-1,0-1-5"`, true},
		{`"gtids":"0-1-4,1-1-1"`, `"gtids":"0-1-5"`, false},
		{`"gtids":"0-1-4"`, `"gtids":"0-2-5"`, true},
		{`"gtids":"0-2-9"`, `"gtids":"0-1-5","ottla_earlier_gtids":"0-2-9"`, true},
		{`"gtids":"0-1-5"`, `"gtids":"0-2-9","ottla_earlier_gtids":"0-1-4"`, false},
	} {
		const file = `"file":"b.1",`
		if offsetOf(file+c.offset).includes(offsetOf(file+c.record), true) != c.want {
			t.Errorf("the offset %s includes %s: got %t", c.offset, c.record, !c.want)
		}
	}
}
