package postgres

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/test/testbed"
)

func TestSmokeParallelSnapshot(t *testing.T) {
	pg := testbed.StartPostgres(t)
	for name, test := range map[string]func(*database){
		"restarts":        parallelWithRestarts,
		"one_state":       parallelSeesOneState,
		"waiting_lock":    parallelBehindWaitingLock,
		"few_connections": parallelWithFewConnections,
	} {
		t.Run(name, func(t *testing.T) {
			pg.Exec("postgres", "CREATE DATABASE "+name)
			config := configFor(pg, name, "p", name, map[string]string{"snapshot.max.threads": "2"})
			d := &database{T: t, pg: pg, name: name, config: config}
			for _, table := range []string{"a", "b", "c"} {
				d.exec(fmt.Sprintf("CREATE TABLE %[1]s (id int PRIMARY KEY, v int); "+
					"INSERT INTO %[1]s SELECT i, 0 FROM generate_series(1, %d) i", table, parallelRows))
			}
			d.exec("CREATE TABLE empty (id int PRIMARY KEY)")
			test(d)
		})
	}
}

const parallelRows = 4000

// snapshotCopy applies the records of tables whose column v only grows.
type snapshotCopy struct {
	*testing.T
	rows  map[string]int32
	read  map[string]bool
	marks map[any]int
}

func newSnapshotCopy(t *testing.T) *snapshotCopy {
	return &snapshotCopy{t, map[string]int32{}, map[string]bool{}, map[any]int{}}
}

func (c *snapshotCopy) isComplete() bool { return c.marks[cdc.SnapshotLast] > 0 }

func (c *snapshotCopy) apply(r connect.SourceRecord) {
	event := r.Value.(*connect.Struct)
	source := event.Get("source").(*connect.Struct)
	row := event.Get("after").(*connect.Struct)
	key := fmt.Sprint(source.Get("table"), row.Get("id"))
	v := row.Get("v").(int32)
	if v < c.rows[key] || event.Get("op") == "r" && c.read[key] {
		c.Fatalf("the record %s repeats a row, or is older than version %d", brief(r), c.rows[key])
	}
	c.rows[key] = v
	if event.Get("op") == "r" {
		c.read[key] = true
		c.marks[source.Get("snapshot")]++
	}
}

// finish applies the rest of the snapshot, and checks its rows and markers.
func (c *snapshotCopy) finish(next func() connect.SourceRecord) {
	for !c.isComplete() {
		c.apply(next())
	}
	want := map[any]int{
		cdc.SnapshotFirst: 1, cdc.SnapshotFirstInTable: 2, cdc.SnapshotLastInTable: 2, cdc.SnapshotLast: 1,
		cdc.SnapshotTrue: 3 * (parallelRows - 2),
	}
	if !maps.Equal(c.marks, want) {
		c.Errorf("the markers are %v, want %v", c.marks, want)
	}
}

func parallelWithRestarts(d *database) {
	const restarts = 4
	c := newSnapshotCopy(d.T)
	s := d.start(nil)
	interleaved := false
	for i := range restarts {
		c.apply(s.Next())
		d.exec("UPDATE a SET v = v + 1 WHERE id % 1000 = 0; UPDATE c SET v = v + 1 WHERE id % 1000 = 0")
		for range 2700 {
			c.apply(s.Next())
		}
		offsets := d.stop(s)
		interleaved = interleaved || strings.Contains(fmt.Sprint(offsets), "ottla_snapshot_others")
		d.config["snapshot.max.threads"] = fmt.Sprint(3 - i%3)
		s = d.start(offsets)
	}
	c.finish(s.Next)
	for _, key := range []string{"a1000", "a4000", "c1000", "c4000"} {
		if c.rows[key] != restarts {
			d.Errorf("row %s has version %d, want %d", key, c.rows[key], restarts)
		}
	}
	if !interleaved {
		d.Error("no offset had two unfinished tables")
	}
}

func parallelSeesOneState(d *database) {
	// Each connection of the snapshot writes before its transaction starts.
	d.config["database.initial.statements"] = "UPDATE a SET v = v + 1 WHERE id = 1;; " +
		"UPDATE b SET v = v + 1 WHERE id = 1"
	c := newSnapshotCopy(d.T)
	s := d.start(nil)
	c.finish(s.Next)
	next := c.rows["a1"] + 1
	d.expect(s, fmt.Sprintf("a u [1, %d]", next), fmt.Sprintf("b u [1, %d]", next))
	if c.rows["a1"] != c.rows["b1"] {
		d.Errorf("the tables have the versions %d and %d", c.rows["a1"], c.rows["b1"])
	}
}

func parallelBehindWaitingLock(d *database) {
	d.config["snapshot.locking.mode"] = "shared"
	c := newSnapshotCopy(d.T)
	s := d.start(nil)
	c.apply(s.Next())
	migration := must(pgx.Connect(d.Context(), d.pg.URL(d.name)))
	defer closeConn(d.Context(), migration)
	result := migration.PgConn().Exec(d.Context(), "ALTER TABLE c ADD n int")
	awaitSQL(d.T, d.pg, "EXISTS (SELECT FROM pg_locks WHERE NOT granted)")
	c.finish(s.Next)
	must(result.ReadAll())
}

func parallelWithFewConnections(d *database) {
	d.exec("CREATE ROLE limited LOGIN REPLICATION CONNECTION LIMIT 4 PASSWORD '"+testbed.Password+"'",
		"GRANT SELECT ON a, b, c, empty TO limited", "CREATE PUBLICATION everything FOR ALL TABLES")
	d.config["database.user"] = "limited"
	d.config["publication.name"] = "everything"
	d.config["publication.autocreate.mode"] = "disabled"
	d.config["snapshot.max.threads"] = "8"
	newSnapshotCopy(d.T).finish(d.start(nil).Next)
}
