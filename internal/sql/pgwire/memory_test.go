package pgwire_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ottla.dev/ottla/internal/sql/pgwire"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/test/wait"
)

func TestPreparedStatementsShareOneBudget(t *testing.T) {
	f := newFixture(t, pgwire.Config{Memory: 12 << 20})
	f.topic("t", `{"id":1}`)
	long := "SELECT id FROM t WHERE id IN (" + strings.Repeat("1,", 5000) + "1)"
	var conns []*pgconn.PgConn
	var err error
	for err == nil && len(conns) < 10 { // each statement takes about a megabyte
		conns = append(conns, connect(t, urlOf(f.server)).PgConn())
		_, err = conns[len(conns)-1].Prepare(t.Context(), "s", long, nil)
	}
	if refusal, ok := errors.AsType[*pgconn.PgError](err); !ok || refusal.Code != "53200" || len(conns) < 3 {
		t.Fatalf("statement %d got the error %v", len(conns), err)
	}
	if result := conns[0].ExecParams(t.Context(), "SELECT id FROM t", nil, nil, nil, nil).Read(); result.Err != nil {
		t.Errorf("an ordinary query fails: %v", result.Err)
	}
	for _, conn := range conns {
		conn.Close(t.Context())
	}
	wait.Until(t, "the memory of the closed connections", func() bool { return f.server.MemoryInUse() == 0 })
}

func TestScansWaitForMemory(t *testing.T) {
	const memory = 3 << 20
	f := newFixture(t, pgwire.Config{Memory: memory, SpillDir: t.TempDir()})
	var records []string
	for i := range 2000 {
		records = append(records, fmt.Sprintf(`{"id":%d}`, i))
	}
	f.topic("t", records...)

	// Three paused cursors take all memory.
	holder := connect(t, urlOf(f.server))
	must(holder.Exec(t.Context(), "BEGIN"))
	for i := range 3 {
		must(holder.Exec(t.Context(), fmt.Sprintf("DECLARE c%d CURSOR FOR SELECT id FROM t ORDER BY id DESC", i)))
	}
	wait.Until(t, "the cursors to start", func() bool { return f.server.MemoryInUse() >= memory })
	withTimeout := connect(t, urlOf(f.server))
	must(withTimeout.Exec(t.Context(), "SET statement_timeout = 200"))
	if _, err := withTimeout.Exec(t.Context(), "SELECT count(*) FROM t"); !strings.Contains(fmt.Sprint(err), "57014") {
		t.Errorf("a scan beyond the budget got the error %v", err)
	}

	counts := make([]int, 8)
	var clients sync.WaitGroup
	for i := range counts {
		conn := connect(t, urlOf(f.server))
		clients.Go(func() {
			if err := conn.QueryRow(t.Context(), "SELECT count(DISTINCT id) FROM t").Scan(&counts[i]); err != nil {
				t.Error(err)
			}
		})
	}
	must(holder.Exec(t.Context(), "COMMIT"))
	clients.Wait()
	if slices.Min(counts) != len(records) {
		t.Errorf("got the counts %v", counts)
	}
	wait.Until(t, "the memory of the queries", func() bool { return f.server.MemoryInUse() == 0 })
}

func TestMetricsShowTheMemoryOfCachedTables(t *testing.T) {
	const memory = 12 << 20
	metrics := metric.New()
	f := newFixture(t, pgwire.Config{Memory: memory, Metrics: metrics})
	f.topic("t")
	conn := connect(t, urlOf(f.server))
	must(conn.Exec(t.Context(), "CREATE TABLE t (id int PRIMARY KEY)"))
	for _, text := range []string{"INSERT INTO t VALUES (1)", "SELECT * FROM t", "SELECT * FROM t"} {
		must(conn.Exec(t.Context(), text))
	}
	got := map[string]float64{}
	for _, family := range must(metrics.Gather()) {
		got[strings.TrimPrefix(family.GetName(), "ottla_sql_listener_memory_")] = family.Metric[0].GetGauge().GetValue()
	}
	if got["cached_bytes"] == 0 || got["used_bytes"] != got["cached_bytes"] || got["limit_bytes"] != memory {
		t.Errorf("got %v", got)
	}
}

// seed returns the INSERT that dbt makes of a CSV file with 15 columns.
func seed(rows int) string {
	list := make([]string, rows)
	for i := range list {
		five := fmt.Sprintf("%d, -%[1]d.25,'a text of some words, no. %[1]d','2026-01-02'::date,NULL", i)
		list[i] = "(" + five + "," + five + "," + five + ")"
	}
	return "INSERT INTO seed VALUES " + strings.Join(list, ",")
}

func TestLongInsertRunsOrIsRejectedByTheMemoryLimit(t *testing.T) {
	const five = "id# int, amount# numeric, name# text, day# date, flag# boolean"
	var columns []string
	for _, suffix := range []string{"1", "2", "3"} {
		columns = append(columns, strings.ReplaceAll(five, "#", suffix))
	}
	f := newFixture(t, pgwire.Config{})
	f.topic("seed")
	conn := connect(t, urlOf(f.server))
	must(conn.Exec(t.Context(), "CREATE TABLE seed ("+strings.Join(columns, ",")+")"))
	must(conn.Exec(t.Context(), seed(10_000)))
	var sum int
	err := conn.QueryRow(t.Context(), "SELECT sum(id3) FROM seed WHERE amount2 < 0 AND day1 = '2026-01-02'").Scan(&sum)
	if err != nil || sum != 10_000*9999/2 {
		t.Errorf("got the sum %d and the error %v", sum, err)
	}

	small := serve(t, pgwire.Config{Memory: 32 << 20, Cluster: pgwire.Cluster{Options: f.kafka.Opts()}})
	c := logIn(t, urlOf(small))
	c.query(seed(10_000), "ERROR:54000 ready:I")
	c.query(seed(1000), "INSERT_0_1000 ready:I") // it takes more than a third of the memory
	wait.Until(t, "the memory of the statements", func() bool { return small.MemoryInUse() == 0 })
}
