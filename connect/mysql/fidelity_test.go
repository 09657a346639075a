package mysql

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/connect/mysql/internal/ddl"
	"ottla.dev/ottla/ottlatest"
)

// TestFidelity checks that keys and values are the server's, or that the task reports why not.
func TestFidelity(t *testing.T) {
	eachServer(t, func(t *testing.T, start func(...string) *server) {
		s := start()
		bootstrap := ottlatest.NewCluster(t).Bootstrap()[0]
		run := func(name string, test func(*database)) {
			t.Run(name, func(t *testing.T) { test(newDatabase(t, s, bootstrap, name, nil)) })
		}
		run("key_values", keepsKeyValues)
		run("unique_key", followsReplacedUniqueKey)
		run("divergences", reportsDivergences)
		run("corrected", correctsDivergences)
		run("guardrail", limitsTables)
		run("reports", followsReportedStatements)
		run("renamed", readsRenamedTable)
		run("labels", resolvesLabels)
		run("stored_labels", looksUpLabelsInRows)
		run("inexact", reportsInexactValues)
		run("advice", warnsOfCascades)
		run("keyless", truncatesKeylessTableBeforeItsSecondReading)
		if !s.mariaDB { // it has no functional indexes
			run("behind", keepsKeysWhileBehind)
		}
	})
}

// expectKeys runs the connector for records with these keys.
func (d *database) expectKeys(want ...string) {
	d.Helper()
	source := d.start()
	for _, want := range want {
		var got []string
		if key, ok := source.Next().Key.(*connect.Struct); ok {
			for i, f := range key.Schema.Fields {
				got = append(got, fmt.Sprint(f.Name, "=", key.Values[i]))
			}
		}
		if strings.Join(got, ",") != want {
			d.Fatalf("got the key %s, want %s", got, want)
		}
	}
	d.offsets = source.Stop()
}

// A row has one key in the snapshot and in the stream, whatever the session's settings.
func keepsKeyValues(d *database) {
	const text = "10時〜12時 −5 £"
	d.config["database.initial.statements"] = "SET NAMES latin1; SET time_zone = '+02:00'"
	d.exec("CREATE TABLE t (s varchar(30) CHARSET sjis, at timestamp(3), n int, f float, PRIMARY KEY (s, at, f))",
		"SET time_zone = '+00:00'; INSERT INTO t VALUES ('"+text+"', '2024-01-02 03:04:05.120', 0, 1.2345678)")
	const key = "s=" + text + ",at=2024-01-02T03:04:05.120Z,f=1.2345678"
	d.expectKeys(key)
	// The second byte of the column's name is a backslash.
	d.exec("UPDATE t SET n = 1", "SET NAMES sjis", "CREATE TABLE u (`\x95\x5c` enum('\x81\x60') PRIMARY KEY)",
		"INSERT INTO u VALUES (1)")
	d.expectKeys(key, "表=〜")
}

func followsReplacedUniqueKey(d *database) {
	d.exec("CREATE TABLE members (email varchar(40) NOT NULL, tenant int NOT NULL, UNIQUE KEY by_email (email))",
		"INSERT INTO members VALUES ('a', 1)")
	d.config["skipped.operations"] = "t"
	d.expectKeys("email=a")
	d.exec("ALTER TABLE members DROP INDEX by_email, ADD UNIQUE KEY by_tenant (email, tenant)",
		"INSERT INTO members VALUES ('a', 2), ('a', 3), ('a', 4), ('a', 5)")
	const change = "the key of unique_key.members changes from (email VARCHAR) to (email VARCHAR, tenant INT)"
	d.config[divergenceProperty] = "adaptive"
	d.expectFailure(change, divergenceProperty+"=warn")
	for i, c := range []struct {
		mode   string
		warned bool
	}{{"correct", true}, {"adaptive", true}, {"ignore", false}, {"adaptive", false}} {
		d.config[divergenceProperty] = c.mode
		source := d.start()
		key := source.Next().Key.(*connect.Struct)
		if got, want := fmt.Sprint(key.Values), fmt.Sprint([]any{"a", i + 2}); got != want {
			d.Errorf("got the key %s, want %s", got, want)
		}
		if c.warned && i > 0 { // the first run reports it with its next status
			d.awaitWarning(change)
		} else if warnings := d.host.Progress().Warnings; !c.warned && len(warnings) > 0 {
			d.Errorf("with the mode %s, the warnings are %q", c.mode, warnings)
		}
		d.offsets = source.Stop()
	}
}

