package sql_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
)

func TestIntegerOverflowIsAnError(t *testing.T) {
	tables := []sql.Table{declare(t, "t", "CREATE TABLE t (id int PRIMARY KEY, n smallint)")}
	data := topics{"t": jsonTopic(`{"id":2147483647,"n":-32768}`)}
	for _, e := range []string{"id + 1", "n * n", "-n", "abs(n)", "65536 * 65536"} {
		_, err := setup{tables: tables}.run(t, data, "SELECT id FROM t WHERE "+e+" <> 0")
		if err == nil || sqlstate.Of(err) != sqlstate.NumericValueOutOfRange {
			t.Errorf("%s: got %v", e, err)
		}
	}

	// A view of an earlier release has the exact number, and a query can go on with it.
	v, err := planView(t, data, tables, "CREATE MATERIALIZED VIEW v AS SELECT id, id + 1 AS next FROM t")
	must(t, err)
	v.Plan = []byte(strings.ReplaceAll(string(v.Plan), " within integer", ""))
	written := topics{"v": v.applyHistories(t, map[string]*tpchHistory{"t": {inserts: data["t"]}})}
	got := setup{tables: []sql.Table{v.table}}.must(t, written, "SELECT next::bigint, next + 1 FROM v")
	if got.String() != "2147483648 2147483649" {
		t.Errorf("the view has %s", got)
	}
}

// runWith runs a query of a topic with three rows, and returns its error.
func runWith(ctx context.Context, t *testing.T, o sql.Options, text string) error {
	t.Helper()
	statements, err := syntax.Parse(text)
	must(t, err)
	o.Source = &memorySource{topics: topics{"t": jsonTopic(`{"n":1}`, `{"n":2}`, `{"n":3}`)}}
	o.Memory = 1 << 20
	o.Warn = func(string) {}
	q, err := sql.Prepare(ctx, statements[0], o)
	if err != nil {
		return err
	}
	defer q.Close()
	return q.Run(ctx, &result{discard: true})
}

func TestCallsAreRejectedBeforeTheyAllocate(t *testing.T) {
	const limit = 4 << 20
	for _, call := range []string{
		"array_replace(array_fill('a'::text, ARRAY[50, 1000]), 'a', repeat('x', 1000))",
		"array_append(array_fill(0, ARRAY[1000000]), 1)",
		"array_to_string(array_fill(0, ARRAY[50000]), repeat('x', 1000))",
		"array_fill(0, ARRAY[30000000])",
		"repeat('x', 60000000)",
		"lpad('x', 16000000)",
		"replace(repeat('x', 60000), 'x', repeat('y', 1000))",
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := runWith(t.Context(), t, sql.Options{MaxBuilt: limit}, "SELECT "+call+" IS NULL")
		runtime.ReadMemStats(&after)
		allocated := after.TotalAlloc - before.TotalAlloc
		if err == nil || sqlstate.Of(err) != sqlstate.OutOfMemory || allocated > 3*limit {
			t.Errorf("%s: allocated %d bytes, and got %v", call, allocated, err)
		}
	}
}

func TestLargeCallsTakeMemoryFromThePool(t *testing.T) {
	pool := sql.NewPool(8<<20, "property")
	o := sql.Options{Pool: pool, MaxBuilt: 64 << 20}
	must(t, runWith(t.Context(), t, o, "SELECT length(repeat('x', 2000000))"))
	err := runWith(t.Context(), t, o, "SELECT length(repeat('x', 4000000))")
	if err == nil || sqlstate.Of(err) != sqlstate.OutOfMemory || pool.Used() != 0 {
		t.Errorf("got %v, and %d bytes stay in use", err, pool.Used())
	}
}

func TestValuesBeyondALimitAreErrors(t *testing.T) {
	for _, call := range []string{
		"repeat('x', 70000000)",
		"repeat('a', 2000000) LIKE repeat('_', 1000)",
		"regexp_count(repeat('a', 1100000), 'a')",
	} {
		err := runWith(t.Context(), t, sql.Options{}, "SELECT "+call)
		if err == nil || sqlstate.Of(err) != sqlstate.ProgramLimitExceeded {
			t.Errorf("%s: got %v", call, err)
		}
	}
}

// canceledInCall is a context that is canceled as soon as an expression checks it.
type canceledInCall struct {
	context.Context
	canceled bool
}

func (c *canceledInCall) Err() error {
	stack := make([]byte, 4<<10)
	inCall := strings.Contains(string(stack[:runtime.Stack(stack, false)]), "callCostly")
	c.canceled = c.canceled || inCall
	if c.canceled {
		return context.Canceled
	}
	return nil
}

func TestCancellationEndsABatchOfLongCalls(t *testing.T) {
	ctx := &canceledInCall{Context: t.Context()}
	err := runWith(ctx, t, sql.Options{}, "SELECT md5(repeat('x', 2000000)) FROM t")
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func TestRowsAndTiesInViews(t *testing.T) {
	tables := keyedTables(t, "a")
	r := rand.New(rand.NewPCG(1, 1))
	data := topics{"a": randomChanges(r, 200)}
	for _, text := range []string{
		"SELECT count(DISTINCT (k, v)) AS n FROM a",
		"SELECT id, k FROM a ORDER BY k FETCH FIRST 2 ROWS WITH TIES",
		"SELECT jsonb_agg(DISTINCT to_jsonb(a.*)) AS rows FROM a",
	} {
		want := setup{tables: tables}.must(t, data, text).rows(t, false)
		if got, _ := rowsOfView(t, data, tables, text, r); !slices.Equal(got, want) {
			t.Errorf("%s\n%s", text, difference(got, want))
		}
	}
}
