package postgres

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

// The ways in which a seed may end.
const (
	endedEqual   = "equal"
	endedStopped = "stopped with the cause"
	endedWarned  = "different with a warning that names the table"
)

// Random writes, schema changes, restarts and a failover leave topics whose replay by key equals
// their tables, unless the task says why not. A seed determines the operations, but not how far the
// task has come at each of them.
func TestSmokeRandomMigrations(t *testing.T) {
	onEachVersion(t, func(t *testing.T, pg *testbed.Postgres) {
		seeds := seed.Each(3)
		endings := map[string]int{}
		for _, n := range seeds {
			t.Run(fmt.Sprint("seed ", n), func(t *testing.T) { endings[runSeed(t, pg, n)]++ })
		}
		t.Logf("the seeds ended as follows: %v", endings)
		if len(seeds) >= 20 && endings[endedEqual] <= len(seeds)/2 {
			t.Error("most seeds must end equal, or they compare nothing")
		}
	})
}

// trial is the run of one seed.
type trial struct {
	*database
	random *rand.Rand
	conn   *pgx.Conn
	schema randomSchema
	topics *replay
	log    []string

	// mayCrash is false while the standby lags: records beyond the stored offset could then be of
	// lost transactions, which no connector can notice.
	mayCrash   bool
	failedOver bool

	cancel context.CancelFunc // of the running task, if any
	result chan error
}

func runSeed(t *testing.T, pg *testbed.Postgres, n uint64) string {
	x := &trial{
		database: &database{T: t, pg: pg, name: "postgres", config: configFor(pg, "postgres", "p", "random", nil)},
		random:   rand.New(rand.NewPCG(n, 0)),
		topics:   &replay{rows: map[string]map[string]map[string]any{}},
		mayCrash: true,
	}
	x.conn = must(pgx.Connect(t.Context(), pg.URL(x.name)))
	defer x.cleanUp(n)
	x.configure()
	x.createTables()
	if err := x.catchUp(); err != nil {
		t.Fatal(err)
	}
	x.steps(15)
	if x.chance(3) {
		x.failOver()
	}
	x.steps(15)
	x.halt()
	err := x.catchUp()
	switch {
	case err == nil:
		return x.compare()
	case x.failedOver && strings.Contains(err.Error(), "changes may be missing: the server left timeline"):
		t.Log(err)
		return endedStopped
	}
	t.Fatalf("the task failed: %v", err)
	return ""
}

func (x *trial) chance(oneIn int) bool { return x.random.IntN(oneIn) == 0 }

func pick[T any](x *trial, values ...T) T { return values[x.random.IntN(len(values))] }

func (x *trial) configure() {
	x.schema.viaRoot = x.chance(2)
	x.schema.truncates = !x.chance(12)
	maps.Copy(x.config, map[string]string{
		"table.include.list":         `s\.t\d+,s\.p` + when(!x.schema.viaRoot, `_\d+`),
		"publish.via.partition.root": fmt.Sprint(x.schema.viaRoot),
		"snapshot.mode":              pick(x, "initial", "when_needed"),
		"heartbeat.interval.ms":      "10",
	})
	if mode := pick(x, "", "", "filtered", "all_tables"); mode != "" {
		x.config[autocreateProperty] = mode
	}
	if !x.schema.truncates {
		x.config["skipped.operations"] = "t"
	}
}

func (x *trial) cleanUp(n uint64) {
	x.halt()
	if x.Failed() {
		x.Logf("OTTLA_SEED=%d repeats this, with %v:\n%s", n, x.config, strings.Join(x.log, "\n"))
	}
	wait.Within(x, testbed.Timeout, "the slot is dropped", func() error {
		_, err := x.conn.Exec(x.Context(),
			"SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT temporary")
		return err
	})
	x.sql("DROP PUBLICATION IF EXISTS random, random_ottla_inserts; DROP SCHEMA s CASCADE")
	closeConn(x.Context(), x.conn)
}

