package mysql

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

// migration changes the rows of the table @ without row events. Tables whose names start with x are not captured.
type migration struct {
	name, setup, statements string
	onlyMariaDB             bool
}

const (
	parentOf = "CREATE TABLE x@ (id int PRIMARY KEY, note text); INSERT INTO x@ VALUES (1, 'a'), (2, NULL), (3, 'c'); "
	refer    = "ALTER TABLE @ ADD CONSTRAINT f@ FOREIGN KEY (n) REFERENCES x@ (id) "
	ranges   = "ALTER TABLE @ PARTITION BY RANGE (id) (PARTITION p VALUES LESS THAN (2), PARTITION q VALUES LESS THAN (99))"
)

func migrations() []migration {
	return []migration{
		{name: "converted", statements: "ALTER TABLE @ MODIFY price decimal(6,1)"},
		{name: "clipped", statements: "SET sql_mode = ''; ALTER TABLE @ MODIFY s varchar(1) CHARSET ascii"},
		{name: "emptied", statements: "SET sql_mode = ''; ALTER TABLE @ MODIFY s varchar(0)"},
		{name: "added", statements: "ALTER TABLE @ ADD a int NOT NULL DEFAULT 7, ADD g int AS (n * 2)"},
		{name: "added_again", statements: "ALTER TABLE @ DROP n; ALTER TABLE @ ADD n int"},
		{name: "renamed", statements: "ALTER TABLE @ RENAME COLUMN s TO label"},
		{
			name:       "rekeyed",
			statements: "ALTER TABLE @ DROP PRIMARY KEY, ADD PRIMARY KEY (n, id); DELETE FROM @ WHERE id = 1",
		},
		{name: "wider_key", statements: "ALTER TABLE @ MODIFY id bigint; DELETE FROM @ WHERE id = 1"},
		{name: "lhm", statements: "CREATE TABLE lhmn_@ LIKE @; ALTER TABLE lhmn_@ ADD INDEX (n); " +
			"INSERT INTO lhmn_@ SELECT * FROM @ WHERE id > 1; RENAME TABLE @ TO lhma_2026_@, lhmn_@ TO @"},
		{
			name: "gh_ost",
			statements: "CREATE TABLE _@_gho LIKE @; ALTER TABLE _@_gho ADD a int DEFAULT 4, ADD UNIQUE (s); " +
				"INSERT IGNORE _@_gho (id, n, s) SELECT id, n, s FROM @; RENAME TABLE @ TO _@_del, _@_gho TO @",
		},
		{
			name:       "unknown_copy",
			setup:      "CREATE TABLE x@ (id int PRIMARY KEY, z int); INSERT INTO x@ VALUES (3, 0), (8, 0)",
			statements: "DROP TABLE @; RENAME TABLE x@ TO @; INSERT INTO @ VALUES (9, 1); ALTER TABLE @ CHANGE z y int FIRST",
		},
		{
			name: "restored",
			statements: "DROP TABLE IF EXISTS @; CREATE TABLE @ (id int PRIMARY KEY); LOCK TABLES @ WRITE; " +
				"/*!40000 ALTER TABLE @ DISABLE KEYS */; INSERT INTO @ VALUES (2); UNLOCK TABLES",
		},
		{
			name:       "selected",
			statements: "RENAME TABLE @ TO x@; CREATE TABLE @ (PRIMARY KEY (id)) SELECT id FROM x@ WHERE id > 1",
		},
		{name: "partition", setup: ranges, statements: "ALTER TABLE @ TRUNCATE PARTITION p"},
		{name: "ignored", statements: "ALTER IGNORE TABLE @ ADD UNIQUE (s)", onlyMariaDB: true},
		{name: "minimal", statements: "SET binlog_row_image = MINIMAL; UPDATE @ SET n = 9; DELETE FROM @ WHERE id = 1"},
		{name: "rolled_back", statements: "XA START '@'; INSERT INTO @ (id) VALUES (9); XA END '@'; XA PREPARE '@'; " +
			"XA ROLLBACK '@'; INSERT INTO @ (id) VALUES (8)"},
		{
			name: "mismatch",
			statements: "SET sql_log_bin = 0; ALTER TABLE @ ADD a int DEFAULT 1 FIRST; SET sql_log_bin = 1; " +
				"DELETE FROM @ WHERE id = 1",
		},
		{
			name: "inapplicable",
			statements: "SET sql_log_bin = 0; ALTER TABLE @ ADD a int DEFAULT 1; SET sql_log_bin = 1; " +
				"ALTER TABLE @ CHANGE a b int",
		},
		{name: "cascade", setup: parentOf, statements: refer + "ON DELETE CASCADE; DELETE FROM x@ WHERE id = 1"},
		{name: "set_null", setup: parentOf + refer + "ON DELETE SET NULL", statements: "DELETE FROM x@ WHERE id = 1"},
		{
			name:       "on_update",
			setup:      parentOf + refer + "ON UPDATE CASCADE",
			statements: "UPDATE x@ SET id = id + 4 * (id = 3), note = 'n'",
		},
		{
			name: "chain",
			setup: parentOf + refer + "ON DELETE CASCADE; CREATE TABLE xx@ (id int PRIMARY KEY) SELECT id FROM x@; " +
				"ALTER TABLE x@ ADD FOREIGN KEY (id) REFERENCES xx@ (id) ON DELETE CASCADE",
			statements: "DELETE FROM xx@ WHERE id = 2",
		},
		{
			name:       "former_key",
			setup:      parentOf + refer + "ON DELETE CASCADE",
			statements: "DELETE FROM x@ WHERE id = 1; ALTER TABLE @ DROP FOREIGN KEY f@",
		},
		{
			name:       "renamed_parent",
			setup:      parentOf + refer + "ON DELETE CASCADE",
			statements: "DELETE FROM x@ WHERE id = 1; RENAME TABLE x@ TO xx@",
		},
	}
}

