package mysql

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"maps"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// script returns the lines of a file in testdata. Each runs in a session of its own.
func script(name string) []string {
	return strings.Split(strings.TrimSpace(string(must(os.ReadFile("testdata/"+name)))), "\n")
}

// changes returns what runs while the connectors stream. It starts with copies of the tables that
// have all types, so that their definitions and rows also pass through the binary log.
func changes() (lines []string) {
	typed := regexp.MustCompile(`shop\.(numbers|texts|times|shapes|defaults)|other\.sets`)
	for _, line := range script("setup.sql") {
		if typed.MatchString(line) {
			lines = append(lines, typed.ReplaceAllString(line, "${0}2"))
		}
	}
	return append(lines, script("changes.sql")...)
}

// modes are the configurations that are compared with Debezium, by topic prefix.
func modes() map[string]map[string]string {
	return map[string]map[string]string{
		"plain": {},
		"doubles": {
			"decimal.handling.mode":         "double",
			"binary.handling.mode":          "hex",
			"time.precision.mode":           "connect",
			"bigint.unsigned.handling.mode": "precise",
			"provide.transaction.metadata":  "true",
			"skipped.operations":            "none",
			"include.query":                 "true",
			"database.include.list":         "shop",
			"schema.history.internal.store.only.captured.databases.ddl": "true", "table.exclude.list": "shop.times.*",
		},
		"narrow": {
			"decimal.handling.mode":        "string",
			"table.include.list":           "shop.zdone,shop.texts.*,shop.numbers.*,shop.grow,shop.defaults2",
			"column.exclude.list":          "shop.texts.*.lb",
			"column.mask.with.3.chars":     "shop.texts.*.t",
			"column.propagate.source.type": "shop.numbers.*",
			"tombstones.on.delete":         "false",
			"message.key.columns":          "shop.numbers:ti,id", "time.precision.mode": "connect",
		},
		"only": {
			"snapshot.mode":      "no_data",
			"table.include.list": "shop.zdone,shop.pairs,shop.times,shop.grow",
			"schema.history.internal.store.only.captured.tables.ddl": "true",
			"enable.time.adjuster": "false",
		},
		"iso": {
			"time.precision.mode":    "isostring",
			"table.include.list":     "shop.zdone,shop.defaults.*",
			"include.schema.changes": "false",
			"binary.handling.mode":   "base64",
		},
		"micro": {
			"time.precision.mode":    "microseconds",
			"table.include.list":     "shop.zdone,shop.times.*",
			"include.schema.changes": "false",
		},
		"nano": {
			"time.precision.mode":    "nanoseconds",
			"table.include.list":     "shop.zdone,shop.defaults.*",
			"include.schema.changes": "false",
		},
	}
}

// server is a MySQL server that hands out the IDs of its replicas.
type server struct {
	*testbed.MySQL
	mariaDB bool
	lastID  atomic.Int64
}

// connector returns the connector for the server.
func (s *server) connector() connect.Connector {
	if s.mariaDB {
		return Plugins().Connectors[1]
	}
	return Plugins().Connectors[0]
}

func startServer(t *testing.T) *server {
	return &server{
		MySQL: testbed.StartMySQL(t, "--gtid-mode=ON", "--enforce-gtid-consistency=ON", "--default-time-zone=+00:00",
			"--performance-schema=OFF"),
	}
}

func (s *server) config(bootstrap, prefix string, extra map[string]string) map[string]string {
	config := map[string]string{
		"connector.class":                     s.connector().Class,
		"database.hostname":                   s.Host,
		"database.port":                       s.Port,
		"database.user":                       testbed.MySQLUser,
		"database.password":                   testbed.Password,
		"database.server.id":                  fmt.Sprint(100 + s.lastID.Add(1)),
		"topic.prefix":                        prefix,
		"schema.history.internal.kafka.topic": prefix + "-history",
		"schema.history.internal.kafka.bootstrap.servers": bootstrap,
	}
	maps.Copy(config, extra)
	return config
}

// value returns the first column of a query's only row.
func (s *server) value(query string) (value string) {
	db := must(sql.Open("mysql", s.DSN("")))
	defer db.Close()
	must(0, db.QueryRowContext(context.Background(), query).Scan(&value))
	return value
}

