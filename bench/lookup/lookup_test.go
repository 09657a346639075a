// Package lookup_test measures lookups by key through the PostgreSQL protocol, in a materialized view of Ottla and in
// an indexed table of PostgreSQL, while their rows are updated. It is a Go benchmark because it starts its servers
// with internal/test/testbed. bench/README.md has the command.
package lookup_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/load"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

var (
	rows    = flag.Int64("rows", 1_000_000, "the number of rows")
	growth  = flag.Int64("growth", 10, "by how many times the view then grows; 1 skips that")
	clients = flag.Int("clients", 16, "the number of connections")
	period  = flag.Duration("period", 3*time.Second, "the length of a turn")
	program = flag.String("ottla", "", "the path of the Ottla binary (default: build it)")
)

const (
	turns          = 3
	partitions     = 4
	updateInterval = 100 * time.Millisecond
	updatedRows    = 100 // in each interval

	lookupQuery = `SELECT id, n, name FROM accounts WHERE id = $1`
	viewQuery   = `CREATE MATERIALIZED VIEW accounts AS
		SELECT id, count(*) AS n, 'account ' || id AS name FROM (SELECT id::bigint AS id FROM events) GROUP BY id`
)

// A side is a server with the relation accounts.
type side struct {
	name   string
	url    string
	update func(ids []int64) error
}

type rig struct {
	b        *testing.B
	broker   *testbed.Broker
	producer *kgo.Client
	ottla    side
	rows     int64 // of the view
}

func (g *rig) check(err error) {
	g.b.Helper()
	if err != nil {
		g.b.Fatal(err)
	}
}

func (g *rig) connect(url string) *pgx.Conn {
	conn, err := pgx.Connect(g.b.Context(), url)
	g.check(err)
	return conn
}

// BenchmarkLookups prints a row for each turn. The sides alternate.
func BenchmarkLookups(b *testing.B) {
	g := &rig{b: b}
	g.startOttla()
	postgres := g.startPostgres()
	fmt.Println("| Server | Rows | Lookups per second | p50 | p99 | Server CPU per lookup | Client CPU per lookup |")
	fmt.Println("|---|--:|--:|--:|--:|--:|--:|")
	notes := g.growView(*rows)
	for range turns {
		g.measure(postgres, *rows)
		g.measure(g.ottla, g.rows)
	}
	notes += g.memory()
	if *growth > 1 {
		notes += g.growView(*rows * *growth)
		for range turns {
			g.measure(postgres, *rows) // shows whether the machine has changed its speed
			g.measure(g.ottla, g.rows)
		}
		notes += g.memory()
	}
	fmt.Print("\n", notes)
}

func (g *rig) startOttla() {
	testbed.Require(g.b)
	exe := *program
	if exe == "" {
		exe = testbed.Ottla(g.b)
	}
	listener := testbed.FreeAddr(g.b)
	g.broker = testbed.StartBroker(g.b, exe,
		"ottla.sql.enable=true",
		"ottla.sql.listener="+listener,
		"ottla.sql.state.dir="+g.b.TempDir(),
		"log.flush.interval.messages=9223372036854775807") // PostgreSQL runs without fsync too
	var err error
	g.producer, err = kgo.NewClient(kgo.SeedBrokers(g.broker.Addr), kgo.DefaultProduceTopic("events"))
	g.check(err)
	g.b.Cleanup(g.producer.Close)
	_, err = kadm.NewClient(g.producer).CreateTopic(g.b.Context(), partitions, 1, nil, "events")
	g.check(err)
	g.ottla = side{name: "Ottla", url: "postgres://bench@" + listener + "/ottla", update: g.produce}
	wait.Within(g.b, testbed.Timeout, "the view is created", func() error {
		conn, err := pgx.Connect(g.b.Context(), g.ottla.url)
		if err != nil {
			return err
		}
		defer conn.Close(g.b.Context())
		_, err = conn.Exec(g.b.Context(), viewQuery)
		return err
	})
}

func (g *rig) startPostgres() side {
	server := testbed.StartPostgres(g.b, "wal_level=replica")
	server.Exec("postgres",
		fmt.Sprintf(`CREATE TABLE accounts AS
			SELECT id::bigint, 1::bigint AS n, 'account ' || id AS name FROM generate_series(0, %d) AS id`, *rows-1),
		`ALTER TABLE accounts ADD PRIMARY KEY (id)`,
		`VACUUM ANALYZE accounts`)
	url := server.URL("postgres")
	writer := g.connect(url)
	g.b.Cleanup(func() { _ = writer.Close(context.Background()) })
	return side{name: "PostgreSQL", url: url, update: func(ids []int64) error {
		_, err := writer.Exec(g.b.Context(), `UPDATE accounts SET n = n + 1 WHERE id = ANY($1)`, ids)
		return err
	}}
}

// produce writes an event for each ID.
func (g *rig) produce(ids []int64) error {
	records := make([]*kgo.Record, len(ids))
	for i, id := range ids {
		records[i] = &kgo.Record{Value: fmt.Appendf(nil, `{"id":%d}`, id)}
	}
	return g.producer.ProduceSync(g.b.Context(), records...).FirstErr()
}

