package mysql

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/ottlatest"
)

func TestSmokeXATransactions(t *testing.T) {
	bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
	run := func(s *server, name string, test func(*database)) {
		t.Run(name, func(t *testing.T) {
			d := newDatabase(t, s, bootstrap, name, nil)
			d.exec("CREATE TABLE t (id int PRIMARY KEY, v longtext); INSERT INTO t (id) VALUES (0)")
			d.expect("t r [0 <nil>] last")
			test(d)
		})
	}
	runAll := func(s *server, prefix string) {
		run(s, prefix+"_outcomes", writesXAAtCommit)
		run(s, prefix+"_restarts", keepsXAAcrossRestarts)
		run(s, prefix+"_large", rereadsLargeXA)
		run(s, prefix+"_purged", warnsOfPurgedXA)
	}
	mariaDB := startMariaDB(t)
	runAll(mariaDB, "mariadb")
	run(mariaDB, "mariadb_failover", findsXAByGTID)
	run(mariaDB, "mariadb_real", keepsRealValues)
	s := startServer(t)
	runAll(s, "gtids")
	run(s, "gtids_failover", findsXAByGTID)
	run(s, "gtids_real", keepsRealValues)
	s.disableGTIDs()
	runAll(s, "files")
}

// prepare returns the session of a prepared XA transaction.
func (d *database) prepare(xid, statements string) *sql.DB {
	session := d.connect()
	must(session.Exec(fmt.Sprintf("XA START '%s'; %s; XA END '%[1]s'; XA PREPARE '%[1]s'", xid, statements)))
	return session
}

// passPrepared stores an offset after a prepared transaction that inserts the row 1.
func (d *database) passPrepared() *sql.DB {
	session := d.prepare("x", "INSERT INTO t (id) VALUES (1)")
	d.exec("INSERT INTO t (id) VALUES (2)")
	d.expect("t c [2 <nil>]")
	return session
}

func (d *database) expectNoStoredWarnings() {
	d.Helper()
	for _, text := range d.offsets {
		if strings.Contains(text, "ottla_warnings") {
			d.Errorf("got the offset %s", text)
		}
	}
}

func writesXAAtCommit(d *database) {
	source := d.start()
	a := d.prepare("a", "INSERT INTO t (id) VALUES (1)")
	b := d.prepare("b", "DELETE FROM t WHERE id = 0")
	c := d.prepare("c", "INSERT INTO t (id) VALUES (3)")
	d.exec("XA START 'd'; INSERT INTO t (id) VALUES (4); XA END 'd'; XA COMMIT 'd' ONE PHASE")
	must(c.Exec("XA COMMIT 'c'"))
	must(b.Exec("XA ROLLBACK 'b'"))
	must(a.Exec("XA COMMIT 'a'"))
	must(d.prepare("b", "UPDATE t SET v = 'b' WHERE id = 0").Exec("XA COMMIT 'b'"))
	d.expectFrom(source, "t c [4 <nil>]", "t c [3 <nil>]", "t c [1 <nil>]", "t u [0 b]")

	// Readers tell changes apart by their position and their row.
	must(d.prepare("e", "INSERT INTO t (id) VALUES (5); INSERT INTO t (id) VALUES (6)").Exec("XA COMMIT 'e'"))
	for want := range int32(2) {
		if row := source.Next().Value.(*connect.Struct).Get("source").(*connect.Struct).Get("row"); row != want {
			d.Errorf("got source.row %v, want %d", row, want)
		}
	}
	d.offsets = source.Stop()
	d.expectNoStoredWarnings()
}

func keepsXAAcrossRestarts(d *database) {
	d.config["provide.transaction.metadata"] = "true"
	a := d.prepare("a", "INSERT INTO t (id) VALUES (1), (2); DELETE FROM t WHERE id = 1")
	b := d.prepare("b", "INSERT INTO t (id) VALUES (3)")
	d.exec("FLUSH BINARY LOGS",
		"XA START 'c'; INSERT INTO t (id) VALUES (4), (5); XA END 'c'; XA COMMIT 'c' ONE PHASE")
	d.oneByOne("BEGIN <nil>", "t c [4 <nil>]", "t c [5 <nil>]", "END 2")
	must(b.Exec("XA ROLLBACK 'b'"))
	must(a.Exec("XA COMMIT 'a'"))
	d.exec("INSERT INTO t (id) VALUES (6)")
	d.oneByOne("BEGIN <nil>", "t c [1 <nil>]", "t c [2 <nil>]", "t d [1 <nil>]", "t tombstone", "END 3",
		"BEGIN <nil>", "t c [6 <nil>]")
	d.expectNoStoredWarnings()
	for _, text := range d.offsets {
		if strings.Contains(text, "ottla_xa") {
			d.Errorf("got the offset %s", text)
		}
	}
}