func keepsKeysWhileBehind(d *database) {
	d.config["table.exclude.list"] = "behind.copy"
	d.config["skipped.operations"] = "t"
	d.exec("CREATE TABLE t (a int, b int, PRIMARY KEY (b, a)); INSERT INTO t VALUES (1, 2)")
	d.expectKeys("b=2,a=1")
	d.exec(
		"INSERT INTO t VALUES (3, 4); ALTER TABLE t RENAME COLUMN b TO c, MODIFY a bigint; DELETE FROM t WHERE a = 1",
		"CREATE TABLE copy LIKE t; INSERT INTO copy TABLE t; DROP TABLE t; ALTER TABLE copy RENAME TO t",
		"INSERT INTO t VALUES (5, 6)",
		"CREATE TABLE u (n int UNIQUE, a int NOT NULL, s char(9) NOT NULL, g int AS (a + 1) NOT NULL INVISIBLE, UNIQUE ((a * 2)))",
		"ALTER TABLE u ADD UNIQUE (a); ALTER TABLE u DROP KEY a, ADD UNIQUE (s(1), g); INSERT INTO u VALUES (NULL, 1, 'xy')",
	)
	d.expectKeys("b=4,a=3", "c=2,a=1", "c=2,a=1", "c=6,a=5", "s=xy,g=2")
}

// Without truncate events and repairs, the task cannot correct a topic.
func reportsDivergences(d *database) {
	d.config["skipped.operations"] = "t"
	d.config["ottla.repair.mode"] = "manual"
	const create = "(id int PRIMARY KEY, g int AS (id + 1)) PARTITION BY RANGE (id) " +
		"(PARTITION p VALUES LESS THAN (5), PARTITION q VALUES LESS THAN MAXVALUE)"
	for i, c := range []struct {
		statements, want string
		stops            bool // in the mode adaptive
	}{
		{"ALTER TABLE @ DROP PARTITION p", "DROP PARTITION removes rows", false},
		{"DROP TABLE @; CREATE TABLE @ " + create, "keeps the old rows", false},
		{
			"CREATE TABLE x@ LIKE @; INSERT INTO x@ (id) VALUES (2); RENAME TABLE @ TO y@, x@ TO @",
			"was replaced by",
			false,
		},
		{"ALTER TABLE @ MODIFY g int AS (id + 2)", "column g changes values", true},
		{"ALTER TABLE @ DROP PRIMARY KEY", "from (id INT) to none", true},
		{
			"CREATE TABLE x@ LIKE @; ALTER TABLE x@ REMOVE PARTITIONING; ALTER TABLE @ EXCHANGE PARTITION p WITH TABLE x@",
			"EXCHANGE PARTITION changes the rows", true,
		},
		{"CREATE TABLE x@ (keyless int); INSERT INTO x@ VALUES (2); RENAME TABLE x@ TO @b", "lacks its rows", true},
	} {
		name := fmt.Sprint("t", i)
		exec := func(statements string) { d.exec(strings.ReplaceAll(statements, "@", name)) }
		d.offsets = nil
		d.config["table.include.list"] = "divergences." + name + "b?"
		exec("CREATE TABLE @ " + create + "; INSERT INTO @ (id) VALUES (1)")
		d.expect(name + " r [1 2] last")
		exec(c.statements + "; INSERT INTO @ (id) VALUES (7), (8)")
		d.config[divergenceProperty] = "fail"
		d.expectFailure(c.want)
		d.config[divergenceProperty] = "adaptive"
		if c.stops {
			d.expectFailure(c.want)
			d.config[divergenceProperty] = "correct"
		}
		for _, id := range []string{"7", "8"} { // the second task has the warning from the offset
			source := d.start()
			if got := summary(source.Next()); !strings.HasPrefix(got, name+" c ["+id+" ") {
				d.Fatalf("after %s: got %s, want the row %s", c.statements, got, id)
			}
			d.offsets = source.Stop()
		}
		d.awaitWarning(c.want)
	}
}

