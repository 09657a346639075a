package postgres

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/convert"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// database is a database of its own on a shared server, with a connector's configuration.
type database struct {
	*testing.T
	pg     *testbed.Postgres
	name   string
	config map[string]string
	host   *connecttest.Host // of the last task
}

func TestOperation(t *testing.T) {
	runInDatabases(t, map[string]func(*database){
		"stop_in_snapshot":    stopInSnapshot,
		"changes_in_snapshot": changesInSnapshot,
		"stop_in_transaction": stopInTransaction,
		"rewritten":           rewrittenTable,
		"idle":                idleSlot,
		"gaps":                gaps,
		"validation":          validation,
		"late_catalog":        lateCatalog,
		"driver":              driverParameters,
		"options":             options,
		"inexact_values":      inexactValues,
		"unsent_value":        unsentValue,
		"bad_value":           badValue,
		"keyless":             keylessTables, "stale_warnings": staleWarnings,
		"crash": serverCrash, "exactly_once": exactlyOnce,
		"partitions":           partitions,
		"new_partition":        newPartition,
		"moved_row":            movedRow,
		"key_outside_identity": keyOutsideIdentity,
		"silent_server":        silentServer,
		"backfill":             backfill,
		"heartbeat_position":   heartbeatPosition,
		"identity_index":       identityIndex,
		"signals":              signals,
		"chunk_changes":        changesInChunk,
		"chunk_invisible":      invisibleTransaction,
		"chunk_load":           chunksUnderLoad,
		"chunk_rewritten":      rewritesBeforeChunk,
		"chunk_gaps":           gapsInChunks,
		"chunk_excluded":       excludedRequest,
		"chunk_locked":         lockedChunk,
	})
}

func (d *database) exec(statements ...string) {
	d.Helper()
	d.pg.Exec(d.name, statements...)
}

func (d *database) start(from connecttest.Offsets) *connecttest.Source {
	c := Plugins().Connectors[0]
	env := connecttest.Env(d, c.Config, d.config)
	d.host = &connecttest.Host{}
	env.Host = d.host
	return connecttest.StartSource(d, c, env, from)
}

// stop stops a task and waits until the server has released its slot.
func (d *database) stop(s *connecttest.Source) connecttest.Offsets {
	offsets := s.Stop()
	awaitSQL(d.T, d.pg, "NOT EXISTS (SELECT FROM pg_replication_slots WHERE active AND database = '"+d.name+"')")
	return offsets
}

// brief describes a record as its table, operation, row and place in the snapshot or transaction.
func brief(r connect.SourceRecord) string {
	name := r.Topic[strings.LastIndexByte(r.Topic, '.')+1:]
	v, _ := r.Value.(*connect.Struct)
	switch {
	case v == nil:
		return name + " tombstone"
	case v.Get("status") != nil:
		return fmt.Sprint(v.Get("status"), " ", v.Get("event_count"))
	case v.Get("op") == nil:
		return r.Topic
	}
	text := fmt.Sprint(name, " ", v.Get("op"))
	for _, field := range []string{"before", "after"} {
		if row, ok := v.Get(field).(*connect.Struct); ok {
			text += " " + string(convert.AppendString(nil, row.Values))
		}
	}
	_ = exactvalue.Replace(&r.Record, func(f exactvalue.Field) (any, error) {
		if !f.Equivalent {
			text += " " + f.Name() + "=" + f.Text
		}
		return nil, nil
	})
	if source, _ := v.Get("source").(*connect.Struct); source.Get("snapshot") != cdc.SnapshotFalse {
		text += fmt.Sprint(" ", source.Get("snapshot"))
	}
	if block, ok := v.Get("transaction").(*connect.Struct); ok {
		text += fmt.Sprint(" #", block.Get("total_order"))
	}
	return text
}

func (d *database) expect(s *connecttest.Source, want ...string) {
	d.Helper()
	for _, w := range want {
		if got := brief(s.Next()); got != w {
			d.Fatalf("got the record %q, want %q", got, w)
		}
	}
}

// oneByOne restarts the task after each record.
func (d *database) oneByOne(offsets connecttest.Offsets, want ...string) connecttest.Offsets {
	d.Helper()
	for _, w := range want {
		s := d.start(offsets)
		d.expect(s, w)
		offsets = d.stop(s)
	}
	return offsets
}