// sql runs a transaction. One that would duplicate a key has no effect.
func (x *trial) sql(format string, args ...any) {
	const deadlock = "40P01"
	const duplicate = "23505"
	statements := fmt.Sprintf(format, args...)
	x.log = append(x.log, statements)
	_, err := x.conn.Exec(x.Context(), statements)
	for sqlState(err) == deadlock { // with a snapshot
		_, err = x.conn.Exec(x.Context(), statements)
	}
	if err != nil && (sqlState(err) != duplicate || strings.Contains(statements, "TABLE")) {
		x.Fatalf("%s: %v", statements, err)
	}
}

func (x *trial) steps(n int) {
	for range n {
		switch kind := x.random.IntN(20); {
		case kind < 10:
			x.write()
		case kind < 17:
			x.migrate()
		case kind == 17:
			x.halt()
		case kind == 18: // the task ends after a few records, perhaps within a transaction or a snapshot
			x.halt()
			x.topics.limit = 2 + x.random.IntN(8)
			_ = x.catchUp() // a lasting failure recurs at the end
			x.halt()
		default:
			_ = x.catchUp()
		}
	}
}

func (x *trial) failOver() {
	reconnect := func() {
		closeConn(x.Context(), x.conn)
		x.conn = must(pgx.Connect(x.Context(), x.pg.URL(x.name)))
	}
	x.mayCrash = false
	x.log = append(x.log, "-- the standby stops receiving")
	x.pg.CopyToStandby()
	x.halt()
	reconnect()
	kept := x.schema
	if x.chance(2) {
		x.steps(4)
	}
	x.sql("INSERT INTO s.other SELECT FROM generate_series(1, 20)")
	x.failedOver = true
	_ = x.catchUp()
	x.log = append(x.log, "-- failover")
	x.pg.FailOver()
	x.halt()
	reconnect()
	x.schema = kept
	x.mayCrash = true
}

// launch starts the task, unless it is running.
func (x *trial) launch() {
	if x.cancel != nil {
		return
	}
	x.log = append(x.log, "-- start")
	env := connecttest.Env(x, properties(), x.config)
	env.Log = slog.New(slog.DiscardHandler)
	x.host = &connecttest.Host{}
	env.Host = x.host
	var ctx context.Context
	ctx, x.cancel = context.WithCancel(x.Context())
	x.result = make(chan error, 1)
	x.topics.heartbeats = make(chan *offset, 1)
	go func() { x.result <- run(ctx, env, x.topics) }()
}

// halt ends the task. In a crash, the offset of its last records is not stored.
func (x *trial) halt() {
	crash := x.chance(3) && x.mayCrash
	if x.cancel == nil {
		return
	}
	x.cancel()
	x.log = append(x.log, fmt.Sprintf("-- stop (crash: %t): %v", crash, <-x.result))
	x.cancel = nil
	x.topics.end(crash)
}

// catchUp runs the task until it is idle at the end of the WAL, or has ended.
func (x *trial) catchUp() error {
	x.launch()
	ctx, cancel := context.WithTimeout(x.Context(), testbed.Timeout)
	defer cancel()
	var end lsn
	// The status is reported after a heartbeat, so only the next one shows that it is up to date.
	for idle := 0; idle < 2; {
		select {
		case err := <-x.result:
			x.result <- err
			return err
		case <-ctx.Done():
			x.Fatalf("the task does not catch up: %+v", x.host.Progress())
		case o := <-x.topics.heartbeats:
			if end == 0 { // only now has the task changed the publication and read the catalog
				if err := x.conn.QueryRow(ctx, "SELECT pg_current_wal_lsn()::text").Scan(&end); err != nil {
					x.Fatal(err)
				}
			} else if o.snapshot == nil && o.commit >= end {
				idle++
			}
		}
	}
	return nil
}

