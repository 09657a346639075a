package sql_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sys/retry"
)

// These tests are about time. Package session tests the rows of the cache, with a cluster.

// runInto runs a query with options that setup lacks.
func runInto(ctx context.Context, o sql.Options, text string, out sql.Output) error {
	statements, err := syntax.Parse(text)
	if err != nil {
		return err
	}
	o.Warn = func(string) {}
	q, err := sql.Prepare(ctx, statements[0], o)
	if err != nil {
		return err
	}
	defer q.Close()
	return q.Run(ctx, out)
}

// slowSource is the topic t as one query sees it.
type slowSource struct {
	records            []*kgo.Record
	openTime, pollTime time.Duration
	opened             int
}

func (*slowSource) Topics(context.Context) ([]string, error) { return []string{"t"}, nil }

func (s *slowSource) Open(ctx context.Context, req sql.Request) (sql.Reader, error) {
	s.opened++
	r := &slowReader{source: s}
	if req.After != nil {
		r.start = req.After.Partitions[0].End
		r.next = r.start
	}
	return r, retry.Sleep(ctx, s.openTime)
}

const recordsPerPoll = 100

type slowReader struct {
	source      *slowSource
	start, next int64
}

func (*slowReader) Close() {}

func (r *slowReader) Extent() (selected, partitions int, offsets int64) {
	return 1, 1, int64(len(r.source.records)) - r.start
}

func (r *slowReader) Poll(ctx context.Context) (sql.Fetch, error) {
	records := r.source.records[r.next:]
	records = records[:min(len(records), recordsPerPoll)]
	r.next += int64(len(records))
	remaining := int64(len(r.source.records)) - r.next
	return sql.Fetch{Records: records, Remaining: remaining}, retry.Sleep(ctx, r.source.pollTime)
}

func (r *slowReader) Mark() sql.Mark {
	return sql.Mark{Partitions: map[int32]sql.PartitionMark{0: {End: int64(len(r.source.records))}}}
}

// cacheRig has a table that has been scanned once, so that the next query caches it.
type cacheRig struct {
	t       *testing.T
	options sql.Options
	records []*kgo.Record
}

const rigTimeout = time.Minute

func newCacheRig(t *testing.T) *cacheRig {
	pool := sql.NewPool(256<<20, "test")
	g := &cacheRig{t: t, options: sql.Options{Pool: pool, Cache: sql.NewTableCache(pool), Memory: 64 << 20}}
	t.Cleanup(g.options.Cache.Close)
	g.options.Tables = func(context.Context, []string) ([]sql.Table, error) {
		columns := []sql.TableColumn{{Name: "id", Type: "bigint"}}
		return []sql.Table{{Name: "t", Topic: "t", Columns: columns, PrimaryKey: []string{"id"}}}, nil
	}
	g.addRows(1)
	must(t, g.query(&slowSource{}))
	return g
}

func (g *cacheRig) addRows(n int) {
	for range n {
		id := int64(len(g.records))
		r := &kgo.Record{Offset: id, Key: fmt.Append(nil, id), Value: fmt.Appendf(nil, `{"id":%d}`, id)}
		g.records = append(g.records, r)
	}
}

func (g *cacheRig) query(source *slowSource) error {
	ctx, cancel := context.WithTimeout(g.t.Context(), rigTimeout)
	defer cancel()
	source.records = g.records
	o := g.options
	o.Source = source
	return runInto(ctx, o, `SELECT count(*) FROM t`, &result{discard: true})
}

func (g *cacheRig) timeOut() {
	g.t.Helper()
	if err := g.query(&slowSource{pollTime: 2 * rigTimeout}); !errors.Is(err, context.DeadlineExceeded) {
		g.t.Fatalf("got the error %v", err)
	}
}

func (g *cacheRig) expectCached(want bool, when string) {
	g.t.Helper()
	must(g.t, g.query(&slowSource{}))
	if got := g.options.Cache.Used() > 0; got != want {
		g.t.Errorf("%s: the table is cached: got %t, want %t", when, got, want)
	}
}

func TestATableIsScannedAfterCachingItHasTimedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newCacheRig(t)
		g.timeOut()
		g.expectCached(false, "after a load has timed out")
		time.Sleep(time.Minute)
		g.expectCached(true, "after the pause")

		g.addRows(1)
		g.timeOut()
		g.expectCached(true, "after a small update has timed out")

		g.addRows(10_001)
		g.timeOut()
		g.expectCached(false, "after a large update has timed out")
		time.Sleep(time.Minute)
		g.expectCached(true, "after a pause that is as short as the first")
	})
}

func TestAttemptsToCacheATableBecomeRarer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newCacheRig(t)
		g.addRows(1)
		g.records[1].Value = []byte("[]")
		g.options.NullOnError = true // skips that record
		var attempts []int
		for minute := range 200 {
			var source slowSource
			must(t, g.query(&source))
			if source.opened > 1 { // one reader was for the cache
				attempts = append(attempts, minute)
			}
			time.Sleep(time.Minute)
		}
		if want := []int{0, 1, 3, 7, 15, 31, 63, 123, 183}; !slices.Equal(attempts, want) {
			t.Errorf("got attempts in the minutes %v, want %v", attempts, want)
		}
	})
}

func TestOfQueriesThatArriveTogetherTheSecondCachesTheTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newCacheRig(t)
		time.Sleep(time.Hour) // the cache forgets the first scan
		scanned := make(chan error)
		go func() { scanned <- g.query(&slowSource{openTime: time.Second}) }()
		synctest.Wait()
		g.expectCached(true, "while the first query opens its reader")
		must(t, <-scanned)
	})
}

func TestAQueryWaitsForALoadThatMakesProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newCacheRig(t)
		g.addRows(3 * recordsPerPoll)
		loaded := make(chan error)
		go func() { loaded <- g.query(&slowSource{pollTime: 2 * time.Second}) }()
		synctest.Wait()
		start := time.Now()
		must(t, g.query(&slowSource{}))
		if waited := time.Since(start); waited != 8*time.Second {
			t.Errorf("the query waited for %v, and not for the four polls of the load", waited)
		}
		must(t, <-loaded)
	})
}

func TestSlowUpdatesOfACachedTableDelayOtherQueriesOnlyBriefly(t *testing.T) {
	for name, c := range map[string]struct{ openTime, longestWait time.Duration }{
		"one stalls":    {20 * time.Second, 3 * time.Second},
		"many are slow": {2 * time.Second, 10 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := newCacheRig(t)
			g.expectCached(true, name)
			start := time.Now()
			var queries sync.WaitGroup
			for range 20 {
				queries.Go(func() { _ = g.query(&slowSource{openTime: c.openTime}) }) // a timeout shows in the time
			}
			queries.Wait()
			if wait := time.Since(start) - c.openTime; wait > c.longestWait {
				t.Errorf("%s: a query waited for %v", name, wait)
			}

			// The cache is in use again: a scan would leave its size as it is.
			before := g.options.Cache.Used()
			g.addRows(100)
			must(t, g.query(&slowSource{}))
			if g.options.Cache.Used() <= before {
				t.Errorf("%s: the next query did not update the cache", name)
			}
		})
	}
}
