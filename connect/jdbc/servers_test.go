package jdbc

import (
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/test/testbed"
)

func TestSQLite(t *testing.T) {
	sqliteServer().run(t, sinkTests())
	sqliteServer().run(t, convergenceTests())
	sqliteServer().run(t, verifyTests())
	sqliteServer().run(t, sourceTests())
	sqliteServer().run(t, map[string]func(*db){"collisions": caseInsensitiveKeys})
}

func TestPostgres(t *testing.T) {
	pg := testbed.StartPostgres(t)
	s := postgresServer(pg)
	s.run(t, convergenceTests())
	s.run(t, sinkTests())
	s.run(t, verifyTests())
	s.run(t, sourceTests())
	s.run(t, map[string]func(*db){
		"silent": silentServer, "deferred": deferredConstraint, "speed": speed, "limits": postgresLimits,
		"parameters": postgresParameters, "hidden": hiddenValues, "collisions": caseInsensitiveKeys,
		"rounded": roundedKeys, "wider": widerColumns, "tasks": widerInAnotherTask, "foreign": foreignColumns,
		"blocked": blockedWidening, "rights": replicaWithoutTheRight, "layouts": postgresLayouts,
		"identity": identityColumns, "exclusion": otherConstraints, "stateless": withoutTheStateTable,
		"altered": alteredSourceOfADump, "verify_inherited": verifyLeavesOutInheritingTables,
		"advice_renamed": renamedColumnOfADump, "advice_grant": userWithoutCreate, "open": openTransactions,
	})
	t.Run("environment", func(t *testing.T) {
		d := s.open(t, "environment")
		d.url = strings.TrimSuffix(d.url, "&password="+testbed.Password)
		t.Setenv("PGPASSWORD", testbed.Password)
		c, env := d.env(confluentSink)
		d.wantError(connect.Errors(c.Validate(t.Context(), env)), "password authentication failed")
	})
	t.Run("capture", func(t *testing.T) { replicate(t, pg) })
	t.Run("held", func(t *testing.T) { onlyTheTableOfABadRecordWaits(t, pg) })
	t.Run("key_captured", func(t *testing.T) { replicaFollowsKeys(t, pg) })
	t.Run("account", func(t *testing.T) { verifyAccountsForEveryTable(t, pg) })
	outage(s.open(t, "outage"))
}

func TestMySQL(t *testing.T) {
	s := mysqlServer(testbed.StartMySQL(t))
	s.run(t, convergenceTests())
	s.run(t, sinkTests())
	s.run(t, verifyTests())
	s.run(t, sourceTests())
	s.run(t, map[string]func(*db){
		"silent": silentServer, "speed": speed, "tls": verifiesCertificate, "zones": mysqlTimestamps,
		"other": otherDatabase, "clock": sessionClock, "parameters": mysqlParameters, "hidden": hiddenValues,
		"collisions": keyCollisions, "numbers": longNumericKeys, "unique": secondUniqueIndex, "key": publicKey,
		"zero": zeroKey, "rounded": roundedKeys, "wider": widerColumns, "tasks": widerInAnotherTask,
		"foreign": foreignColumns, "attributes": mysqlAttributes, "altered": alteredSourceOfADump,
		"advice_renamed": renamedColumnOfADump, "advice_grant": userWithoutCreate, "open": openTransactions,
	})
	outage(s.open(t, "outage"))
}

// MariaDB has other collations than MySQL.
func TestMariaDB(t *testing.T) {
	s := mysqlServer(testbed.StartMariaDB(t))
	s.run(t, convergenceTests())
	s.run(t, verifyTests())
	s.run(t, map[string]func(*db){
		"rounded": roundedKeys, "wider": widerColumns, "tasks": widerInAnotherTask, "foreign": foreignColumns,
		"attributes": mysqlAttributes, "required": requiredColumns, "nullable": nullableColumns,
		"similar": similarKeys, "collisions": keyCollisions, "parameters": mysqlParameters,
		"unique": secondUniqueIndex, "reading": readingParameters, "quoted": quotedTableNames, "zero": zeroKey,
		"once": insertsOnce, "copies": truncationInEachPartition, "open": openTransactions, "late": lateRows,
		"loaded": snapshotInBulk, "cyclic": cyclicForeignKeys, "triggers": triggersOfACopy, "cascade": cascadingDeletes,
	})
}