// fails returns the offsets with which a worker would restart the task. The task may have advanced them, and the
// slot, before it failed.
func (d *database) fails(from connecttest.Offsets, want string) connecttest.Offsets {
	d.Helper()
	s := d.start(from)
	if records, err := s.Wait(); len(records) > 0 || err == nil || !strings.Contains(err.Error(), want) {
		d.Fatalf("got %d records and the error %v, want only an error with %q", len(records), err, want)
	}
	return s.Offsets()
}

func (d *database) awaitWarning(want string) {
	d.Helper()
	wait.For(d, "the warning "+want, func() error {
		if warnings := d.host.Progress().Warnings; !strings.Contains(strings.Join(warnings, "\n"), want) {
			return fmt.Errorf("the warnings are %q", warnings)
		}
		return nil
	})
}

func stopInSnapshot(d *database) {
	d.exec(`CREATE TABLE a (n int, s text, PRIMARY KEY (s, n)); INSERT INTO a VALUES (1, 'it''s'), (10, 'a'), (9, 'a');
		CREATE TABLE b (id int PRIMARY KEY); CREATE TABLE c (n int); ALTER TABLE c REPLICA IDENTITY FULL; INSERT INTO c VALUES (5), (5), (4); CREATE TABLE d (id int PRIMARY KEY); INSERT INTO d VALUES (1);
		CREATE TABLE e (id int PRIMARY KEY); ANALYZE a, c, d`)
	offsets := d.oneByOne(nil, "a r [9, a] first", "a r [10, a] true", "a r [1, it's] last_in_data_collection",
		"c r [5] first_in_data_collection")
	if p := d.host.Progress(); p.Done < 3 || p.Total != 7 || !strings.HasPrefix(p.Activity, "snapshot of public.") {
		d.Errorf("the progress is %+v", p)
	}
	offsets = d.oneByOne(offsets, "c r [5] true", "c r [4] last_in_data_collection", "d r [1] last")
	d.exec("INSERT INTO b VALUES (1)")
	d.oneByOne(offsets, "b c [1]")
}

// Each row's records are in the order of its states, whether it was read before or after the stop.
func changesInSnapshot(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t SELECT i, 0 FROM generate_series(1, 5) i")
	offsets := d.oneByOne(nil, "t r [1, 0] first", "t r [2, 0] true")
	d.exec("UPDATE t SET v = 1 WHERE id = 4",
		"UPDATE t SET v = 2 WHERE id = 4; UPDATE t SET v = 1 WHERE id = 1", "DELETE FROM t WHERE id = 2")
	offsets = d.oneByOne(offsets, "t u [4, 1]", "t u [4, 2]")
	s := d.start(offsets)
	d.expect(s, "t u [1, 1]")
	d.exec("UPDATE t SET v = 9 WHERE id = 5") // after the start of the second part
	d.expect(s, "t d [2, null]", "t tombstone", "t r [3, 0] true", "t r [4, 2] true", "t r [5, 0] last", "t u [5, 9]")
}

func stopInTransaction(d *database) {
	d.config["provide.transaction.metadata"] = "true"
	d.config["skipped.operations"] = "none"
	d.exec("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE u (id int PRIMARY KEY); INSERT INTO t VALUES (0)")
	offsets := d.oneByOne(nil, "t r [0] last")
	// The transaction that starts first commits last, and COPY gives its rows one LSN.
	slow := must(pgx.Connect(d.Context(), d.pg.URL(d.name)))
	defer closeConn(d.Context(), slow)
	must(slow.Exec(d.Context(), "BEGIN"))
	must(slow.PgConn().CopyFrom(d.Context(), strings.NewReader("1\n2\n3\n"), "COPY t FROM STDIN"))
	d.exec("UPDATE t SET id = 7 WHERE id = 0; DELETE FROM t WHERE id = 7")
	must(slow.Exec(d.Context(), "SELECT pg_logical_emit_message(true, 'x', 'y'); TRUNCATE t, u; COMMIT"))
	d.exec("SELECT pg_logical_emit_message(false, 'x', 'y')", "INSERT INTO u VALUES (1)")
	want := []string{
		"BEGIN <nil>", "t d [0] #1", "t tombstone", "t c [7] #2", "t d [7] #3", "t tombstone", "END 3",
		"BEGIN <nil>", "t c [1] #1", "t c [2] #2", "t c [3] #3", "message m #4", "t t #5", "u t #6", "END 6",
		"message m", "BEGIN <nil>", "u c [1] #1",
	}
	d.config["lsn.flush.mode"] = "manual" // so that the slot can be read twice
	d.oneByOne(offsets, want...)
	d.config["provide.transaction.metadata"] = "false"
	d.config["lsn.flush.mode"] = "connector"
	want = slices.DeleteFunc(want, func(w string) bool { return w[0] == 'B' || w[0] == 'E' })
	for i := range want {
		want[i], _, _ = strings.Cut(want[i], " #")
	}
	d.oneByOne(offsets, want...)
}