// TestSmokeRepairs runs a worker with the default configuration and the documented privileges, on a MySQL server
// without GTIDs and on MariaDB. Outside a full run, MariaDB gets only the cases that depend on the kind of server.
func TestSmokeRepairs(t *testing.T) {
	dependOnServer := []string{"live", "gaps", "logged", "labels"}
	for name, start := range map[string]func(*testing.T) *server{
		"mysql": func(t *testing.T) *server {
			return &server{MySQL: testbed.StartMySQLVersion(t, "8.4", "--performance-schema=OFF")}
		},
		"mariadb": func(t *testing.T) *server { return startMariaDB(t) },
	} {
		t.Run(name, func(t *testing.T) {
			s := start(t)
			s.Exec("", "CREATE USER capture IDENTIFIED BY 'secret'",
				"GRANT SELECT, RELOAD, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO capture")
			bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
			for name, test := range map[string]func(*pipeline){
				"live":      func(p *pipeline) { repairsMigrations(p, false) },
				"behind":    func(p *pipeline) { repairsMigrations(p, true) },
				"harmless":  readsNothingAgain,
				"added":     readsAddedTables,
				"filters":   repairsAfterARestartedSnapshot,
				"suspended": suspendsOneTable,
				"gaps":      repairsGapsInTheLog,
				"logged":    repairsWhatStatementsReach,
				"inexact":   suspendsAtInexactValues,
				"labels":    repairsReorderedLabels,
			} {
				if s.mariaDB && !suite.Full() && !slices.Contains(dependOnServer, name) {
					continue
				}
				t.Run(name, func(t *testing.T) {
					test(newPipeline(newDatabase(t, s, bootstrap, name, nil), bootstrap))
				})
			}
		})
	}
}

// pipeline is a database whose connector runs in a worker, with the rows that replaying its topics gives.
type pipeline struct {
	*database
	worker   *workertest.Worker
	consumer *kgo.Client
	rows     map[string]map[string]map[string]any // by table and the bytes of the key
	reads    map[string]int                       // the records of incremental snapshots, by table
}

