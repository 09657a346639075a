package pgwire_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql/pgwire"
	"ottla.dev/ottla/ottlatest"
)

const testTimeout = 20 * time.Second

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// failingLog fails a test for each error in the log, such as a recovered panic.
type failingLog struct{ testing.TB }

func (l failingLog) Write(line []byte) (int, error) {
	l.Errorf("%s", line)
	return len(line), nil
}

func serve(t testing.TB, cfg pgwire.Config) *pgwire.Server {
	cfg.Log = slog.New(slog.NewTextHandler(failingLog{t}, &slog.HandlerOptions{Level: slog.LevelError}))
	s := pgwire.Serve(must(net.Listen("tcp", "127.0.0.1:0")), cfg)
	t.Cleanup(func() { s.Close() })
	return s
}

// fixture is a server in front of a cluster without authentication.
type fixture struct {
	*testing.T
	server *pgwire.Server
	kafka  *kgo.Client
}

func newFixture(t *testing.T, cfg pgwire.Config) fixture {
	cfg.Cluster.Options = []kgo.Opt{kgo.SeedBrokers(ottlatest.NewCluster(t).Bootstrap()...)}
	kafka := must(kgo.NewClient(cfg.Cluster.Options...))
	t.Cleanup(kafka.Close)
	return fixture{t, serve(t, cfg), kafka}
}

func (f fixture) topic(name string, values ...string) {
	must(kadm.NewClient(f.kafka).CreateTopic(f.Context(), 1, 1, nil, name))
	f.produce(name, values...)
}

func (f fixture) produce(topic string, values ...string) {
	var records []*kgo.Record
	for _, v := range values {
		records = append(records, &kgo.Record{Topic: topic, Value: []byte(v)})
	}
	if err := f.kafka.ProduceSync(f.Context(), records...).FirstErr(); err != nil {
		f.Fatal(err)
	}
}

func connect(t *testing.T, url string) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(context.Background()) })
	return conn
}

func urlOf(s *pgwire.Server) string { return fmt.Sprintf("postgres://ann@%s/ottla", s.Addr()) }

// client sends single messages, and describes the responses in a few words.
type client struct {
	t *testing.T
	net.Conn
	*pgproto3.Frontend
	key pgproto3.CancelRequest
}

func newClient(t *testing.T, socket net.Conn) *client {
	t.Cleanup(func() { socket.Close() })
	socket.SetDeadline(time.Now().Add(testTimeout))
	return &client{t: t, Conn: socket, Frontend: pgproto3.NewFrontend(socket, socket)}
}

func dial(t *testing.T, s *pgwire.Server) *client {
	return newClient(t, must(net.Dial("tcp", s.Addr().String())))
}

func logIn(t *testing.T, url string) *client {
	conn := connect(t, url).PgConn()
	// After a slow write, pgx has a read pending in the background, which would take the first response.
	if err := conn.SyncConn(t.Context()); err != nil {
		t.Fatal(err)
	}
	hijacked := must(conn.Hijack())
	c := newClient(t, hijacked.Conn)
	c.key = pgproto3.CancelRequest{ProcessID: hijacked.PID, SecretKey: hijacked.SecretKey}
	return c
}

func (c *client) send(messages ...pgproto3.FrontendMessage) {
	for _, m := range messages {
		c.Send(m)
	}
	if err := c.Flush(); err != nil {
		c.t.Fatal(err)
	}
}

// expect reads as many responses as want has words.
func (c *client) expect(want string) {
	c.t.Helper()
	var got []string
	for _, word := range strings.Fields(want) {
		text, detail := c.next()
		got = append(got, text)
		if text != word {
			c.t.Fatalf("got  %s %s\nwant %s", strings.Join(got, " "), detail, want)
		}
	}
}

func (c *client) query(text, want string) {
	c.t.Helper()
	c.send(&pgproto3.Query{String: text})
	c.expect(want)
}

func (c *client) next() (word, detail string) {
	m, err := c.Receive()
	if err != nil {
		return "closed", err.Error()
	}
	switch m := m.(type) {
	case *pgproto3.ErrorResponse:
		return m.Severity + ":" + m.Code, m.Message + " " + m.Detail
	case *pgproto3.NoticeResponse:
		return m.Severity + ":" + m.Code, m.Message
	}
	return strings.ReplaceAll(describe(m), " ", "_"), ""
}

func describe(m pgproto3.BackendMessage) string {
	var parts []string
	switch m := m.(type) {
	case *pgproto3.ReadyForQuery:
		return "ready:" + string(m.TxStatus)
	case *pgproto3.CommandComplete:
		return string(m.CommandTag)
	case *pgproto3.ParameterStatus:
		return m.Name + "=" + m.Value
	case *pgproto3.ParameterDescription:
		return fmt.Sprint("params", m.ParameterOIDs)
	case *pgproto3.CopyData:
		return fmt.Sprintf("%q", m.Data)
	case *pgproto3.RowDescription:
		for _, f := range m.Fields {
			parts = append(parts, fmt.Sprintf("%s:%d", f.Name, f.DataTypeOID))
		}
		return "<" + strings.Join(parts, ",") + ">"
	case *pgproto3.DataRow:
		for _, v := range m.Values {
			if v == nil {
				v = []byte("NULL")
			}
			parts = append(parts, strings.Trim(fmt.Sprintf("%q", v), `"`))
		}
		return "(" + strings.Join(parts, ",") + ")"
	}
	return strings.TrimPrefix(fmt.Sprintf("%T", m), "*pgproto3.")
}