func rewrittenTable(d *database) {
	d.exec("CREATE TABLE a (id int PRIMARY KEY); INSERT INTO a VALUES (1), (2), (3); " +
		"CREATE TABLE b (id int PRIMARY KEY); INSERT INTO b VALUES (1)")
	s := d.start(nil)
	d.expect(s, "a r [1] first")
	d.exec("ALTER TABLE b ALTER id TYPE int8")
	if _, err := s.Wait(); err == nil || !strings.Contains(err.Error(), "was rewritten") {
		d.Fatalf("the snapshot ended with %v", err)
	}
	d.expect(d.start(s.Offsets()), "a r [3] last_in_data_collection", "b r [1] last")
}

func idleSlot(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY)")
	s := d.start(nil)
	awaitStreaming(d.T, d.pg, d.name)
	d.pg.Exec(
		"postgres",
		"CREATE TABLE elsewhere AS SELECT generate_series(1, 1000)",
		"CREATE TABLE written AS SELECT pg_current_wal_lsn() AS at",
	)
	awaitSQL(d.T, d.pg,
		"(SELECT confirmed_flush_lsn >= at FROM pg_replication_slots, written WHERE slot_name = 'idle')")
	if _, ok := d.host.Progress().Gauges["retained_wal_bytes"]; !ok {
		d.Errorf("the progress is %+v", d.host.Progress())
	}
	d.fails(nil, "give each connector its own slot.name")
	offsets := d.stop(s)
	d.exec("INSERT INTO t VALUES (1)")
	d.oneByOne(offsets, "t c [1]")
}

func gaps(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
	offsets := d.oneByOne(nil, "t r [1] last")
	d.exec("INSERT INTO t VALUES (2)", "SELECT pg_replication_slot_advance('gaps', pg_current_wal_lsn())")
	d.fails(offsets, "ahead of the stored offset")
	d.exec("INSERT INTO t VALUES (3)")
	d.config["offset.mismatch.strategy"] = "trust_slot"
	offsets = d.oneByOne(offsets, "t c [3]")
	d.awaitWarning("continues without the changes")
	delete(d.config, "offset.mismatch.strategy")
	d.exec(dropSlotSQL("gaps"))
	d.fails(offsets, "does not exist")
	d.config["snapshot.mode"] = "when_needed"
	offsets = d.oneByOne(offsets, "t t", "t r [1] first", "t r [2] true", "t r [3] last")
	// The server invalidates a slot that retains too much.
	d.exec("ALTER SYSTEM SET max_slot_wal_keep_size = 0", "SELECT pg_reload_conf()")
	wait.For(d, "the slot is lost", func() error {
		d.exec("DELETE FROM t WHERE id > 1",
			"SELECT pg_logical_emit_message(false, 'x', 'y'), pg_switch_wal()", "CHECKPOINT")
		c := catalog{env: connecttest.Env(d, properties(), d.config)}
		defer c.close(d.Context())
		if slot := must(c.readSlot(d.Context())); !slot.invalid {
			return fmt.Errorf("the slot is %+v", slot)
		}
		return nil
	})
	d.exec("ALTER SYSTEM RESET max_slot_wal_keep_size", "SELECT pg_reload_conf()")
	d.config["snapshot.mode"] = "initial"
	d.fails(offsets, "was invalidated")
	d.config["snapshot.mode"] = "when_needed"
	d.oneByOne(offsets, "t t", "t r [1] last")
}

