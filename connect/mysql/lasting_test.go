package mysql

import (
	"fmt"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

const convertingProperty = "event.converting.failure.handling.mode"

// With the default configuration, the problem of one table stops no other, and the status names it for
// as long as its topic is wrong.
func TestSmokeLastingWarnings(t *testing.T) {
	eachServer(t, func(t *testing.T, start func(...string) *server) {
		s := start()
		bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
		for name, test := range map[string]func(*database){
			"changed_values": goesOnAtChangedValues,
			"unread_table":   goesOnWithoutRows,
		} {
			t.Run(name, func(t *testing.T) { test(newDatabase(t, s, bootstrap, name, nil)) })
		}
	})
}

// expectNoWarnings checks the first status of a new task.
func (d *database) expectNoWarnings() {
	d.Helper()
	source := d.start()
	wait.Until(d, "the first status", func() bool { return d.host.Progress().Activity != "" })
	if warnings := d.host.Progress().Warnings; len(warnings) > 0 {
		d.Errorf("got the warnings %q", warnings)
	}
	d.offsets = source.Stop()
}

func goesOnAtChangedValues(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY, n date NOT NULL, day date)",
		"INSERT INTO t VALUES (1, '1970-01-02', NULL)")
	d.config["message.key.columns"] = "changed_values.t:id,n,day" // a key has no exact values
	d.enableSignals(1)
	delete(d.config, "snapshot.include.collection.list")
	delete(d.config, "skipped.operations")
	d.offsets = nil
	d.expect("ready r [1]", "t r [1 1 <nil>] last")
	d.exec("SET sql_mode = 'ALLOW_INVALID_DATES'",
		"INSERT INTO t VALUES (2, '0000-00-00', '2023-02-30'), (3, '1970-01-02', NULL)")
	d.oneByOne("t c [2 0 <nil>]", "t c [3 1 <nil>]")
	d.awaitWarning("column changed_values.t.n: a date with a zero month or day")
	d.awaitWarning("column changed_values.t.day: a value became null")

	// A snapshot ends the warning of the column that it reads without a fault.
	d.exec("UPDATE t SET n = '1970-01-03', day = '1970-01-02' WHERE id = 2")
	d.expect("t d [2 0 <nil>]", "t tombstone", "t c [2 2 1]")
	d.exec("SET sql_mode = 'ALLOW_INVALID_DATES'", "UPDATE t SET day = '2023-02-30' WHERE id = 3")
	d.expect("t u [3 1 <nil>]")
	d.exec(d.execute("t"))
	source := d.start()
	for range 4 { // the signal and the rows
		source.Next()
	}
	wait.Until(d, "the end of the snapshot", func() bool {
		return !strings.Contains(fmt.Sprint(source.Offsets()), "ottla_incremental")
	})
	d.offsets = source.Stop()
	if stored := fmt.Sprint(d.offsets); strings.Contains(stored, "t.n:") || !strings.Contains(stored, "t.day:") {
		d.Errorf("the offset is %s", stored)
	}

	d.exec("DELETE FROM t WHERE id = 3")
	d.expect("t d [3 1 <nil>]", "t tombstone")
	d.config["snapshot.mode"] = "always"
	d.expect("ready r [1]", "t r [1 1 <nil>]", "t r [2 2 1] last")
	delete(d.config, "snapshot.mode")
	d.expectNoWarnings()
}

// The snapshot that would correct a topic fails.
func goesOnWithoutRows(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)",
		"CREATE TABLE staged (id int PRIMARY KEY); INSERT INTO staged VALUES (1)",
		"CREATE USER limited IDENTIFIED BY 'secret'",
		"GRANT RELOAD, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO limited",
		"GRANT SELECT ON t TO limited; GRANT SELECT ON staged TO limited")
	d.config["database.user"] = "limited"
	d.config["database.password"] = "secret"
	d.expect("staged r [1]", "t r [1] last")
	d.exec("RENAME TABLE staged TO denied")
	const problem = "the topic of that name lacks its rows; cannot repair the topic of unread_table.denied"
	source := d.start()
	d.awaitWarning(problem)
	d.offsets = source.Stop()
	d.exec("INSERT INTO t VALUES (2)")
	d.expect("t c [2]")
	d.awaitWarning(problem)
}