func correctsDivergences(d *database) {
	d.config["table.include.list"] = "corrected.t"
	d.exec("CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id) "+
		"(PARTITION p VALUES LESS THAN (5), PARTITION q VALUES LESS THAN MAXVALUE)", "INSERT INTO t VALUES (1), (6)")
	d.expect("t r [1]", "t r [6] last")
	d.exec("ALTER TABLE t DROP PARTITION p")
	d.oneByOne("t t", "t r [6]")
	d.exec("CREATE TABLE copy LIKE t; INSERT INTO copy VALUES (7); RENAME TABLE t TO old, copy TO t")
	d.oneByOne("t t", "t r [7]")
	d.exec("ALTER TABLE t REMOVE PARTITIONING; ALTER TABLE t RENAME COLUMN id TO code")
	d.expectKeys("", "code=7")
	d.exec("TRUNCATE t")
	d.expect("t t")
	d.exec("ALTER TABLE t DROP PRIMARY KEY")
	const obstacle = "the task cannot correct that, because it has no primary key"
	d.config[divergenceProperty] = "adaptive"
	d.expectFailure(obstacle)
	delete(d.config, divergenceProperty)
	d.exec("INSERT INTO t VALUES (8), (9)")
	source := d.start()
	d.expectFrom(source, "t c [8]", "t c [9]")
	d.awaitWarning("cannot repair the topic of corrected.t: it has no primary key")
	d.offsets = source.Stop()
	d.exec("TRUNCATE t; INSERT INTO t VALUES (10)")
	d.oneByOne("t t", "t c [10]")
	d.expectNoWarnings()
}

func limitsTables(d *database) {
	d.exec("CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY); INSERT INTO a VALUES (1)")
	d.config["guardrail.collections.max"] = "1"
	d.config["guardrail.collections.limit.action"] = "fail"
	d.expectFailure("2 tables are captured, but the limit is 1")
	d.config["guardrail.collections.max"] = "2"
	d.expect("a r [1] last")
}

func readsRenamedTable(d *database) {
	d.config["table.exclude.list"] = "renamed.staged"
	d.exec("CREATE TABLE t (id int PRIMARY KEY, f float); INSERT INTO t VALUES (1, 1.2345678)")
	d.expect("t r [1 1.2345678] last")
	d.exec("CREATE TABLE staged LIKE t; INSERT INTO staged VALUES (2, 1.2345678), (3, 0); RENAME TABLE staged TO u")
	d.oneByOne("u r [2 1.2345678]", "u r [3 0]")
	d.exec("DROP TABLE u; CREATE TABLE u (s char(1) PRIMARY KEY) SELECT 'a' AS s")
	d.oneByOne("u t", "u c [a]")
}

const votes = "CREATE TABLE votes (id int PRIMARY KEY, reaction enum('👍', '👎', '?', 'it''s 😀'), " +
	"tags set('a', '🍎', '🍐')) COLLATE utf8mb4_bin; INSERT INTO votes VALUES (1, '👍', '🍐')"

func resolvesLabels(d *database) {
	d.exec(votes)
	d.expect("votes r [1 👍 🍐] last")
	d.exec("INSERT INTO votes VALUES (2, '👎', 'a,🍎'), (3, '?', ''), (4, 4, 7)",
		"CREATE TABLE copy AS SELECT * FROM votes WHERE id = 2")
	d.expect("votes c [2 👎 a,🍎]")
	d.exec("DROP TABLE votes") // the history has the labels
	d.expect("votes c [3 ? ]", "votes c [4 it's 😀 a,🍎,🍐]", "copy c [2 👎 a,🍎]")
}

// The user has only the documented privileges, and so cannot create a temporary table.
func looksUpLabelsInRows(d *database) {
	d.exec(votes, "CREATE USER reader IDENTIFIED BY 'secret'",
		"GRANT SELECT, RELOAD, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO reader")
	d.config["database.user"] = "reader"
	d.config["database.password"] = "secret"
	d.expect("votes r [1 👍 🍐] last")
	d.exec("INSERT INTO votes VALUES (2, '👎', 7), (3, '?', ''), (4, 4, ''); DELETE FROM votes WHERE id = 4")
	d.config[convertingProperty] = "fail"
	source := d.start()
	records, err := source.Wait()
	if len(records) != 2 || summary(records[0]) != "votes c [2 👎 a,🍎,🍐]" || summary(records[1]) != "votes c [3 ? ]" ||
		!strings.Contains(fmt.Sprint(err), "column reaction: inexact value: unknown label number 4") {
		d.Fatalf("got %d records and the error %v", len(records), err)
	}
	d.offsets = source.Offsets()
	stopped := d.offsets
	delete(d.config, convertingProperty)
	d.oneByOne("votes c [4 it's ? ]", "votes d [4 it's ? ]", "votes tombstone")
	d.awaitWarning("column stored_labels.votes.reaction: unknown label number 4")

	d.offsets = stopped
	_, remedy, _ := strings.Cut(err.Error(), "run: ")
	grant, _, _ := strings.Cut(remedy, ";")
	d.exec(grant)
	d.expect("votes c [4 it's 😀 ]")
}