func newPipeline(d *database, bootstrap string) *pipeline {
	maps.Copy(d.config, map[string]string{
		"database.user":                  "capture",
		"database.password":              "secret",
		"table.exclude.list":             d.name + `\.x.*`,
		"decimal.handling.mode":          "string",
		"key.converter":                  "org.apache.kafka.connect.json.JsonConverter",
		"key.converter.schemas.enable":   "true",
		"value.converter":                "org.apache.kafka.connect.json.JsonConverter",
		"value.converter.schemas.enable": "false",
	})
	consumer := must(kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ConsumeRegex(), kgo.ConsumeTopics(`^`+d.name+`\.`),
		kgo.MetadataMinAge(100*time.Millisecond), kgo.MetadataMaxAge(250*time.Millisecond),
		kgo.FetchMaxWait(100*time.Millisecond)))
	d.Cleanup(consumer.Close)
	return &pipeline{
		database: d,
		worker:   workertest.Start(d, testbed.WorkerProperties(bootstrap, "connect-"+d.name), Plugins()),
		consumer: consumer,
		rows:     map[string]map[string]map[string]any{},
		reads:    map[string]int{},
	}
}

func (p *pipeline) create(table string) {
	p.exec("CREATE TABLE "+table+" (id int PRIMARY KEY, n int, s varchar(9), price decimal(6,2))",
		"INSERT INTO "+table+" VALUES (1, 1, 'aé', 1.25), (2, 2, 'b', 2.55), (3, 3, 'b', NULL)")
}

// replay applies the records that have arrived.
func (p *pipeline) replay() {
	ctx, cancel := context.WithTimeout(p.Context(), 50*time.Millisecond)
	defer cancel()
	for _, r := range p.consumer.PollFetches(ctx).Records() {
		table := r.Topic[strings.LastIndexByte(r.Topic, '.')+1:]
		var event struct {
			Op     string
			After  map[string]any
			Source struct{ Snapshot string }
		}
		if r.Value != nil {
			must(0, json.Unmarshal(r.Value, &event))
		}
		if p.rows[table] == nil || event.Op == "t" {
			p.rows[table] = map[string]map[string]any{}
		}
		delete(p.rows[table], string(r.Key))
		if event.After != nil {
			p.rows[table][string(r.Key)] = event.After
		}
		if event.Source.Snapshot == "incremental" {
			p.reads[table]++
		}
	}
}

// compare returns how a topic differs from its table. A column that a record lacks counts as NULL.
func (p *pipeline) compare(table string) error {
	db := p.connect()
	defer db.Close()
	columns := column(db, "SHOW COLUMNS FROM "+table)
	var got, want []string
	for _, row := range queryRows(db, "SELECT * FROM "+table) {
		want = append(want, strings.Join(row, "|"))
	}
	for _, record := range p.rows[table] {
		var values []string
		for _, name := range columns {
			values = append(values, strings.TrimPrefix(fmt.Sprint(record[name]), "<nil>"))
		}
		got = append(got, strings.Join(values, "|"))
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		return fmt.Errorf("the topic of %s has %q, and the table %q", table, got, want)
	}
	return nil
}

func (p *pipeline) awaitEqual(tables ...string) {
	p.Helper()
	for _, table := range tables {
		wait.For(p, "the topic equals its table", func() error {
			p.replay()
			if err := p.compare(table); err != nil {
				return fmt.Errorf("%w; the status is %+v", err, p.worker.Status(p.name).Tasks)
			}
			return nil
		})
	}
}

// awaitTables waits until the status lists these tables with their states.
func (p *pipeline) awaitTables(want ...string) {
	p.Helper()
	wait.For(p, "the status of the tables", func() error {
		tasks := p.worker.Status(p.name).Tasks
		if len(tasks) != 1 || tasks[0].State.State != "RUNNING" {
			return fmt.Errorf("the tasks are %+v", tasks)
		}
		var got []string
		for _, table := range tasks[0].Details.Tables {
			got = append(got, table.Table+" "+table.State)
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("the status is %+v, want the tables %q", tasks[0], want)
		}
		return nil
	})
}