// growView adds rows until the view has a number of them, waits for the index, and describes how long that took.
func (g *rig) growView(to int64) string {
	const chunk = 50_000
	start := time.Now()
	expected := g.broker.AwaitOffsets("accounts", 0) + to - g.rows
	for g.rows < to {
		var ids []int64
		for ; g.rows < to && len(ids) < chunk; g.rows++ {
			ids = append(ids, g.rows)
		}
		g.check(g.produce(ids))
	}
	g.broker.AwaitOffsets("accounts", expected)
	conn := g.connect(g.ottla.url)
	defer conn.Close(g.b.Context())
	wait.Within(g.b, testbed.Timeout, "the view has no lag", func() error { return hasCaughtUp(g.b.Context(), conn) })

	loaded := time.Now()
	g.check(lookUp(g.b.Context(), conn, to-1))
	return fmt.Sprintf("%d rows: the view took %.1f s, and the first lookup, which fills the index, %.1f s.\n",
		to, loaded.Sub(start).Seconds(), time.Since(loaded).Seconds())
}

func hasCaughtUp(ctx context.Context, conn *pgx.Conn) error {
	result, _ := conn.Query(ctx, `SHOW QUERIES`) // the rows have the error
	query, err := pgx.CollectOneRow(result, pgx.RowToMap)
	if err == nil && (fmt.Sprint(query["state"]) != "running" || fmt.Sprint(query["lag"]) != "0") {
		err = fmt.Errorf("got %v", query)
	}
	return err
}

// lookUp runs the query, which pgx prepares once for each connection, and checks its row.
func lookUp(ctx context.Context, conn *pgx.Conn, id int64) error {
	var found, n int64
	var name string
	err := conn.QueryRow(ctx, lookupQuery, id).Scan(&found, &n, &name)
	if err == nil && (found != id || n < 1) {
		err = fmt.Errorf("looked up %d, and got (%d, %d, %s)", id, found, n, name)
	}
	return err
}

// measure runs one turn with uniformly random keys. Each connection sends its next query when it has a result.
func (g *rig) measure(s side, rows int64) {
	ctx := g.b.Context()
	conns := make([]*pgx.Conn, *clients)
	for i := range conns {
		conns[i] = g.connect(s.url)
		defer conns[i].Close(ctx)
		g.check(lookUp(ctx, conns[i], 0))
	}

	serverCPU := g.cpuFromNow(g.processes(s, conns)...)
	clientCPU := g.cpuFromNow(os.Getpid())
	end := time.Now().Add(*period)
	latencies := make([][]time.Duration, len(conns))
	var all sync.WaitGroup
	all.Go(func() { g.update(s, rows, end) })
	for i, conn := range conns {
		all.Go(func() {
			for start := time.Now(); start.Before(end); start = time.Now() {
				if err := lookUp(ctx, conn, rand.Int64N(rows)); err != nil {
					g.b.Error(err)
					return
				}
				latencies[i] = append(latencies[i], time.Since(start))
			}
		})
	}
	all.Wait()
	if g.b.Failed() {
		g.b.FailNow()
	}

	server := serverCPU()
	client := clientCPU()
	sorted := slices.Concat(latencies...)
	slices.Sort(sorted)
	millis := func(percent int) float64 { return sorted[len(sorted)*percent/100].Seconds() * 1000 }
	each := func(cpu time.Duration) int64 { return cpu.Microseconds() / int64(len(sorted)) }
	fmt.Printf("| %s | %d | %.0f | %.2f ms | %.2f ms | %d µs | %d µs |\n", s.name, rows,
		float64(len(sorted))/period.Seconds(), millis(50), millis(99), each(server), each(client))
}

// processes returns the processes that serve connections. That of Ottla also does the updates.
func (g *rig) processes(s side, conns []*pgx.Conn) (pids []int) {
	if s.name == g.ottla.name {
		return []int{g.broker.PID()}
	}
	for _, conn := range conns {
		pids = append(pids, int(conn.PgConn().PID()))
	}
	return pids
}

// cpuFromNow returns a function for the CPU time that processes have used since the call.
func (g *rig) cpuFromNow(pids ...int) func() time.Duration {
	before, err := load.Processes(pids...)
	g.check(err)
	return func() time.Duration {
		after, err := load.Processes(pids...)
		g.check(err)
		return after.CPU - before.CPU
	}
}

func (g *rig) update(s side, rows int64, end time.Time) {
	ticker := time.NewTicker(updateInterval)
	defer ticker.Stop()
	for now := time.Now(); now.Before(end); now = <-ticker.C {
		ids := make([]int64, updatedRows)
		for i := range ids {
			ids[i] = rand.Int64N(rows)
		}
		if err := s.update(ids); err != nil {
			g.b.Error(err)
			return
		}
	}
}

// memory describes the anonymous memory of the node, which has the broker, the runner and the index.
func (g *rig) memory() string {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", g.broker.PID()))
	found := regexp.MustCompile(`RssAnon:\s+(\d+) kB`).FindSubmatch(status)
	if found == nil {
		return fmt.Sprintf("The memory is unknown: %v.\n", err)
	}
	kB, _ := strconv.Atoi(string(found[1])) // digits
	return fmt.Sprintf("%d rows: the node has %d MB of anonymous memory.\n", g.rows, kB>>10)
}