// Debezium's defaults move early years, wrap large numbers and replace zero dates, all without a word.
func reportsInexactValues(d *database) {
	d.exec("CREATE TABLE t (id int PRIMARY KEY, n bigint unsigned, day date, y year)",
		"INSERT INTO t VALUES (1, 1, '0001-01-01', 0)")
	d.expect("t r [1 1 -719162 0] last")
	d.exec("INSERT INTO t VALUES (2, 1, '0001-01-01', 0)")
	d.expect("t c [2 1 -719162 0]")

	d.exec("SET sql_mode = ''", "INSERT INTO t VALUES (3, 18446744073709551615, '0000-00-00', NULL)")
	d.config[convertingProperty] = "fail"
	d.expectFailure("column n: inexact value: a BIGINT UNSIGNED from 2^63 on", "bigint.unsigned.handling.mode=precise")
	d.config["bigint.unsigned.handling.mode"] = "precise"
	d.expectFailure("column day: inexact value: a date with a zero month or day")
	delete(d.config, convertingProperty)
	source := d.start()
	record := source.Next()
	if got := summary(record); !strings.Contains(got, "18446744073709551615") {
		d.Errorf("got %s", got)
	}
	const exact = `[{"path":["value","after","day"],"text":"0000-00-00"}]`
	if got := record.Headers[len(record.Headers)-1].Value; got != exact {
		d.Errorf("got the header %v, want %s", got, exact)
	}
}

func truncatesKeylessTableBeforeItsSecondReading(d *database) {
	d.exec("CREATE TABLE t (n int); INSERT INTO t VALUES (1), (1), (2)")
	d.expect("t r [1]")
	d.expect("t t", "t r [1]", "t r [1]", "t r [2] last")
}

// Without automatic repairs, the warning names the command.
func warnsOfCascades(d *database) {
	d.config[divergenceProperty] = "fail" // which does not apply to them
	d.exec("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE child (id int PRIMARY KEY)",
		"INSERT INTO t VALUES (1); INSERT INTO child VALUES (1)")
	source := d.start()
	d.expectFrom(source, "child r [1]", "t r [1] last")
	d.exec("ALTER TABLE child ADD FOREIGN KEY (id) REFERENCES t (id) ON DELETE CASCADE; DELETE FROM t")
	d.expectFrom(source, "t d [1]", "t tombstone")
	d.awaitWarning("after a change to advice.t may have changed rows of advice.child")
	d.awaitWarning("ottla connect snapshot")
}

// Debezium and earlier releases store no indexes, and kept a key after its index was dropped.
func TestIndexesOfAnOlderHistory(t *testing.T) {
	id := cdc.TableID{Namespace: "d", Name: "t"}
	writer := ddl.NewCatalog(0, "utf8mb4")
	r := restorer{catalog: ddl.NewCatalog(0, "utf8mb4"), server: "p", at: offset{file: "b.2"}}
	for _, c := range []struct {
		sql    string
		unique bool
	}{
		{"CREATE TABLE t (a int NOT NULL, b int NOT NULL, UNIQUE u (a), KEY k (b))", true},
		{"DROP INDEX k ON t", true},
		{"ALTER TABLE t DROP INDEX u, ADD UNIQUE (a, b)", false},
	} {
		changes, _ := writer.Apply(ddl.Statement{SQL: c.sql, Database: "d"})
		var record historyRecord
		must(0, json.Unmarshal(must(json.Marshal(newHistoryRecord("p", offset{file: "b.1"}, changes[0]))), &record))
		for _, stored := range record.Changes {
			stored.Table.Indexes = nil
			stored.Table.Key = []string{"a"}
		}
		r.apply(record)
		task := &task{settings: testSettings(t, nil), catalog: r.catalog}
		task.env = connecttest.Env(t, nil, nil)
		task.emitter = cdc.NewEmitter(task.Settings, "mysql", task.env, nil)
		must(task.newTable(r.catalog.Table(id), sourceSchema("mysql")))
		if warned := strings.Contains(
			fmt.Sprint(task.warnings.List()), "rows of d.t can share the key (a)",
		); warned == c.unique {
			t.Errorf("after %s, the warnings are %q", c.sql, task.warnings.List())
		}
	}
}