// The statements in the problems fix them.
func validation(d *database) {
	d.exec(
		`CREATE ROLE "the app" LOGIN PASSWORD 'right'; CREATE SCHEMA s; CREATE TABLE s."T" (n int); `+
			`INSERT INTO s."T" VALUES (1); CREATE UNLOGGED TABLE u (id int PRIMARY KEY)`,
		"SELECT pg_create_logical_replication_slot('validation', 'test_decoding')",
	)
	d.config["database.user"] = "the app"
	d.config["database.password"] = "hunter2"
	check := func() []connect.Problem { return validate(d.Context(), connecttest.Env(d, properties(), d.config)) }
	if p := check(); len(p) != 1 || p[0].Property != "database.password" || strings.Contains(p[0].Message, "hunter2") ||
		strings.ContainsAny(p[0].Message, "\t\n") || strings.Contains(p[0].Message, "tls") ||
		!strings.Contains(p[0].Message, "password authentication failed") {
		d.Fatalf("a wrong password gives %v", p)
	}
	d.config["database.password"] = "right"
	problems := check()
	if len(problems) != 6 {
		d.Fatalf(
			"got the problems %v, want rights to read and to replicate, the slot, the publication, logging and replica identity",
			problems)
	}
	for _, p := range problems {
		d.exec(p.Message[strings.LastIndex(p.Message, ": ")+2:])
	}
	if problems = check(); problems != nil {
		d.Fatalf("after the fixes: %v", problems)
	}
	d.oneByOne(nil, "T r [1] last")
}

// Changes are read with the table as it was, although the catalog has moved on.
func lateCatalog(d *database) {
	d.exec("CREATE TYPE e AS ENUM ('a'); CREATE TABLE t (id int PRIMARY KEY, n int, e e); INSERT INTO t VALUES (1, 1, 'a')")
	offsets := d.oneByOne(nil, "t r [1, 1, a] last")
	d.exec(
		"INSERT INTO t VALUES (2, NULL, 'a')",
		"UPDATE t SET n = 2 WHERE id = 2",
		"ALTER TABLE t ALTER n SET NOT NULL",
		"CREATE TABLE gone (id int PRIMARY KEY); INSERT INTO gone VALUES (1)",
		"DROP TABLE gone",
	)
	s := d.start(offsets)
	d.expect(s, "t c [2, null, a]", "t u [2, 2, a]")
	if r := s.Next(); r.Key == nil {
		d.Error("the record of a dropped table has no key")
	}
	d.exec("INSERT INTO t VALUES (3, 3, 'a')")
	d.expect(s, "t c [3, 3, a]")
	d.exec("ALTER TYPE e ADD VALUE 'b'", "INSERT INTO t VALUES (4, 4, 'b')")
	if allowed := s.Next().ValueSchema.Fields[1].Schema.Fields[2].Schema.Parameter("allowed"); allowed != "a,b" {
		d.Errorf("the labels are %q", allowed)
	}
}

func options(d *database) {
	d.exec(
		"CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1), (2, 2); CREATE TABLE beats (n int)")
	base := maps.Clone(d.config)
	maps.Copy(d.config, map[string]string{
		"snapshot.mode": "initial_only", "snapshot.locking.mode": "shared",
		"snapshot.select.statement.overrides":          "public.t",
		"snapshot.select.statement.overrides.public.t": "SELECT v * 10 AS v, id FROM t WHERE id > 1",
	})
	s := d.start(nil)
	if records, err := s.Wait(); err != nil || len(records) != 1 || brief(records[0]) != "t r [2, 20] last" {
		d.Fatalf("initial_only gave %d records and %v", len(records), err)
	}
	if records, err := d.start(s.Offsets()).Wait(); err != nil || len(records) > 0 {
		d.Fatalf("a second run gave %d records and %v", len(records), err)
	}
	d.config = base
	maps.Copy(d.config, map[string]string{
		"snapshot.mode":                   "always",
		"table.include.list":              "public.t",
		"publication.autocreate.mode":     "filtered",
		"replica.identity.autoset.values": "public.t:FULL",
	})
	s = d.start(nil)
	d.expect(s, "t r [1, 1] first", "t r [2, 2] last")
	offsets := d.stop(s)
	d.exec("DELETE FROM t WHERE id = 2")
	s = d.start(offsets)
	d.expect(s, "t d [2, 2]", "t tombstone", "t r [1, 1] last")
	offsets = d.stop(s)
	maps.Copy(d.config, map[string]string{
		"snapshot.mode":          "initial",
		"heartbeat.interval.ms":  "1",
		"heartbeat.action.query": "INSERT INTO beats VALUES (1)",
		"slot.drop.on.stop":      "true",
	})
	s = d.start(offsets)
	d.expect(s, "__debezium-heartbeat.p", "__debezium-heartbeat.p")
	s.Stop()
	d.exec("SELECT 1 / count(*) FROM beats")
	awaitSQL(d.T, d.pg, "NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'options')")
}

