package postgres

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// asApp creates a role that is no superuser, and runs the statements that follow as that role.
const asApp = `CREATE ROLE app LOGIN REPLICATION PASSWORD '` + testbed.Password + `';
	GRANT CREATE ON DATABASE postgres TO app; GRANT CREATE ON SCHEMA public TO app; SET ROLE app;`

// wholeDatabase returns the properties that matter among the capture command's.
func wholeDatabase(user string) map[string]string {
	return map[string]string{
		"database.user":                             user,
		cdc.SkipProperty:                            "true",
		"table.include.list":                        ".*",
		autocreateProperty:                          "filtered",
		"publish.via.partition.root":                "true",
		"topic.creation.default.partitions":         "1",
		"topic.creation.default.replication.factor": "1",
		"topic.creation.default.cleanup.policy":     "compact",
	}
}

func (d *database) described() map[string]connect.CapturedTable {
	tables := map[string]connect.CapturedTable{}
	for _, t := range must(describeCaptured(d.Context(), connecttest.Env(d, properties(), d.config))) {
		tables[t.Table] = t
	}
	return tables
}

// expectSkipped waits until the status lists exactly these tables, which are sorted, and returns their reasons.
func (r *repairRig) expectSkipped(want ...string) map[string]string {
	r.Helper()
	reasons := map[string]string{}
	wait.For(r, "the skipped tables", func() error {
		clear(reasons)
		tasks := r.worker.Status("c").Tasks
		for _, task := range tasks {
			for _, t := range task.Details.Tables {
				if t.State == connectstatus.TableSkipped {
					reasons[strings.TrimPrefix(t.Table, "public.")] = t.Detail
				}
			}
		}
		if !slices.Equal(slices.Sorted(maps.Keys(reasons)), want) {
			return fmt.Errorf("the tasks are %+v", tasks)
		}
		return nil
	})
	return reasons
}

func TestSmokeUnfitTablesAreSkippedUntilTheirRemedy(t *testing.T) {
	unfit := []string{"denied", "events", "hidden", "indexed", "keyless", "nothing", "others", "supers", "volatile"}
	setUp := asApp + `CREATE TABLE good (id int PRIMARY KEY); CREATE TABLE keyless (id int UNIQUE);
		CREATE TABLE denied (id int PRIMARY KEY); REVOKE SELECT ON denied FROM app;
		CREATE TABLE hidden (id int PRIMARY KEY); ALTER TABLE hidden ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
		CREATE TABLE indexed (id int PRIMARY KEY, n serial UNIQUE);
		ALTER TABLE indexed REPLICA IDENTITY USING INDEX indexed_n_key;
		CREATE TABLE nothing (id int PRIMARY KEY); ALTER TABLE nothing REPLICA IDENTITY NOTHING;
		CREATE UNLOGGED TABLE volatile (id int PRIMARY KEY DEFERRABLE);
		CREATE TABLE events (id int NOT NULL UNIQUE) PARTITION BY LIST (id);
		CREATE TABLE e1 PARTITION OF events FOR VALUES IN (1); CREATE TABLE e2 PARTITION OF events FOR VALUES IN (2);
		CREATE TABLE e3 PARTITION OF events DEFAULT;
		CREATE TABLE payment (id int) PARTITION BY LIST (id); CREATE TABLE p1 PARTITION OF payment (PRIMARY KEY (id)) DEFAULT;
		CREATE SCHEMA repack; CREATE TABLE repack.log_1 (id int PRIMARY KEY); CREATE TABLE ottla_sink_state (id int);
		RESET ROLE; CREATE TABLE supers (id int PRIMARY KEY);
		CREATE ROLE other; CREATE TABLE others (id int PRIMARY KEY); ALTER TABLE others OWNER TO other;`
	all := append([]string{"good", "p1"}, unfit...)
	onAll := func(statement string) (statements string) {
		for _, table := range all {
			statements += fmt.Sprintf(statement, table)
		}
		return statements
	}
	r := newRepairRig(t, setUp+onAll("INSERT INTO %s VALUES (1), (2), (3);")+"ANALYZE good", wholeDatabase("app"))
	reasons := r.expectSkipped(unfit...)
	if problems := r.problems(); problems != nil {
		t.Errorf("validation reports %v", problems)
	}
	described := r.described()
	if good := described["good"]; len(described) != len(all) || good.Rows != 3 || good.Empty ||
		good.Database != "postgres" || good.Schema != "public" {
		t.Errorf("the tables are described as %+v", described)
	}
	r.exec(onAll("DELETE FROM %s WHERE id = 1;"), "ALTER TABLE keyless ADD PRIMARY KEY (id)")
	for _, table := range all {
		if described[table].Skipped != reasons[table] {
			t.Errorf("%s is described with %q, but its status has %q", table, described[table].Skipped, reasons[table])
		}
		if _, remedy, found := strings.Cut(reasons[table], "run: "); found {
			r.exec(remedy)
		}
	}
	r.expectEqual(all...)
	r.exec(onAll("DELETE FROM %s WHERE id = 2;"))
	r.expectEqual(all...)
	if described := r.described(); len(described) != len(all) || described["events"].Key == nil {
		t.Errorf("after the remedies, the tables are described as %+v", described)
	}
}