// The old primary logged the statement as its sixth transaction, which the new one never got.
func TestHistoryLeavesOutAStatementThatAFailoverLost(t *testing.T) {
	const (
		old      = "00000000-0000-0000-0000-000000000001"
		promoted = "00000000-0000-0000-0000-000000000002"
	)
	record := newHistoryRecord("p", offset{file: "b.1", gtids: old + ":1-5"}, ddl.Change{})
	record.GTID = old + ":6"
	for gtids, want := range map[string]bool{old + ":1-6": true, old + ":1-5," + promoted + ":1": false} {
		r := restorer{server: "p", at: offset{file: "b.1", gtids: gtids}, byGTID: true}
		if r.includes(record) != want {
			t.Errorf("the offset %s includes the statement: got %t", gtids, !want)
		}
	}
}

// In MariaDB's driver, these options ask for a verified server.
func TestOptionsOfMariaDBsDriver(t *testing.T) {
	for options, want := range map[string]string{
		"driver.useSsl=true":                                            "verify-full",
		"driver.sslMode=true":                                           "verify-full",
		"driver.sslMode=VERIFY_FULL":                                    "verify-full",
		"database.useSSL=1 driver.trustServerCertificate=true":          "trust",
		"driver.useSsl=true driver.disableSslHostnameVerification=true": "verify-ca",
	} {
		config := testSettings(t, nil).cfg.Original()
		for option := range strings.FieldsSeq(options) {
			name, value, _ := strings.Cut(option, "=")
			config[name] = value
		}
		cfg, _ := mariaDBProperties().Parse(config)
		byMySQLsName := strings.NewReplacer("trust", "required", "-ca", "_ca", "-full", "_identity")
		if got := sslMode(cfg); got != byMySQLsName.Replace(want) || checkDriverOptions(cfg) != nil {
			t.Errorf("%s: got the mode %s and the problems %v, want %s", options, got, checkDriverOptions(cfg), want)
		}
		config["database.ssl.mode"] = "disable"
		cfg, _ = mariaDBProperties().Parse(config)
		if problems := checkDriverOptions(cfg); !strings.Contains(fmt.Sprint(problems), "database.ssl.mode="+want) {
			t.Errorf("%s: got the problems %v, want the mode %s", options, problems, want)
		}
	}
}

func TestOptionsThatWouldHaveNoEffect(t *testing.T) {
	for options, want := range map[string]string{
		"database.requireSSL=true":                                         "",
		"database.requireSSL=true database.ssl.mode=preferred":             "database.ssl.mode=required",
		"database.requireSSL=true database.ssl.mode=verify_ca":             "",
		"driver.sslMode=VERIFY_IDENTITY database.ssl.mode=required":        "database.ssl.mode=verify_identity",
		"database.verifyServerCertificate=true database.ssl.mode=required": "database.ssl.mode=verify_ca",
		"driver.allowPublicKeyRetrieval=false database.ssl.mode=disabled":  "database.ssl.mode=required",
		"driver.allowPublicKeyRetrieval=true database.useSSL=false":        "",
		"driver.trustCertificateKeyStoreUrl=file:ca.jks":                   "database.ssl.truststore",
		"database.enabledTLSProtocols=TLSv1.2":                             "",
		"driver.tlsVersions=TLSv1.3":                                       "limit the versions",
		"database.socketFactory=com.example.Tunnel":                        "run a proxy",
		"driver.sessionVariables=a=1":                                      "database.initial.statements",
		"schema.include.list=shop":                                         "database.include.list",
		"snapshot.new.tables=parallel":                                     "snapshot.mode=always",
	} {
		config := testSettings(t, nil).cfg.Original()
		for option := range strings.FieldsSeq(options) {
			name, value, _ := strings.Cut(option, "=")
			config[name] = value
		}
		cfg, problems := properties().Parse(config)
		if problems == nil {
			_, problems = newSettings(cfg)
		}
		if !strings.Contains(fmt.Sprint(problems), want) || (want == "") != (len(problems) == 0) {
			t.Errorf("%s: got the problems %v, want %q", options, problems, want)
		}
		onlyWarns := want == "" || slices.Contains(
			[]string{"database.initial.statements", "database.include.list", "snapshot.mode=always"}, want)
		if err := connect.Errors(problems); onlyWarns != (err == nil) {
			t.Errorf("%s: got the error %v", options, err)
		}
	}
	s := testSettings(t, map[string]string{"internal.schema.history.internal.ddl.filter": "DROP .*"})
	if !s.ddlFilter.Match("DROP TABLE t") {
		t.Error("Debezium's name of the DDL filter has no effect")
	}
}
