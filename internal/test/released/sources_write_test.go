package released_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// bulkRows is enough rows for a worker to store offsets within a snapshot and within a transaction.
const bulkRows = 10_000

// TestRegenerateSources1 has the released worker write sources1Data. It starts database servers.
//
//	go test ./internal/test/released -run TestRegenerateSources1 -regenerate
func TestRegenerateSources1(t *testing.T) {
	onlyToRegenerate(t)
	exe := testbed.OttlaAt(t, "0.2.0")
	path, err := filepath.Abs(sources1Data)
	check(t, err)
	dir := t.TempDir()
	t.Chdir(dir) // the configs name a relative path
	addr, c := newCluster(t)
	props := sourceWorkerProperties(addr)
	props["ottla.connect.allowed.paths"] = dir
	w := testbed.StartWorker(t, exe, props)

	var responses fixture
	stop := func(connector string) {
		w.Do(http.MethodPut, "/connectors/"+connector+"/stop", nil, nil)
		wait.For(t, "the connector to stop", func() error { return checkStopped(w.REST, connector) })
		addResponse[any](t, &responses, w.REST, "/connectors/"+connector+"/offsets")
	}
	for _, start := range capturedDatabases() {
		db := start(t)
		db.exec("CREATE TABLE bulk (id int PRIMARY KEY)", insertBulk(0))
		db.startCapture(t, w.REST, addr)
		db.exec(insertBulk(bulkRows))
		testbed.Consume(t, addr, strings.Replace(db.topic, "items", "bulk", 1), 2*bulkRows)
		stop(db.name)
	}
	execSQLite(t, sqliteBefore)
	for _, polled := range polledTopics() {
		connection := map[string]string{"connection.url": "jdbc:sqlite:shop.db", "timestamp.column.name": "at"}
		w.Put(polled.connector, jdbcSource(connection, polled.config))
		checkItems(t, addr, polled.topic, "1 one", "2 two")
		stop(polled.connector)
	}
	w.Kill()

	var f fixture
	f.addTopics(c, "compact", "connect-configs", "connect-offsets")
	f = f.withLastOffsetOfEachForm(t)
	f.addTopics(c, "delete", historyTopic)
	writeFixture(t, path, append(f, responses...))
}

func checkStopped(w testbed.REST, connector string) error {
	var status states
	if err := w.Try(http.MethodGet, "/connectors/"+connector+"/status", nil, &status); err != nil {
		return err
	}
	if status.Connector.State != "STOPPED" || len(status.Tasks) > 0 {
		return fmt.Errorf("the status of %s is %+v", connector, status)
	}
	return nil
}

// withLastOffsetOfEachForm drops each offset that is followed by one with the same key and the same
// member names.
func (f fixture) withLastOffsetOfEachForm(t *testing.T) (kept fixture) {
	seen := map[string]bool{}
	for _, fields := range slices.Backward(f) {
		if fields[0] == "record" && fields[1] == "connect-offsets" {
			var members map[string]any
			check(t, json.Unmarshal([]byte(fields[4]), &members))
			form := fmt.Sprint(fields[3], members["messageType"], slices.Sorted(maps.Keys(members)))
			if seen[form] {
				continue
			}
			seen[form] = true
		}
		kept = append(kept, fields)
	}
	slices.Reverse(kept)
	return kept
}

// insertBulk returns a statement that inserts bulkRows rows into the table bulk, from the given ID on.
func insertBulk(first int) string {
	const digit = "(SELECT 0 AS n UNION SELECT 1 UNION SELECT 2 UNION SELECT 3 UNION SELECT 4 " +
		"UNION SELECT 5 UNION SELECT 6 UNION SELECT 7 UNION SELECT 8 UNION SELECT 9)"
	return fmt.Sprintf(`INSERT INTO bulk SELECT %d + a.n + 10*b.n + 100*c.n + 1000*d.n
		FROM %[2]s a, %[2]s b, %[2]s c, %[2]s d`, first, digit)
}
