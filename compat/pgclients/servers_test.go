// Package pgclients_test runs PostgreSQL's clients against Ottla and against a real PostgreSQL with equal tables, and
// compares what they print. The clients send their own catalog queries. Grafana, Metabase and DBeaver are not
// installed; testdata has queries that use the same relations, functions and syntax as theirs.
package pgclients_test

import (
	"net"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
)

// servers are the URLs of two databases with equal tables.
type servers struct {
	ottla, postgres string
	broker          string // the address for Kafka's protocol
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// statements returns those of a file in testdata, which end with a semicolon at the end of a line.
func statements(t *testing.T, file string) []string {
	t.Helper()
	text, err := os.ReadFile("testdata/" + file)
	check(t, err)
	return strings.Split(strings.TrimSuffix(string(text), ";\n"), ";\n")
}

func connect(t *testing.T, url string) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), url)
	check(t, err)
	t.Cleanup(func() { _ = conn.PgConn().Conn().Close() })
	return conn
}

func execute(t *testing.T, url string, all ...string) {
	t.Helper()
	conn := connect(t, url)
	for _, statement := range all {
		if _, err := conn.Exec(t.Context(), statement); err != nil {
			t.Fatalf("%s\n%v", statement, err)
		}
	}
}

func startServers(t *testing.T) servers {
	t.Helper()
	testbed.Require(t)
	listener := testbed.FreeAddr(t)
	broker := testbed.StartBroker(t, testbed.Ottla(t), "ottla.sql.enable=true", "ottla.sql.listener="+listener)
	postgres := testbed.StartPostgresVersion(t, "15", "timezone=UTC")
	postgres.Exec("postgres", "CREATE DATABASE ottla")
	s := servers{
		ottla:    "postgres://" + testbed.PostgresUser + "@" + listener + "/ottla?sslmode=disable",
		postgres: postgres.URL("ottla"),
		broker:   broker.Addr,
	}
	broker.Await(t, "the SQL listener accepts connections", func() error {
		conn, err := net.Dial("tcp", listener)
		if err != nil {
			return err
		}
		return conn.Close()
	})

	// This topic has no declaration, so its columns come from these records.
	testbed.Produce(t, broker.Addr,
		&kgo.Record{Topic: "web.clicks", Value: []byte(`{"url":"/a","n":1,"ratio":1,"seen":true,"tags":["x"]}`)},
		&kgo.Record{Topic: "web.clicks", Value: []byte(`{"url":"/b","n":2,"ratio":0.5,"seen":null,"tags":[]}`)},
	)
	execute(t, s.postgres,
		`CREATE TABLE "web.clicks" (url text, n bigint, ratio double precision, seen boolean, tags jsonb)`,
		`INSERT INTO "web.clicks" VALUES ('/a', 1, 1, true, '["x"]'), ('/b', 2, 0.5, NULL, '[]')`,
	)

	admin := kadm.NewClient(testbed.Client(t, broker.Addr))
	for _, topic := range []string{"customers", "OrderLines"} {
		_, err := admin.CreateTopic(t.Context(), 2, 1, nil, topic)
		check(t, err)
	}
	execute(t, s.postgres, statements(t, "tables.sql")...)
	execute(t, s.ottla, statements(t, "tables.sql")...)
	return s
}

// compare runs a client against both servers. Its output must be the same, and must contain a text.
func (s servers) compare(t *testing.T, expected string, run func(url string) string) {
	t.Helper()
	want := run(s.postgres)
	if !strings.Contains(want, expected) {
		t.Fatalf("the output for PostgreSQL lacks %q:\n%s", expected, want)
	}
	gotLines := strings.Split(run(s.ottla), "\n")
	wantLines := strings.Split(want, "\n")
	for i := range min(len(gotLines), len(wantLines)) {
		if gotLines[i] != wantLines[i] {
			t.Errorf("line %d\nOttla:      %s\nPostgreSQL: %s", i+1, gotLines[i], wantLines[i])
			if len(gotLines) != len(wantLines) { // all further lines may differ
				break
			}
		}
	}
	if len(gotLines) != len(wantLines) {
		t.Errorf("Ottla printed %d lines, and PostgreSQL %d", len(gotLines), len(wantLines))
	}
}