// compare checks the topics of the tables that exist.
func (x *trial) compare() string {
	x.halt()
	ending := endedEqual
	warnings := x.host.Progress().Warnings
	for name, t := range x.schema.captured() {
		var fields []string
		for _, role := range t.key {
			fields = append(fields, fmt.Sprintf("'%s=' || %[1]s", t.columns[role]))
		}
		query := fmt.Sprintf("SELECT concat_ws(' ', concat_ws(',', %s), %s, %s, v) FROM s.%s",
			strings.Join(fields, ", "), t.columns[idRole], t.columns[tenantRole], name)
		rows, _ := x.conn.Query(x.Context(), query)
		want := must(pgx.CollectRows(rows, pgx.RowTo[string]))
		slices.Sort(want)
		got := x.topics.table("p.s." + name)
		isNamed := func(w string) bool {
			return strings.Contains(w, "may differ") && strings.Contains(w, "s."+name+",")
		}
		lostKey := func(w string) bool { return strings.HasPrefix(w, "the key of earlier changes of s."+name+" ") }
		switch {
		case slices.Equal(got, want):
		case !x.schema.truncates && slices.ContainsFunc(warnings, isNamed), slices.ContainsFunc(warnings, lostKey):
			ending = endedWarned
		default:
			x.Errorf("the replay of %s is\n%q, but the table has\n%q; the warnings are %q", name, got, want, warnings)
		}
	}
	return ending
}

var errLimit = errors.New("the test stops the task")

// replay is a worker that applies records by key, as a sink that upserts does. It stores only some
// positions before the task ends.
type replay struct {
	heartbeats chan *offset // receives the offsets of heartbeats while a test waits

	// The test uses these only while no task runs.
	rows      map[string]map[string]map[string]any // by topic and key
	limit     int                                  // of the records until Emit fails, unless 0
	last      connect.Position
	positions int
	stored    string
	onCommit  func(connect.Position)
}

func (p *replay) end(crash bool) {
	if !crash {
		p.store()
	}
	p.last = connect.Position{}
	p.limit = 0
}

func (p *replay) store() {
	if p.last.Offset != nil {
		p.stored = string(must(json.Marshal(p.last.Offset)))
		p.onCommit(p.last)
	}
}

func (p *replay) Offset(_ context.Context, _ connect.SourcePartition, v any) (bool, error) {
	if p.stored == "" {
		return false, nil
	}
	return true, json.Unmarshal([]byte(p.stored), v)
}

func (p *replay) Emit(_ context.Context, r *connect.SourceRecord) error {
	if strings.HasPrefix(r.Topic, "__debezium-heartbeat") {
		select {
		case p.heartbeats <- r.Position.Offset.(*offset):
		default:
		}
		p.Advance(r.Position)
		return nil
	}
	p.limit--
	if p.limit == 0 {
		return errLimit
	}
	p.apply(r)
	p.Advance(r.Position)
	return nil
}

func (p *replay) apply(r *connect.SourceRecord) {
	value, _ := r.Value.(*connect.Struct)
	if p.rows[r.Topic] == nil || value != nil && value.Get("op") == "t" {
		p.rows[r.Topic] = map[string]map[string]any{}
	}
	rows := p.rows[r.Topic]
	key := keyText(*r)
	switch {
	case value == nil:
		delete(rows, key)
	case value.Get("after") != nil:
		if rows[key] == nil {
			rows[key] = map[string]any{}
		}
		after := value.Get("after").(*connect.Struct)
		for i, f := range after.Schema.Fields {
			role, _, _ := strings.Cut(f.Name, "_") // a rename changes only the suffix
			rows[key][role] = after.Values[i]
		}
	}
}

// table returns the rows of a topic in the form of compare's query.
func (p *replay) table(topic string) (rows []string) {
	for key, row := range p.rows[topic] {
		text := fmt.Sprint(key, " ", row["id"], " ", row["tenant"], " ", row["v"])
		if twice, ok := row["twice"].(int32); ok && twice != 2*row["v"].(int32) {
			text += " with a stale generated column"
		}
		rows = append(rows, text)
	}
	slices.Sort(rows)
	return rows
}

func (p *replay) Advance(position connect.Position) {
	p.last = position
	p.positions++
	if p.positions%5 == 0 {
		p.store()
	}
}

func (p *replay) Commit(context.Context) error {
	p.store()
	return nil
}

func (p *replay) OnCommit(f func(connect.Position)) { p.onCommit = f }

func (p *replay) Reject(where string, cause error) error { return fmt.Errorf("%s: %w", where, cause) }