// whileStopped calls f while the connector has no task.
func (p *pipeline) whileStopped(f func()) {
	p.worker.Do("PUT", "/connectors/"+p.name+"/stop", nil, nil)
	wait.Until(p, "the connector has stopped", func() bool { return len(p.worker.Status(p.name).Tasks) == 0 })
	p.server.awaitReplicas(p.T, 0)
	f()
	p.worker.Do("PUT", "/connectors/"+p.name+"/resume", nil, nil)
}

// Behind, the history also lacks the tables that are not captured.
func repairsMigrations(p *pipeline, behind bool) {
	p.config[historyPrefix+"store.only.captured.tables.ddl"] = fmt.Sprint(behind)
	cases := slices.DeleteFunc(migrations(), func(m migration) bool { return m.onlyMariaDB && !p.server.mariaDB })
	var tables []string
	for _, m := range cases {
		table := "t_" + m.name
		tables = append(tables, table)
		p.create(table)
		if m.setup != "" {
			p.exec(strings.ReplaceAll(m.setup, "@", table))
		}
	}
	p.worker.Put(p.name, p.config)
	p.awaitEqual(tables...)
	migrate := func() {
		for i, m := range cases {
			p.exec(strings.ReplaceAll(m.statements, "@", tables[i]))
			if p.compare(tables[i]) == nil {
				p.Errorf("%s does not change its table", m.name)
			}
		}
	}
	if behind {
		p.whileStopped(migrate)
	} else {
		migrate()
	}
	p.awaitEqual(tables...)
	p.awaitTables()
	p.awaitEqual(tables...)
	if !behind {
		return
	}
	// The topics do not have the rows of the tables that online migrations have retired.
	verified := slices.DeleteFunc(p.worker.Verify(p.name, false).Tables, func(t connectstatus.VerifiedTable) bool {
		return !strings.HasPrefix(t.Table, p.name+".t_") || t.State != connectstatus.VerifyEqual
	})
	if len(verified) != len(tables) {
		p.Errorf("of %d tables, a verification finds only these equal: %+v", len(tables), verified)
	}
}

func readsNothingAgain(p *pipeline) {
	p.create("t")
	p.create("last")
	p.exec(strings.ReplaceAll(parentOf+refer+"ON DELETE CASCADE ON UPDATE CASCADE", "@", "t"))
	p.worker.Put(p.name, p.config)
	p.awaitEqual("t", "last")
	p.exec("ALTER TABLE t ADD c int, ADD INDEX (s), MODIFY s varchar(99); UPDATE t SET c = 1",
		"ALTER TABLE t MODIFY c bigint NOT NULL, DROP price",
		"UPDATE xt SET note = CONCAT(id, 'new'); INSERT INTO xt VALUES (4, '')",
		"SET foreign_key_checks = 0; DELETE FROM xt",
		"ALTER TABLE last ADD c int DEFAULT 1")
	p.awaitEqual("t", "last")
	p.awaitTables()
	if p.reads["t"] != 0 || p.reads["last"] != 3 {
		p.Errorf("the rows that were read again are %v, want only 3 of last", p.reads)
	}
}

// The history has the definition of the first added table, and lacks that of the second.
func readsAddedTables(p *pipeline) {
	p.create("orders")
	p.create("refunds")
	p.create("users")
	delete(p.config, "table.exclude.list")
	p.config["table.include.list"] = "added.orders,added.users"
	p.config[historyPrefix+"store.only.captured.tables.ddl"] = "true"
	p.worker.Put(p.name, p.config)
	p.awaitEqual("orders", "users")
	p.whileStopped(func() {
		p.config["table.include.list"] = "added.orders"
		p.worker.Do("PUT", "/connectors/"+p.name+"/config", p.config, nil)
	})
	p.exec("DELETE FROM users WHERE id = 1; INSERT INTO users (id) VALUES (4); INSERT INTO orders (id) VALUES (4)")
	p.awaitEqual("orders")
	p.config["table.include.list"] = "added.orders,added.users,added.refunds"
	p.worker.Put(p.name, p.config)
	p.exec("INSERT INTO refunds (id) VALUES (5); INSERT INTO orders (id) VALUES (5)")
	p.awaitEqual("orders", "users", "refunds")
	p.awaitTables()
}

