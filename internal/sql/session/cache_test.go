package session_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/snapshot"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/ottlatest"
)

const roomyPool = 256 << 20

// newCache returns options with a cache, and checks at the end that its memory has been returned.
func newCache(t *testing.T, memory int64) sql.Options {
	pool := sql.NewPool(memory, "test")
	o := sql.Options{Pool: pool, Cache: sql.NewTableCache(pool)}
	o.TempFile = func() (engine.File, error) { return os.CreateTemp(t.TempDir(), "") }
	t.Cleanup(func() {
		o.Cache.Close()
		if pool.Used() != 0 {
			t.Errorf("%d bytes are still in use", pool.Used())
		}
	})
	return o
}

// withWarnings returns the outcome of a query and its warnings.
func (u *user) withWarnings(o sql.Options, text string) string {
	u.t.Helper()
	warnings := ""
	o.Warn = func(w string) { warnings += "\n" + w }
	result := u.queryWith(u.t.Context(), o, text)
	return result + warnings
}

// expectAsScan checks that a query has the same outcome with a cache as without.
func (u *user) expectAsScan(cached sql.Options, text string) {
	u.t.Helper()
	if got, want := u.withWarnings(cached, text), u.withWarnings(sql.Options{}, text); got != want {
		u.t.Errorf("%s:\ngot  %.1000s\nwant %.1000s", text, got, want)
	}
}

// expectCached is expect for a query that must leave its table in the cache.
func (u *user) expectCached(cached sql.Options, want, text string) {
	u.t.Helper()
	for range 2 { // the first query of a table only scans it
		if got := u.queryWith(u.t.Context(), cached, text); got != want {
			u.t.Errorf("%s:\ngot  %s\nwant %s", text, got, want)
		}
	}
	if cached.Cache.Used() == 0 {
		u.t.Errorf("%s: the cache is empty", text)
	}
}

func TestCachedTablesEqualScans(t *testing.T) {
	seeds := 3
	steps := 80
	if !suite.Full() {
		seeds = 1
		steps = 6
	}
	for _, s := range seed.Each(seeds) {
		for _, kind := range []string{keyedView, plainTable} {
			t.Run(fmt.Sprint(kind, s), func(t *testing.T) {
				cluster := ottlatest.NewCluster(t, ottlatest.Property("transaction.state.log.num.partitions", "1"))
				h := &history{user: newUser(t, cluster.Bootstrap()), random: rand.New(rand.NewPCG(s, 0)), kind: kind}
				h.intact = true
				h.createTopic("input", 2)
				h.expect("Created table input.", `CREATE TABLE input (x int)`)
				h.create()
				cached := newCache(t, roomyPool)
				for i := 0; i < steps && !t.Failed(); i++ {
					h.step()
					h.expectAsScan(cached, `SELECT array_agg(ARRAY[a::text, b, n::text]) FROM r`) // shows the order
					h.expectAsScan(cached, `SELECT x.n, y.n FROM r x JOIN r y USING (b) WHERE x.n % 3 = 0`)
					h.expectAsScan(cached, `SELECT n, _offset FROM r`)
				}
				h.expectCached(cached, h.query(`SELECT n FROM r`), `SELECT n FROM r`)
			})
		}
	}
}

// bytesRead is a hook of a client.
type bytesRead struct{ atomic.Int64 }

func (b *bytesRead) OnBrokerRead(_ kgo.BrokerMetadata, _ int16, bytes int, _, _ time.Duration, _ error) {
	b.Add(int64(bytes))
}

// writeRows writes the rows of IDs to the table t. Some values are NULL, and some records are tombstones.
func (u *user) writeRows(random *rand.Rand, ids []int) {
	u.t.Helper()
	var records []*kgo.Record
	for _, id := range ids {
		r := &kgo.Record{Topic: "t", Partition: int32(id % 2), Key: fmt.Append(nil, id)}
		// Of many rows, so few are special that some chunks have none.
		switch n := random.IntN(len(ids)/4 + 4); n {
		case 0:
		case 1:
			r.Value = fmt.Appendf(nil, `{"id":%d,"price":null}`, id)
		default:
			r.Value = fmt.Appendf(nil, `{"id":%d,"price":%d.5,"note":"%x"}`, id, n, random.Uint64())
		}
		records = append(records, r)
	}
	u.must(nil, u.client.ProduceSync(u.t.Context(), records...).FirstErr())
}

func (u *user) createLargeTable(random *rand.Rand, rows int) {
	u.createTopic("t", 2)
	u.expect("Created table t.", `CREATE TABLE t (id int PRIMARY KEY, price numeric(10,2), note text, absent int)`)
	u.writeRows(random, random.Perm(rows))
}

const digestOfTable = `SELECT count(*), count(absent), md5(array_agg(ARRAY[id::text, price::text, note])::text) FROM t`

