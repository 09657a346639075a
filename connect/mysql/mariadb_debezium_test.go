package mysql

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

// inMariaDB returns the lines of a script for MySQL without what MariaDB lacks, and without the zero years
// and dates on which Debezium's snapshot fails there.
func inMariaDB(lines []string) (translated []string) {
	replacer := strings.NewReplacer(
		" SRID 4326", "",
		" 0xCAFE,", "",
		" COMMENT 'a, (b'", "", " COMMENT 'with defaults'", "", // Debezium copies them although include.schema.comments is false
		"0), (4, 5,", "2000), (4, 5,",
		"'0000-00-00'", "'2000-01-01'",
		", v vector(2)", ", v int", "STRING_TO_VECTOR('[1.5,-2]')", "1",
		"SET binlog_transaction_compression = ON; ", "",
		"SET binlog_rows_query_log_events = ON; ", "",
		"SET gtid_next = 'AUTOMATIC:batch'; ", "SET gtid_domain_id = 1; ",
	)
	for _, line := range lines {
		if !strings.HasPrefix(line, "SET sql_mode = ''; INSERT INTO shop.times") {
			translated = append(translated, replacer.Replace(line))
		}
	}
	return translated
}

func TestMariaDBSameAsDebezium(t *testing.T) {
	const (
		ownTypes = " (id uuid PRIMARY KEY, u uuid, j json)"
		ownRow   = ` VALUES ('123e4567-e89b-12d3-a456-426655440001', NULL, '{"a": [1, 2.0]}')`
	)
	s := startMariaDB(t)
	java := side{name: "java", bootstrap: ottlatest.NewCluster(t).Bootstrap()[0]}
	ours := side{name: "ottla", bootstrap: ottlatest.NewCluster(t).Bootstrap()[0]}
	java.REST = testbed.StartJavaConnect(t, testbed.WorkerProperties(java.bootstrap, "connect"),
		testbed.DebeziumMariaDB).REST
	ours.REST = workertest.Start(t, testbed.WorkerProperties(ours.bootstrap, "connect"), Plugins()).REST
	for _, line := range inMariaDB(script("setup.sql")) {
		s.Exec("", line)
	}
	s.Exec("", "CREATE TABLE shop.own"+ownTypes, "INSERT INTO shop.own"+ownRow)
	t.Run("snapshot", func(t *testing.T) {
		compareRecords(t, s, java, ours, map[string]map[string]string{"plain": {}},
			[]string{"INSERT INTO shop.zdone VALUES (0)"})
	})
	t.Run("stream", func(t *testing.T) {
		streamed := slices.Concat([]string{"CREATE TABLE shop.own2" + ownTypes, "INSERT INTO shop.own2" + ownRow},
			inMariaDB(changes()))
		config := map[string]string{"snapshot.mode": "no_data", "include.query": "true"}
		compareRecords(t, s, java, ours, map[string]map[string]string{"streamed": config}, streamed)
	})
	t.Run("switch", func(t *testing.T) { switchWorkers(t, s, "gtids", java, ours, java, ours) })
	t.Run("back in a transaction", func(t *testing.T) { backInTransaction(t, s, java) })
	t.Run("incremental", func(t *testing.T) { handOverIncremental(t, s, java, ours) })
}

// handOverIncremental gives both workers an offset in the middle of an incremental snapshot. Debezium reads
// the table from its start, and Ottla continues with the same records.
func handOverIncremental(t *testing.T, s *server, java, ours side) {
	d := newDatabase(t, s, java.bootstrap, "adhoc", map[string]string{
		signalProperty:                     "adhoc.signals",
		"snapshot.include.collection.list": "adhoc.ready",
	})
	d.exec("CREATE TABLE signals (id varchar(42) PRIMARY KEY, type varchar(32) NOT NULL, data varchar(2048))",
		"CREATE TABLE ready (id int PRIMARY KEY); INSERT INTO ready VALUES (1)",
		"CREATE TABLE t (id int PRIMARY KEY, n decimal(5,2)); INSERT INTO t VALUES (1, 1.5), (2, NULL), (3, 3)")
	d.expect("ready r [1] last")
	d.exec(`INSERT INTO signals VALUES ('1', 'execute-snapshot', '{"data-collections": ["adhoc.t"]}')`)
	d.expect(`signals c [1 execute-snapshot {"data-collections": ["adhoc.t"]}]`, "t r [1 1.50]")
	lastRecord := func(side side, rows int) string {
		side.create(d.name, d.config)
		for partition, offset := range d.offsets {
			side.resume(t, d.name, json.RawMessage(fmt.Sprintf(`{"offsets":[{"partition":%s,"offset":%s}]}`,
				partition, offset)))
		}
		last := testbed.Consume(t, side.bootstrap, "adhoc.adhoc.t", rows)[rows-1]
		side.Do("DELETE", "/connectors/"+d.name, nil, nil)
		s.awaitReplicas(t, 0)
		// Debezium names the transaction of its own watermark as the source.
		varying := regexp.MustCompile(`"(pos|ts_.s|server_id)":\d+|"(file|gtid)":(null|"[-\w.]+")`)
		return varying.ReplaceAllString(string(last.Key)+string(last.Value), "…")
	}
	want := lastRecord(java, 3)
	if got := lastRecord(ours, 2); got != want {
		payload := func(record string) string { return record[strings.LastIndex(record, `"payload"`):] }
		t.Errorf("Debezium %s\nOttla    %s", payload(want), payload(got))
	}
}