// The snapshot hangs at table b, so the user excludes that table. A row of table a is deleted in between.
func repairsAfterARestartedSnapshot(p *pipeline) {
	p.create("a")
	p.create("b")
	locker := p.connect()
	defer locker.Close()
	column(locker, "SELECT GET_LOCK('b', 0)")
	p.config["snapshot.select.statement.overrides"] = "filters.b"
	p.config["snapshot.select.statement.overrides.filters.b"] = "SELECT * FROM filters.b WHERE GET_LOCK('b', 600)"
	p.worker.Put(p.name, p.config)
	wait.Until(p, "the first row", func() bool {
		p.replay()
		return len(p.rows["a"]) > 0
	})
	p.whileStopped(func() {
		locker.Close()
		p.exec("DELETE FROM a WHERE id = 1")
		p.config["table.exclude.list"] = "filters.b"
		p.worker.Do("PUT", "/connectors/"+p.name+"/config", p.config, nil)
	})
	p.awaitEqual("a")
	p.awaitTables()
}

// Two columns get the same name in records.
func suspendsOneTable(p *pipeline) {
	p.create("good")
	p.create("bad")
	p.config["field.name.adjustment.mode"] = "avro"
	p.worker.Put(p.name, p.config)
	p.awaitEqual("good", "bad")
	p.exec("ALTER TABLE bad ADD `a-b` int, ADD a_b int; DELETE FROM bad WHERE id = 1; DELETE FROM good WHERE id = 1")
	p.awaitEqual("good")
	p.awaitTables("suspended.bad suspended")
	p.exec("ALTER TABLE bad DROP `a-b`")
	p.awaitEqual("bad")
	p.awaitTables()
}

// Each of these statements has all tables of its database read again, so it would hide a failure among the migrations.
func repairsWhatStatementsReach(p *pipeline) {
	const asStatement = "SET binlog_format = STATEMENT; "
	p.create("t")
	p.exec("CREATE VIEW xview AS SELECT * FROM t; CREATE TABLE xlog (id int)",
		"CREATE TRIGGER xtrigger AFTER INSERT ON xlog FOR EACH ROW DELETE FROM t WHERE id = NEW.id",
		"CREATE DATABASE percona; CREATE TABLE percona.checksums (n int)")
	p.worker.Put(p.name, p.config)
	p.awaitEqual("t")
	p.exec(asStatement+"REPLACE INTO `percona`.`checksums` SELECT COUNT(*) FROM t", "SET binlog_format = ROW",
		"INSERT INTO t (id) VALUES (4)")
	p.awaitEqual("t")
	p.awaitTables()
	p.replay()
	if p.reads["t"] != 0 {
		p.Errorf("a checksum has had %d rows read again", p.reads["t"])
	}

	statements := []string{"UPDATE xview SET n = 9", "INSERT INTO xlog VALUES (1)"}
	if p.server.mariaDB { // MySQL restricts the files
		statements = append(statements, "SELECT 7 INTO OUTFILE 't.txt'; LOAD DATA INFILE 't.txt' INTO TABLE t (id)")
	}
	for _, statement := range statements {
		p.exec(asStatement + statement)
		p.awaitEqual("t")
		p.awaitTables()
	}
}