func verifiesCertificate(d *db) {
	d.url += "&sslMode=VERIFY_CA"
	c, env := d.env(confluentSink)
	d.wantError(connect.Errors(c.Validate(d.Context(), env)), "certificate")
	d.sink(confluentSink, upserts(), props{
		"connection.serverSslCert": must(d.rows("SELECT concat(@@datadir, 'ca.pem')")),
	}).put(people("t").row(1, "a"))
}

// An instant keeps its meaning in a TIMESTAMP column, whatever the session's time zone is, and a
// zero date is read as the URL specifies.
func mysqlTimestamps(d *db) {
	d.exec("CREATE TABLE t (id bigint PRIMARY KEY, at timestamp NULL)",
		"SET sql_mode = ''; INSERT INTO t VALUES (1, '0000-00-00')")
	t := newTopic("t", field("id", connect.TypeInt64), named("at", semantic(connect.TypeString, "time.ZonedTimestamp")))
	d.sink(debeziumSink, replica(), props{
		"hibernate.connection.sessionVariables": "time_zone='+05:00'",
	}).put(t.event("c", 2, "1970-01-02T00:00:00Z"))
	d.want("SELECT unix_timestamp(at) FROM t WHERE id = 2", "86400")
	_, err := d.source(nil, props{"mode": "incrementing", "incrementing.column.name": "id"}).Wait()
	d.wantError(err, "zeroDateTimeBehavior")
	d.read(d.source(nil, props{"mode": "bulk", "connection.zeroDateTimeBehavior": "CONVERT_TO_NULL"}), 1, 2)
}

// A pattern that does not name a database selects tables of the URL's database only.
func otherDatabase(d *db) {
	d.exec("CREATE TABLE users (id int)", "CREATE DATABASE foreign_db", "CREATE TABLE foreign_db.old_users (id int)")
	for pattern, want := range map[string]string{".*users.*": d.name, `foreign_db\..*`: "foreign_db"} {
		c, env := d.env(confluentSource, props{"mode": "bulk", "table.include.list": pattern})
		tasks := must(c.Tasks(d.Context(), env, 2))
		if len(tasks) != 1 || !strings.Contains(tasks[0]["ottla.tables"], want) {
			d.Errorf("%s selects %v", pattern, tasks)
		}
	}
}

func sessionClock(d *db) {
	d.createEvents()
	for zone, warnings := range map[string]int{"UTC": 1, "Asia/Tokyo": 0} {
		c, env := d.env(confluentSource, props{
			"mode":                        "timestamp",
			"timestamp.column.name":       "created",
			"db.timezone":                 zone,
			"connection.sessionVariables": "time_zone='+09:00'",
		})
		if problems := c.Validate(d.Context(), env); len(problems) != warnings || connect.Errors(problems) != nil {
			d.Errorf("with db.timezone=%s, got the problems %v", zone, problems)
		}
	}
}

// A value that is too large for an index is a bad row, but a sequence that has run out is not.
func postgresLimits(d *db) {
	d.exec("CREATE TABLE t (id bigint PRIMARY KEY, name text UNIQUE, n smallserial)")
	t := people("t")
	w := d.sink(confluentSink, upserts())
	w.Tolerate = true
	large := must(d.rows("SELECT string_agg(md5(n::text), '') FROM generate_series(1, 1000) n"))
	w.put(t.row(1, large), t.row(2, large[:4000]), t.row(3, "c"))
	d.exec("SELECT setval('t_n_seq', 32767)")
	d.wantError(w.try(t.row(4, "d")), "maximum value of sequence")
	d.want("SELECT id FROM t", "3")
	if len(w.Rejected) != 2 {
		d.Errorf("%d records were rejected", len(w.Rejected))
	}
}