func TestWholeDatabaseFollowsItsTables(t *testing.T) {
	suite.Slow(t)
	config := wholeDatabase(testbed.PostgresUser)
	config["table.include.list"] = "public[.].*"
	r := newRepairRig(t, "CREATE SCHEMA outside", config)
	r.exec("CREATE TABLE a (id int PRIMARY KEY); INSERT INTO a VALUES (1), (2), (3)",
		"CREATE TABLE copied AS TABLE a; CREATE TABLE gone AS TABLE a; CREATE TABLE brief (id int PRIMARY KEY)",
		"CREATE TABLE outside.moved (id int PRIMARY KEY); INSERT INTO outside.moved VALUES (1)",
		"CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF parted DEFAULT",
		"INSERT INTO parted TABLE a")
	r.expectSkipped("copied", "gone")
	r.exec(
		"ALTER TABLE copied ADD PRIMARY KEY (id); DROP TABLE gone, brief; ALTER TABLE outside.moved SET SCHEMA public")
	r.expectEqual("a", "copied", "moved", "parted")

	// The compacted topic would reject the row without a key, and the publication the DELETE.
	r.behind("CREATE TABLE late (id int PRIMARY KEY); INSERT INTO late VALUES (1)",
		"ALTER TABLE a DROP CONSTRAINT a_pkey", "INSERT INTO a VALUES (4)")
	r.expectSkipped("a")
	r.expectStatus("the topic is out of date for public.a")
	r.exec("DELETE FROM a WHERE id = 1", "ALTER TABLE a ADD PRIMARY KEY (id)")
	r.expectEqual("a", "late")

	r.config[cdc.ExcludeProperty] = "public.a,public.parted"
	r.worker.Put("c", r.config)
	awaitSQL(t, r.pg, "NOT EXISTS (SELECT FROM pg_publication_tables WHERE tablename IN ('a', 'parted', 'part'))")
	r.exec("DELETE FROM a WHERE id = 2; UPDATE parted SET id = id + 10; INSERT INTO late VALUES (2)")
	r.expectEqual("late")
	delete(r.config, cdc.ExcludeProperty)
	r.worker.Put("c", r.config)
	r.expectEqual("a", "parted")
}

func TestSmokeRemedyForAPartitionedTableIsComplete(t *testing.T) {
	t.Parallel()
	pg := testbed.StartPostgres(t)
	d := &database{T: t, pg: pg, name: "postgres", config: configFor(pg, "postgres", "p", "p", map[string]string{
		autocreateProperty: "filtered", "publish.via.partition.root": "true", "table.include.list": "public.events",
	})}
	d.exec(`CREATE TABLE events (id int NOT NULL UNIQUE, v int) PARTITION BY RANGE (id);
		CREATE TABLE part PARTITION OF events DEFAULT; INSERT INTO events VALUES (1, 7)`)
	d.fix(d.problem(false, `ALTER TABLE "public"."events" REPLICA IDENTITY FULL;`))
	source := d.start(nil)
	d.expect(source, "events r [1, 7] last")
	d.exec("DELETE FROM events")
	d.expect(source, "events d [1, 7]")
}

func TestSmokeRowsThatAPolicyHidAreMissedUntilTheirRepair(t *testing.T) {
	r := newRepairRig(t, asApp+`CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2);
		ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; CREATE POLICY few ON t USING (id < 2)`,
		map[string]string{"database.user": "app", autocreateProperty: "filtered"})
	r.expectStatus("may lack rows that row-level security hid")
	r.behind("ALTER ROLE app BYPASSRLS")
	r.expectEqual("t")
}

func TestSmokeDebeziumsDefaultsConvertValues(t *testing.T) {
	r := newRepairRig(t, `CREATE TABLE t (id int PRIMARY KEY, span interval, n numeric, d numeric(3) NOT NULL DEFAULT 1,
		spans interval[]); INSERT INTO t VALUES (1, '1 month', 'NaN', 'NaN', '{1 day}')`,
		nil)
	const want = `[map[d:AQ== id:1 n:<nil> span:2.6298e+12 spans:{"1 day"}]]`
	record := testbed.Consume(t, r.bootstrap, "p.public.t", 1)[0]
	if rows, _ := r.replay("t"); fmt.Sprint(rows) != want {
		t.Errorf("got %s, want %s", rows, want)
	}
	const exact = `[{"path":["value","after","span"],"text":"1 mon"},{"path":["value","after","n"],"text":"NaN"},` +
		`{"path":["value","after","d"],"text":"NaN"}]`
	if got := record.Headers[len(record.Headers)-1]; got.Key != exactvalue.Header || string(got.Value) != exact {
		t.Errorf("got the header %s=%s, want %s", got.Key, got.Value, exact)
	}
	r.behind()
	r.expectStatus("[] []")
}
