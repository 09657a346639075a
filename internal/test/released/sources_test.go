package released_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/builtin"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/mysql"
	"ottla.dev/ottla/connect/postgres"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/workertest"
)

// sources1Data is a fixture with the offsets of the database sources and MySQL's schema history. All of
// its connectors are stopped. Of the offsets that a connector stored, it has the last of each form.
const sources1Data = "testdata/sources1.txt"

// historyTopic is the schema history of the MySQL connectors.
const historyTopic = "history"

// The rows of the SQLite database, before and after the released worker has read it. Rows 2 and 3 have
// the same timestamp, so both members of an offset are needed to tell them apart.
const (
	sqliteBefore = `CREATE TABLE items (id INTEGER PRIMARY KEY NOT NULL, name TEXT, at TIMESTAMP NOT NULL);
		INSERT INTO items VALUES (1, 'one', '2020-01-01 00:00:01.250'), (2, 'two', '2020-01-01 00:00:02.500')`
	sqliteAfter = `INSERT INTO items VALUES (3, 'three', '2020-01-01 00:00:02.500');
		UPDATE items SET name = 'changed', at = '2020-01-01 00:00:03.000' WHERE id = 1`
)

// A polledTopic is written by a JDBC source that reads the SQLite database.
type polledTopic struct {
	connector, topic string
	config           map[string]string
	want             []string // the rows that follow those of sqliteBefore
}

func polledTopics() []polledTopic {
	return []polledTopic{
		{
			connector: "by-id",
			topic:     "by-id-items",
			config:    map[string]string{"mode": "incrementing", "topic.prefix": "by-id-"},
			want:      []string{"3 three"},
		},
		{
			connector: "by-both",
			topic:     "by-both-items",
			config:    map[string]string{"mode": "timestamp+incrementing", "topic.prefix": "by-both-"},
			want:      []string{"3 three", "1 changed"},
		},
		{
			connector: "by-query",
			topic:     "by-query",
			config: map[string]string{
				"mode": "incrementing", "topic.prefix": "by-query", "query": "SELECT * FROM items",
			},
			want: []string{"3 three"},
		},
	}
}

// execSQLite runs statements in the database of polledTopics, which is in the current directory.
func execSQLite(t *testing.T, statements string) {
	t.Helper()
	db, err := sql.Open("sqlite", "shop.db") // the JDBC connector links the driver
	check(t, err)
	_, err = db.ExecContext(t.Context(), statements)
	check(t, errors.Join(err, db.Close()))
}

// A worker shows the stored offsets of all sources, and the JDBC sources resume after theirs.
func TestSourceOffsets1Open(t *testing.T) {
	data := readFixture(t, sources1Data)
	t.Chdir(t.TempDir())
	execSQLite(t, sqliteBefore)
	execSQLite(t, sqliteAfter)
	addr, kafka := newCluster(t)
	kafka.load(data)
	w := workertest.Start(t, sourceWorkerProperties(addr), builtin.Plugins())
	data.awaitResponses(t, w.REST)
	for _, polled := range polledTopics() {
		w.Do(http.MethodPut, "/connectors/"+polled.connector+"/resume", nil, nil)
	}
	for _, polled := range polledTopics() {
		checkItems(t, addr, polled.topic, polled.want...)
	}
}

func sourceWorkerProperties(addr string) map[string]string {
	return map[string]string{
		"bootstrap.servers":              addr,
		"exactly.once.source.support":    "enabled",
		"offset.flush.interval.ms":       "100",
		"offset.storage.partitions":      "1",
		"status.storage.partitions":      "1",
		"key.converter":                  "JsonConverter",
		"value.converter":                "JsonConverter",
		"key.converter.schemas.enable":   "false",
		"value.converter.schemas.enable": "false",
	}
}

// An item is a row of the table items.
type item struct {
	ID   int
	Name string
}