func serverCrash(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
	s := d.start(nil)
	d.expect(s, "t r [1] last")
	d.exec("INSERT INTO t VALUES (2)")
	d.expect(s, "t c [2]")
	d.pg.Stop()
	if records, err := s.Wait(); len(records) > 0 || err == nil {
		d.Fatalf("got %d records and the error %v", len(records), err)
	}
	d.pg.Start()
	d.exec("INSERT INTO t VALUES (3)")
	d.oneByOne(s.Offsets(), "t c [3]")
}

func badValue(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY, a int[]); INSERT INTO t VALUES (1, '{{1},{2}}')")
	d.config[convertingProperty] = "fail"
	d.fails(nil, "row 1 of the snapshot of public.t: column a: arrays with more than one dimension")
	delete(d.config, convertingProperty)
	d.expect(d.start(nil), "t r [1, null] a={{1},{2}} last")
}

// A configuration can ask to fail where the defaults write stand-ins: null for NaN, and 30.4375 days for a month.
func inexactValues(d *database) {
	d.config[convertingProperty] = "fail"
	d.exec("CREATE TABLE t (id int PRIMARY KEY, n numeric(5,2), free numeric[], span interval)",
		"INSERT INTO t VALUES (1, NULL, NULL, '45 days')")
	offsets := d.oneByOne(nil, "t r [1, null, null, 3888000000000] last")
	d.exec("INSERT INTO t VALUES (2, NULL, NULL, '1 month')")
	offsets = d.fails(offsets, "column span: an interval with months has no exact length")
	d.config["interval.handling.mode"] = "string"
	offsets = d.oneByOne(offsets, "t c [2, null, null, P0Y1M0DT0H0M0S]")

	d.exec("INSERT INTO t VALUES (3, 'NaN', NULL, NULL)")
	offsets = d.fails(offsets, "column n: NaN and infinity have no decimal value; set decimal.handling.mode")
	d.config["decimal.handling.mode"] = "string"
	offsets = d.oneByOne(offsets, "t c [3, NAN, null, null]")

	delete(d.config, "decimal.handling.mode")
	delete(d.config, "interval.handling.mode")
	d.exec("INSERT INTO t VALUES (4, NULL, '{Infinity}', '1 month')")
	offsets = d.fails(offsets, "column free: NaN and infinity")
	delete(d.config, convertingProperty)
	d.config["errors.tolerance"] = "all" // which must not lose the whole row
	d.expect(d.start(offsets), "t c [4, null, null, 2629800000000] free={Infinity} span=1 mon")
}

// Debezium writes null for a large value that an update has not changed, if it is no text or bytes.
func unsentValue(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY, n int, v float8[]); ALTER TABLE t ALTER v SET STORAGE EXTERNAL",
		"INSERT INTO t VALUES (1, 1, array_fill(0.5, '{1000}'))")
	s := d.start(nil)
	s.Next()
	offsets := d.stop(s)
	d.exec("UPDATE t SET n = 2")
	d.config[cdc.LargeValuesProperty] = "placeholder"
	d.config[convertingProperty] = "fail"
	offsets = d.fails(offsets, "column v: an update has left out a large unchanged value")
	delete(d.config, convertingProperty)
	d.expect(d.start(offsets), "t u [1, 2, null]")
	d.awaitWarning("REPLICA IDENTITY FULL")
}
