package sql_test

import (
	"context"
	"errors"
	"os"
	"testing"
	"testing/synctest"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/sql"
)

func TestPoolMakesLargeQueriesWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const third = 1 << 20
		pool := sql.NewPool(3*third, "memory.bytes")
		acquire := func(ctx context.Context, bytes int64) error {
			_, err := pool.Acquire(ctx, bytes)
			return err
		}
		for range 3 {
			must(t, acquire(t.Context(), 1<<40))
		}
		must(t, acquire(t.Context(), 100)) // a lookup
		if err := acquire(t.Context(), third); sqlstate.Of(err) != sqlstate.OutOfMemory {
			t.Errorf("with a full pool, got the error %v", err)
		}

		canceled, cancel := context.WithCancel(t.Context())
		results := make(chan error, 2)
		go func() { results <- acquire(canceled, third) }()
		synctest.Wait()
		go func() { results <- acquire(t.Context(), third/2) }()
		synctest.Wait()
		pool.Release(third) // enough only for the second, which must not pass the first
		synctest.Wait()
		if len(results) > 0 {
			t.Fatalf("a query has not waited: %v", <-results)
		}
		cancel()
		if err := errors.Join(<-results, <-results); !errors.Is(err, context.Canceled) || pool.Used() != 100+third*5/2 {
			t.Errorf("got the error %v, with %d bytes in use", err, pool.Used())
		}
	})
}

// poolProbe is an Output that notes the most memory that a pool has had in use.
type poolProbe struct {
	pool *sql.Pool
	peak int64
}

func (*poolProbe) Flush() error { return nil }

func (p *poolProbe) Write([]sql.Change) error {
	p.peak = max(p.peak, p.pool.Used())
	return nil
}

func TestAQueryReservesMemoryForItsGarbage(t *testing.T) {
	const state = 1 << 20
	probe := &poolProbe{pool: sql.NewPool(64*state, "memory.bytes")}
	o := sql.Options{Source: &memorySource{}, Pool: probe.pool, Memory: state}
	o.TempFile = func() (store.File, error) { return os.CreateTemp(t.TempDir(), "") }
	must(t, runInto(t.Context(), o, `SELECT i FROM generate_series(1, 30000) i ORDER BY md5(i::text)`, probe))
	if probe.peak < state*3/2 || probe.pool.Used() != 0 {
		t.Errorf("for %d bytes of state, the query reserved %d and kept %d", state, probe.peak, probe.pool.Used())
	}
}