// checkItems checks the first committed records of a topic, which are rows or change events.
func checkItems(t *testing.T, addr, topic string, want ...string) {
	t.Helper()
	var got []string
	for _, r := range testbed.Consume(t, addr, topic, len(want)) {
		var value struct {
			item
			Op    string
			After item
		}
		check(t, json.Unmarshal(r.Value, &value))
		if value.Op == "" {
			got = append(got, fmt.Sprint(value.ID, " ", value.Name))
		} else {
			got = append(got, fmt.Sprint(value.Op, " ", value.After.ID, " ", value.After.Name))
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("topic %s has %q, want %q", topic, got, want)
	}
}

// A position in a database's log means nothing without that server, so this test checks only that the
// connectors understand every member of it. TestCaptureHandover resumes from such positions.
func TestCaptureOffsets1AreUnderstood(t *testing.T) {
	data := readFixture(t, sources1Data)
	for name, plugins := range map[string]connect.Plugins{
		"postgres":    postgres.Plugins(),
		"mysql":       mysql.Plugins(),
		"mysql-gtids": mysql.Plugins(),
	} {
		t.Run(name, func(t *testing.T) {
			connector := plugins.Connectors[0]
			env := connecttest.Env(t, connector.Config, data.connectorConfig(t, name))
			for _, stored := range append(data.storedOffsets(t, name), data.historyPositions(t, name)...) {
				if err := connector.Source(t.Context(), env, stored); !errors.Is(err, errOffsetRead) {
					t.Fatalf("the source does not read the offset %s: %v", stored.offset, err)
				}
				stored.checkUnderstood(t)
			}
		})
	}
}

var errOffsetRead = errors.New("the offset has been read")

// A storedOffset is a source task that gives its source an offset, and then ends it with errOffsetRead
// before it connects to anything.
type storedOffset struct {
	connect.SourceTask
	partition connect.SourcePartition
	offset    []byte
	decoded   any // the source's own form of the offset
}

func (s *storedOffset) OnCommit(func(connect.Position)) {}

func (s *storedOffset) Offset(_ context.Context, partition connect.SourcePartition, v any) (bool, error) {
	if partition != s.partition {
		return false, fmt.Errorf("the offset is stored under %s", s.partition)
	}
	if err := json.Unmarshal(s.offset, v); err != nil {
		return false, err
	}
	s.decoded = v
	return false, errOffsetRead
}

// checkUnderstood checks that the source would store every member of the offset again.
func (s *storedOffset) checkUnderstood(t *testing.T) {
	t.Helper()
	encoded, err := json.Marshal(s.decoded)
	check(t, err)
	var got, want any
	check(t, errors.Join(json.Unmarshal(encoded, &got), json.Unmarshal(s.offset, &want)))
	if !includes(got, want) {
		t.Errorf("the source reads the offset\n%s\nas\n%s", s.offset, encoded)
	}
}

// storedOffsets returns the offsets of a connector.
func (f fixture) storedOffsets(t *testing.T, connector string) (offsets []*storedOffset) {
	t.Helper()
	for _, r := range f.rows("record") {
		if r[0] != "connect-offsets" {
			continue
		}
		var name string
		var partition map[string]any
		check(t, json.Unmarshal([]byte(r[2]), &[]any{&name, &partition}))
		if name == connector {
			offsets = append(offsets, &storedOffset{
				partition: connect.NewSourcePartition(partition),
				offset:    []byte(r[3]),
			})
		}
	}
	if len(offsets) == 0 {
		t.Fatalf("connector %s has no offsets", connector)
	}
	return offsets
}

// historyPositions returns the positions of a MySQL connector's records in the schema history. They have
// the form of offsets, and decide which records apply when the connector resumes.
func (f fixture) historyPositions(t *testing.T, connector string) (positions []*storedOffset) {
	t.Helper()
	for _, r := range f.rows("record") {
		if r[0] != historyTopic {
			continue
		}
		var record struct {
			Source   map[string]any
			Position json.RawMessage
		}
		check(t, json.Unmarshal([]byte(r[3]), &record))
		if record.Source["server"] == connector {
			partition := connect.NewSourcePartition(record.Source)
			positions = append(positions, &storedOffset{partition: partition, offset: record.Position})
		}
	}
	return positions
}

// connectorConfig returns the stored config of a connector.
func (f fixture) connectorConfig(t *testing.T, connector string) map[string]string {
	t.Helper()
	var config struct{ Properties map[string]string }
	for _, r := range f.rows("record") {
		if r[2] == "connector-"+connector {
			check(t, json.Unmarshal([]byte(r[3]), &config))
		}
	}
	return config.Properties
}