// A key has no exact values. A connector with ottla.exact.values replaces none until its configuration asks for that.
func suspendsAtInexactValues(p *pipeline) {
	p.config["ottla.exact.values"] = "true"
	p.config["message.key.columns"] = "inexact.(a_zero|c_null|d_row):id,day"
	p.create("good")
	p.exec("SET sql_mode = 'ALLOW_INVALID_DATES'",
		"CREATE TABLE a_zero (id int PRIMARY KEY, day date); INSERT INTO a_zero VALUES (1, '0000-00-00')",
		"CREATE TABLE b_wide (id int PRIMARY KEY, n bigint unsigned)",
		"CREATE TABLE c_null (id int PRIMARY KEY, day date); CREATE TABLE d_row (id int PRIMARY KEY, day date NOT NULL)")
	p.worker.Put(p.name, p.config)
	p.awaitEqual("good")
	p.exec("SET sql_mode = 'ALLOW_INVALID_DATES'", "INSERT INTO b_wide VALUES (1, 18446744073709551615)",
		"INSERT INTO c_null VALUES (1, '2023-02-30'); INSERT INTO d_row VALUES (1, '2023-02-30')",
		"DELETE FROM good WHERE id = 1")
	p.awaitEqual("good")
	p.awaitTables("inexact.a_zero suspended", "inexact.c_null suspended", "inexact.d_row suspended")
	// b_wide has an exact value. The consumer may not have found its topic yet.
	if p.rows["a_zero"] != nil || p.rows["c_null"] != nil || p.rows["d_row"] != nil {
		p.Errorf("the topics have %v", p.rows)
	}

	p.exec("DELETE FROM d_row; DELETE FROM good WHERE id = 2")
	p.awaitEqual("good")
	p.config[convertingProperty] = "warn"
	p.worker.Put(p.name, p.config)
	p.awaitTables()
	wait.Until(p, "the rows with replaced values", func() bool {
		p.replay()
		return len(p.rows["a_zero"])+len(p.rows["b_wide"])+len(p.rows["c_null"]) == 3
	})
}

// The server prints both labels as ?, and by the time the task looks one up, they have changed places.
func repairsReorderedLabels(p *pipeline) {
	p.exec("GRANT CREATE TEMPORARY TABLES ON labels.* TO capture",
		"CREATE TABLE xvotes (id int PRIMARY KEY, vote enum('👍', '👎')) COLLATE utf8mb4_bin",
		"INSERT INTO xvotes VALUES (1, '👍')")
	p.create("t")
	p.worker.Put(p.name, p.config)
	p.awaitEqual("t")
	p.whileStopped(func() {
		p.exec("CREATE TABLE votes (PRIMARY KEY (id)) SELECT * FROM xvotes",
			"ALTER TABLE votes MODIFY vote enum('👎', '👍') COLLATE utf8mb4_bin")
	})
	p.awaitEqual("votes")
	p.awaitTables()
}

func repairsGapsInTheLog(p *pipeline) {
	p.config["snapshot.mode"] = "when_needed"
	p.create("t")
	p.exec("CREATE TABLE plain (id int PRIMARY KEY, s text) ENGINE MyISAM")
	p.worker.Put(p.name, p.config)
	p.awaitEqual("t")

	// The server keeps the row, and logs an incident in place of it.
	p.exec("SET GLOBAL binlog_stmt_cache_size = 4096, GLOBAL max_binlog_stmt_cache_size = 4096")
	_, err := p.connect().Exec("INSERT INTO plain VALUES (1, REPEAT('x', 20000))")
	p.exec("SET GLOBAL max_binlog_stmt_cache_size = DEFAULT, GLOBAL binlog_stmt_cache_size = DEFAULT")
	if err == nil || p.compare("plain") == nil {
		p.Fatalf("the large row has the error %v, and must be in the table", err)
	}
	p.awaitEqual("plain")
	p.awaitTables()

	p.whileStopped(func() {
		p.exec("DELETE FROM t WHERE id = 1")
		p.purge()
	})
	p.awaitEqual("t")
	p.awaitTables()
}

func TestCommitWatch(t *testing.T) {
	for _, c := range []struct {
		ordered    bool
		committing []int // the first transactions are committed only at the last
	}{
		{true, []int{0}},
		{true, []int{2, 2, 5, 9, 8, 8, 7}},
		{true, []int{3, 1, 4, 2}},
		{false, []int{1, 9, 1, 0}},
	} {
		w := commitWatch{ordered: c.ordered}
		for i, n := range c.committing {
			if got := w.observe(n); got != (i == len(c.committing)-1) {
				t.Errorf("%+v: got %t at %d", c, got, i)
			}
		}
	}
}
