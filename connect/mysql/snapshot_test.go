package mysql

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/ottlatest"
)

func TestSmokeParallelSnapshot(t *testing.T) {
	eachServer(t, func(t *testing.T, start func(...string) *server) {
		s := start()
		bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
		threads := map[string]string{"snapshot.max.threads": "3"}
		t.Run("restarts", func(t *testing.T) { parallelWithRestarts(newDatabase(t, s, bootstrap, "many", threads)) })
		t.Run("few_connections", func(t *testing.T) {
			d := newDatabase(t, s, bootstrap, "few", threads)
			d.exec("CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b LIKE a; CREATE TABLE c LIKE a")
			d.exec("INSERT INTO c VALUES (1)")
			for _, user := range []string{"limited@'%'", "limited@localhost"} {
				d.exec("CREATE USER "+user+" IDENTIFIED BY '"+testbed.Password+"' WITH MAX_USER_CONNECTIONS 5",
					"GRANT SELECT, RELOAD, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO "+user)
			}
			d.config["database.user"] = "limited"
			d.expect("c r [1] last")
		})
	})
}

func parallelWithRestarts(d *database) {
	const restarts = 4
	d.exec("CREATE TABLE a (id int PRIMARY KEY, v int); INSERT INTO a VALUES (1, 0)")
	for n := 1; n < 4096; n *= 2 {
		d.exec(fmt.Sprintf("INSERT INTO a SELECT id + %d, 0 FROM a", n))
	}
	for table, rows := range map[string]int{"b": 2, "c": 0, "d": 4096, "e": 4096} {
		d.exec(fmt.Sprintf("CREATE TABLE %[1]s LIKE a; INSERT INTO %[1]s SELECT * FROM a LIMIT %d", table, rows))
	}
	versions := map[string]int32{}
	read := map[string]bool{}
	marks := map[any]int{}
	task := d.start()
	applyNext := func() {
		r := task.Next()
		event := r.Value.(*connect.Struct)
		source := event.Get("source").(*connect.Struct)
		row := event.Get("after").(*connect.Struct)
		key := fmt.Sprint(source.Get("table"), row.Get("id"))
		want := versions[key] + 1
		if event.Get("op") == "r" {
			if read[key] {
				d.Fatalf("the record %s repeats a row", summary(r))
			}
			read[key] = true
			marks[source.Get("snapshot")]++
			want = versions[key]
		}
		if row.Get("v") != want {
			d.Fatalf("got the record %s, want version %d", summary(r), want)
		}
		versions[key] = want
	}
	interleaved := false
	for i := range restarts {
		applyNext()
		d.exec("UPDATE a SET v = v + 1 WHERE id % 1000 = 0; UPDATE e SET v = v + 1 WHERE id % 1000 = 0")
		for range 2700 {
			applyNext()
		}
		d.offsets = task.Stop()
		interleaved = interleaved || strings.Contains(fmt.Sprint(d.offsets), "ahead")
		d.config["snapshot.max.threads"] = fmt.Sprint(1 + i%3)
		task = d.start()
	}
	for marks[cdc.SnapshotLast] == 0 {
		applyNext()
	}
	want := map[any]int{
		cdc.SnapshotFirst: 1, cdc.SnapshotFirstInTable: 3, cdc.SnapshotLastInTable: 3, cdc.SnapshotLast: 1,
		cdc.SnapshotTrue: 3 * (4096 - 2),
	}
	if !maps.Equal(marks, want) {
		d.Errorf("the markers are %v, want %v", marks, want)
	}
	if versions["a1000"] != restarts || versions["e4000"] != restarts {
		d.Errorf("the versions are %d and %d, want %d", versions["a1000"], versions["e4000"], restarts)
	}
	if !interleaved {
		d.Error("no offset had the cursors of two tables")
	}
}

func TestAnAlteredTableRestartsWithoutTheOthers(t *testing.T) {
	var list *cursor
	for _, name := range []string{"c", "b", "a"} {
		list = &cursor{table: cdc.TableID{Name: name}, key: []string{"7"}, ahead: list}
	}
	list = list.restarting(cdc.TableID{Name: "b"}).stored().cursor()
	if got := fmt.Sprint(list.key, list.ahead.key, list.ahead.ahead.key); got != "[7] [] [7]" {
		t.Errorf("the keys are %s", got)
	}
}