// awaitReplicas waits until n connections read the binary log.
func (s *server) awaitReplicas(t *testing.T, n int) {
	t.Helper()
	wait.For(t, "the connectors stream", func() error {
		got := s.value("SELECT COUNT(*) FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'")
		if got != fmt.Sprint(n) {
			if n == 0 { // the server notices a closed connection only when it writes to it
				s.Exec("", "FLUSH BINARY LOGS")
			}
			return fmt.Errorf("%s of %d read the binary log", got, n)
		}
		return nil
	})
}

// topics returns the records of all topics whose names start with prefix.
func topics(t *testing.T, bootstrap, prefix string) map[string][]*kgo.Record {
	cl := must(kgo.NewClient(kgo.SeedBrokers(bootstrap)))
	defer cl.Close()
	all := map[string][]*kgo.Record{}
	total := int64(0)
	var names []string
	must(kadm.NewClient(cl).ListEndOffsets(t.Context())).Each(func(o kadm.ListedOffset) {
		if strings.HasPrefix(o.Topic, prefix) {
			names = append(names, o.Topic)
			total = total + o.Offset
		}
	})
	reader := must(kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ConsumeTopics(names...)))
	defer reader.Close()
	for total > 0 && t.Context().Err() == nil {
		for _, r := range reader.PollFetches(t.Context()).Records() {
			all[r.Topic] = append(all[r.Topic], r)
			total = total - 1
		}
	}
	return all
}

func (s *server) disableGTIDs() {
	s.Exec(
		"",
		"SET GLOBAL gtid_mode = ON_PERMISSIVE",
		"SET GLOBAL gtid_mode = OFF_PERMISSIVE",
		"SET GLOBAL gtid_mode = OFF",
	)
}

// database is a database with a connector that runs without a worker.
type database struct {
	*testing.T
	server  *server
	name    string
	config  map[string]string
	offsets connecttest.Offsets
	host    *connecttest.Host // of the last run
}

func newDatabase(t *testing.T, s *server, bootstrap, name string, extra map[string]string) *database {
	s.Exec("", "CREATE DATABASE "+name)
	d := &database{T: t, server: s, name: name, config: s.config(bootstrap, name, map[string]string{
		"database.include.list":                             name,
		"include.schema.changes":                            "false",
		historyPrefix + "store.only.captured.databases.ddl": "true",
	})}
	maps.Copy(d.config, extra)
	return d
}

func (d *database) exec(statements ...string) {
	d.Helper()
	d.server.Exec(d.name, statements...)
}

func (d *database) env() connect.Env {
	env := connecttest.Env(d, d.server.connector().Config, d.config)
	d.host = &connecttest.Host{}
	env.Host = d.host
	return env
}

func (d *database) start() *connecttest.Source {
	return connecttest.StartSource(d, d.server.connector(), d.env(), d.offsets)
}

// expect runs the connector for these records.
func (d *database) expect(want ...string) {
	d.Helper()
	source := d.start()
	for _, want := range want {
		if got := summary(source.Next()); got != want {
			d.Fatalf("from the offset %v: got %s, want %s", d.offsets, got, want)
		}
	}
	d.offsets = source.Stop()
}

// oneByOne restarts the connector after each record.
func (d *database) oneByOne(want ...string) {
	d.Helper()
	for _, want := range want {
		d.expect(want)
	}
}

// expectFailure runs the connector until it fails with an error that has all these parts.
func (d *database) expectFailure(parts ...string) {
	d.Helper()
	records, err := d.start().Wait()
	for _, part := range parts {
		if len(records) > 0 || err == nil || !strings.Contains(err.Error(), part) {
			d.Fatalf("got %d records and the error %v, want only an error with %q", len(records), err, part)
		}
	}
}

// summary describes a record in a few words.
func summary(r connect.SourceRecord) string {
	topic := r.Topic[strings.LastIndexByte(r.Topic, '.')+1:]
	value, _ := r.Value.(*connect.Struct)
	switch {
	case value == nil:
		return topic + " tombstone"
	case value.Get("ddl") != nil:
		return fmt.Sprint(value.Get("ddl"))
	case value.Get("status") != nil:
		return fmt.Sprint(value.Get("status"), " ", value.Get("event_count"))
	case value.Get("op") == nil:
		return "heartbeat"
	}
	row, _ := cmp.Or(value.Get("after"), value.Get("before")).(*connect.Struct)
	text := fmt.Sprint(topic, " ", value.Get("op"))
	if row != nil {
		text += fmt.Sprintf(" %.60s", fmt.Sprint(row.Values))
	}
	if value.Get("source").(*connect.Struct).Get("snapshot") == "last" {
		text += " last"
	}
	return text
}