func TestACachedTableReadsOnlyItsChanges(t *testing.T) {
	const rows = 6000
	random := rand.New(rand.NewPCG(seed.Each(1)[0], 0))
	var read bytesRead
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap(), kgo.WithHooks(&read))
	u.createLargeTable(random, rows)
	cached := newCache(t, roomyPool)
	bytesOf := func(text string) int64 {
		before := read.Load()
		u.queryWith(t.Context(), cached, text)
		return read.Load() - before
	}
	whole := bytesOf(digestOfTable)
	u.expectAsScan(cached, digestOfTable)
	for _, changes := range []int{0, 1, 3, 100} {
		u.writeRows(random, random.Perm(rows + 100)[:changes])
		if got := bytesOf(`SELECT * FROM t LIMIT 1`); got > whole/4 {
			t.Errorf("after %d changes, a query read %d bytes; the table has %d", changes, got, whole)
		}
		u.expectAsScan(cached, digestOfTable)
	}
	u.writeRows(random, random.Perm(2*rows)) // chunks are split
	u.expectAsScan(cached, digestOfTable)
}

func TestTheCacheKeepsToItsPool(t *testing.T) {
	const memory = 3 << 20
	random := rand.New(rand.NewPCG(seed.Each(1)[0], 0))
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.createLargeTable(random, 1500)
	cached := newCache(t, memory)
	const count = `SELECT count(*) FROM t`
	u.expectCached(cached, u.query(count), count)

	for range 3 { // other queries need all memory
		u.must(cached.Pool.Acquire(t.Context(), memory/3))
	}
	if cached.Cache.Used() != 0 {
		t.Error("the cache has kept its memory")
	}
	cached.Pool.Release(memory)

	u.expectCached(cached, u.query(count), count)
	for i := 0; cached.Cache.Used() > 0; i++ {
		if cached.Cache.Used() > memory/3 || i == 50 {
			t.Fatalf("the cache has %d bytes after %d writes", cached.Cache.Used(), i)
		}
		u.expect("Inserted 1000 rows into t.", fmt.Sprintf(`INSERT INTO t (id, note)
			SELECT i, md5(i::text) FROM generate_series(%d001, %d000) i`, i+2, i+3))
		u.expectAsScan(cached, count)
	}
}

func TestRecordsThatOnlyAScanCanApplyAreNotCached(t *testing.T) {
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	for i, record := range [][2]string{
		{"1", `{"id": 1, "note": "__debezium_unavailable_value"}`},
		{"1", `{"id": 1, "__deleted": true}`},
		{"1", `{"id": "x"}`},
		{"1", `[]`},
		{"{}", `{"note": "no key"}`},
	} {
		name := fmt.Sprint("t", i)
		u.createTopic(name, 1)
		u.expect("Created table "+name+".", `CREATE TABLE `+name+` (id int PRIMARY KEY, note text)`)
		u.write(name, "1", `{"id": 1, "note": "a"}`)
		cached := newCache(t, roomyPool)
		u.expectCached(cached, "1|a", `SELECT * FROM `+name)
		u.write(name, record[0], record[1])
		for range 2 {
			u.expectAsScan(cached, `SELECT * FROM `+name)
		}
	}
}

func TestConcurrentQueriesOfACachedTableSeeEarlierWrites(t *testing.T) {
	skipIfShort(t)
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.createTopic("t", 2)
	u.expect("Created table t.", `CREATE TABLE t (id int PRIMARY KEY, n int)`)
	cached := newCache(t, roomyPool)
	u.write("t", "0", `{"n": 0}`)
	u.expectCached(cached, "0", `SELECT n FROM t`)
	var writers sync.WaitGroup
	for id := range 6 {
		writers.Go(func() {
			for n := range 20 {
				r := &kgo.Record{Topic: "t", Value: fmt.Appendf(nil, `{"id": %d, "n": %d}`, id, n)}
				if err := u.client.ProduceSync(t.Context(), r).FirstErr(); err != nil {
					t.Error(err)
				}
				u.expectCached(cached, fmt.Sprint(n), fmt.Sprint(`SELECT n FROM t WHERE id = `, id))
			}
		})
	}
	writers.Wait()
}

func TestASnapshotIgnoresTheCache(t *testing.T) {
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.createTopic("t", 1)
	u.expect("Created table t.", `CREATE TABLE t (id int PRIMARY KEY, n int)`)
	u.write("t", "1", `{"n": 1}`)
	cached := newCache(t, roomyPool)
	transaction := cached
	transaction.Snapshot = new(snapshot.Snapshot)
	u.expectCached(cached, "1", `SELECT n FROM t`)
	u.expectCached(transaction, "1", `SELECT n FROM t`)
	u.write("t", "1", `{"n": 2}`)
	u.expectCached(cached, "2", `SELECT n FROM t`)
	u.expectCached(transaction, "1", `SELECT n FROM t`)
}