func deferredConstraint(d *db) {
	d.exec("CREATE DOMAIN short AS varchar(1)",
		"CREATE TABLE t (id bigint PRIMARY KEY, name short UNIQUE DEFERRABLE INITIALLY DEFERRED)")
	t := people("t")
	w := d.sink(confluentSink, upserts())
	w.Tolerate = true
	w.put(t.row(1, "a"), t.row(2, "a"), t.row(3, "b"), t.row(4, "cut"))
	d.want("SELECT * FROM t ORDER BY id", "1|a 3|b")
}

func outage(d *db) {
	t := people("t")
	w := d.sink(confluentSink, upserts(), props{"max.retries": "2", "retry.backoff.ms": "1"})
	w.Tolerate = true
	w.put(t.row(1, "a"))
	d.stop()
	d.wantError(w.try(t.row(2, "b")), "cannot connect to")
	c, env := d.env(confluentSink)
	if problems := c.Validate(d.Context(), env); len(problems) != 1 || !problems[0].Warning {
		d.Errorf("validation during an outage returned %v", problems)
	}
	d.start()
	w.put(t.row(2, "b"))
	d.want("SELECT name FROM t WHERE id = 2", "b")
	if len(w.Rejected) > 0 {
		d.Errorf("%d records were rejected", len(w.Rejected))
	}
}

// proxy forwards connections to a server. The returned function makes those that exist silent.
func proxy(d *db) (addr string, silence func()) {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	var generation atomic.Int32
	var wg sync.WaitGroup
	d.Cleanup(func() {
		_ = listener.Close()
		wg.Wait()
	})
	forward := func(to, from net.Conn, born int32) {
		defer to.Close()
		buffer := make([]byte, 1<<16)
		for {
			n, err := from.Read(buffer)
			if err != nil {
				return
			} else if generation.Load() != born {
				_, _ = io.Copy(io.Discard, from)
				return
			}
			_, _ = to.Write(buffer[:n])
		}
	}
	wg.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server := must(net.Dial("tcp", d.addr))
			born := generation.Load()
			wg.Go(func() { forward(server, client, born) })
			wg.Go(func() { forward(client, server, born) })
		}
	})
	return listener.Addr().String(), func() { generation.Add(1) }
}

func silentServer(d *db) {
	addr, silence := proxy(d)
	d.url = strings.Replace(d.url, d.addr, addr, 1) + "&socketTimeout=" + d.pick("2", "2000", "")
	t := people("t")
	w := d.sink(confluentSink, upserts())
	w.put(t.row(1, "a"))
	silence()
	w.put(t.row(2, "b"))
	d.want("SELECT count(*) FROM t", "2")
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// speed writes interleaved inserts, updates and deletes, and logs the rate.
func speed(d *db) {
	const keys = 30000
	t := newTopic(
		"t",
		field("id", connect.TypeInt64),
		field("name", connect.TypeString),
		named("amount", connect.DecimalSchema(2)),
		named("at", semantic(connect.TypeInt64, "time.MicroTimestamp")),
	)
	var records []connect.Record
	for id := range keys {
		records = append(
			records,
			t.event("c", id, fmt.Sprint("customer ", id), decimal("1.50"), id),
			t.event("u", id, "updated", decimal("2.50"), id),
		)
		if id%3 == 0 {
			records = append(records, t.event("d", id, nil, nil, nil), t.tombstone(id))
		}
	}
	w := d.sink(debeziumSink, replica())
	all := connecttest.SinkRecords(0, records...)
	start := time.Now()
	cpu := cpuTime()
	for i := 0; i < len(all); i += 2000 {
		if err := w.sink.Put(d.Context(), all[i:min(len(all), i+2000)]); err != nil {
			d.Fatal(err)
		}
	}
	d.Logf("%.0f records per second, %.0f per CPU second of this process",
		float64(len(all))/time.Since(start).Seconds(), float64(len(all))/(cpuTime()-cpu).Seconds())
	d.want("SELECT count(*), sum(amount) FROM t", "20000|50000.00")
}