func rereadsLargeXA(d *database) {
	d.config["column.exclude.list"] = d.name + ".t.v"
	const rows = 5
	var inserts, want []string
	for id := 1; id <= rows; id++ {
		inserts = append(inserts, fmt.Sprintf("INSERT INTO t VALUES (%d, REPEAT('v', %d))", id, maxHeldBytes/(rows-1)))
		want = append(want, fmt.Sprintf("t c [%d]", id))
	}
	source := d.start()
	must(d.prepare("x", strings.Join(inserts, "; ")).Exec("XA COMMIT 'x'"))
	d.exec("INSERT INTO t (id) VALUES (9)")
	d.expectFrom(source, append(want, "t c [9]")...)
	source.Stop()
}

func warnsOfPurgedXA(d *database) {
	session := d.passPrepared()
	for partition, text := range d.offsets { // a server may keep the file of a prepared transaction
		var o offset
		must(0, json.Unmarshal([]byte(text), &o))
		o.prepared[0].start.file += "0"
		d.offsets[partition] = string(must(json.Marshal(o)))
	}
	must(session.Exec("XA COMMIT 'x'"))
	d.exec("INSERT INTO t (id) VALUES (3)")
	source := d.start()
	d.expectFrom(source, "t c [3 <nil>]")
	d.awaitWarning("an XA transaction that the binary log no longer has may have changed rows of " + d.name + ".t")
	source.Stop()
}

// findsXAByGTID has an offset whose transaction was prepared on another server.
func findsXAByGTID(d *database) {
	session := d.passPrepared()
	for partition, text := range d.offsets {
		var o offset
		must(0, json.Unmarshal([]byte(text), &o))
		o.prepared[0].start.serverUUID = "other"
		o.prepared[0].start.file = "other.000001"
		d.offsets[partition] = string(must(json.Marshal(o)))
	}
	must(session.Exec("XA COMMIT 'x'"))
	d.expect("t c [1 <nil>]")
}

func keepsRealValues(d *database) {
	d.exec("CREATE TABLE r (id int PRIMARY KEY, a real); SET sql_mode = 'REAL_AS_FLOAT'; ALTER TABLE r ADD b real",
		"INSERT INTO r VALUES (1, 0.123456789012, 1.1), (2, 1e300, 16777216)")
	d.oneByOne("r c [1 0.123456789012 1.1]", "r c [2 1e+300 1.6777216e+07]")
}

func TestStoredXAOfVersion1(t *testing.T) {
	o := offsetOf(`"file":"b.1","pos":100,"ottla_xa":"{\"position\":{\"file\":\"b.2\",\"pos\":90},` +
		`\"prepared\":[{\"xid\":\"X'61',X'',1\",\"start\":{\"file\":\"b.1\",\"pos\":100}}]}"`)
	if o.String() != "b.2:90" || len(o.prepared) != 1 || o.prepared[0].xid != "X'61',X'',1" {
		t.Errorf("got %+v", o)
	}
}

func TestOffsetStaysAtTheOldestPreparedXAForOtherReaders(t *testing.T) {
	o := offsetOf(`"file":"b.2","pos":90,"event":3,"gtids":"U:1-9","ottla_repairs":"{}"`)
	for i := range 1000 {
		start := offsetOf(fmt.Sprintf(`"file":"b.1","pos":%d,"gtids":"U:1-4"`, 100+i))
		o.prepared = append(o.prepared, &xaTransaction{xid: fmt.Sprint(i), start: start})
	}
	text := must(json.Marshal(o))
	var usual storedOffset
	must(0, json.Unmarshal(text, &usual))
	if usual.File != "b.1" || usual.Pos != 100 || usual.Event != 0 || len(text) > maxStoredXABytes {
		t.Errorf("got %d bytes: %.200s", len(text), text)
	}

	var read offset
	must(0, json.Unmarshal(text, &read))
	same := func(a, b *xaTransaction) bool { return a.xid == b.xid && a.start.String() == b.start.String() }
	if read.String() != "b.2:90" || read.event != 3 || read.gtids != o.gtids || read.repairs != "{}" ||
		!slices.EqualFunc(read.prepared[:100], o.prepared[:100], same) {
		t.Errorf("got %+v", read)
	}

	usual.Pos = 4
	must(0, json.Unmarshal(must(json.Marshal(usual)), &read))
	if read.String() != "b.1:4" || read.prepared != nil {
		t.Errorf("a user's position became %s with %d transactions", read, len(read.prepared))
	}
}
