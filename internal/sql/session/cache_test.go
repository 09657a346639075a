package session_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/store"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/index"
	"ottla.dev/ottla/internal/sql/snapshot"
	"ottla.dev/ottla/internal/test/seed"
	"ottla.dev/ottla/internal/test/suite"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

const roomyPool = 256 << 20

// newCache returns options with a cache, and checks at the end that its memory has been returned.
func newCache(t *testing.T, memory int64) sql.Options {
	pool := sql.NewPool(memory, "test")
	o := sql.Options{Pool: pool, Cache: sql.NewTableCache(pool)}
	o.TempFile = func() (store.File, error) { return os.CreateTemp(t.TempDir(), "") }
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
				h.homes = map[string]int32{}
				h.allowStale = true // the test writes the view in place of a runner
				h.createTopic("input", 2)
				h.expect("Created table input.", `CREATE TABLE input (x int)`)
				h.create()
				cached := newCache(t, roomyPool)
				for i := 0; i < steps && !t.Failed(); i++ {
					h.step()
					h.expectAsScan(cached, `SELECT array_agg(ARRAY[a::text, b, n::text]) FROM r`) // shows the order
					h.expectAsScan(cached, `SELECT x.n, y.n FROM r x JOIN r y USING (b) WHERE x.n % 3 = 0`)
					h.expectAsScan(cached, `SELECT n, _offset FROM r`)
					if h.query(`SELECT count(*) FROM r`) != "0" && cached.Cache.Used() == 0 {
						t.Errorf("after step %d, the table is not cached", i)
					}
				}
			})
		}
	}
}

// A cached table stores each type in its own way, and its plan lacks the step for the latest rows.
func TestCachedTablesEqualScansForAllTypesAndOperators(t *testing.T) {
	u := newUser(t, ottlatest.NewCluster(t).Bootstrap())
	u.createTopic("t", 2)
	u.expect("Created table t.", `CREATE TABLE t (id int, region text, day date, ok boolean, ratio float8,
		amount numeric, price numeric(10,2), code char(3), at timestamp, zoned timestamptz, span interval, token uuid,
		raw bytea, doc jsonb, tags int[], PRIMARY KEY (region, day, id))`)
	u.expect("Inserted 1100 rows into t.", `INSERT INTO t
		SELECT i, 'r' || (i % 3), DATE '2024-01-01' + i % 40, nullif(i % 3, 0) = 1, i / 7.0::float8,
			i * 12345678901234567890.5, nullif(i % 50, 0) / 4.0, (i % 100)::text,
			TIMESTAMP '2024-01-01' + i * INTERVAL '1.000001 seconds', to_timestamp(i), i * INTERVAL '1 month 1 hour',
			md5(i::text)::uuid, ('x' || i)::bytea, jsonb_build_object('k', i % 5), ARRAY[i, i % 2]
		FROM generate_series(1, 1100) i`)
	cached := newCache(t, roomyPool)
	u.expectCached(cached, "1100", `SELECT count(*) FROM t`)
	for _, text := range []string{
		`SELECT * FROM t`,
		`SELECT id FROM t LIMIT 5`,
		`SELECT id FROM t WHERE region = 'r1' AND price > 10 AND doc->>'k' = '2' AND code <> '7'`,
		`SELECT region, ok, sum(amount), avg(ratio), max(span), count(DISTINCT day) FROM t GROUP BY ROLLUP (1, 2)`,
		`SELECT DISTINCT ON (day) day, id FROM t ORDER BY day, at DESC`,
		`SELECT id, row_number() OVER (PARTITION BY ok), sum(price) OVER (ORDER BY zoned) FROM t`,
		`SELECT x.id, y.id FROM t x FULL JOIN (SELECT * FROM t WHERE ok) y ON x.id = y.id + 1`,
		`SELECT x.id, y.n FROM t x JOIN (SELECT day, count(*) n FROM t GROUP BY 1) y USING (day) WHERE x.id < 4`,
		`SELECT id FROM t x WHERE price > (SELECT avg(price) FROM t WHERE day = x.day)`,
		`SELECT id FROM t x WHERE NOT EXISTS (SELECT 1 FROM t WHERE id = 2 * x.id AND ok)`,
		`SELECT code FROM t EXCEPT SELECT code FROM t WHERE price < 5`,
		`SELECT id, tag FROM t, unnest(tags) tag`,
	} {
		if got := u.query(text); got == "" || strings.HasPrefix(got, "error") {
			t.Errorf("%s: the scan returns %q", text, got)
		}
		u.expectAsScan(cached, text)
	}
}

func TestCompactionDoesNotMakeACachedTableOrALookupDifferFromAScan(t *testing.T) {
	cluster := ottlatest.NewCluster(t, ottlatest.Property("log.cleaner.backoff.ms", "20"))
	indexed, u := newUsers(t, cluster, index.Config{})
	row := []byte(`{"id": 1, "n": 1}`)
	earlier := time.Now().Add(-time.Minute)
	// Compaction changes whether the table has the row with the ID 1.
	for name, records := range map[string][]*kgo.Record{
		"shared_key":     {{Key: []byte("2"), Value: row}, {Key: []byte("2"), Value: []byte(`{"id": 2, "n": 2}`)}},
		"no_key":         {{Value: row}},
		"two_keys":       {{Key: []byte(`{"id":1}`), Value: row}, {Key: []byte("1")}},
		"two_partitions": {{Key: []byte("1"), Value: row, Partition: 1, Timestamp: earlier}, {Key: []byte("1")}},
		"newest_replaced": {
			{Key: []byte("1"), Value: row},
			{Key: []byte("1"), Value: []byte(`{"n": 2}`), Timestamp: earlier},
			{Key: []byte("1"), Value: row, Partition: 1, Timestamp: earlier.Add(time.Second)},
		},
	} {
		u.createTopic(name, 2)
		u.expect("Created table "+name+".", `CREATE TABLE `+name+` (id int PRIMARY KEY, n int)`)
		for _, r := range records {
			r.Topic = name
			u.must(nil, u.client.ProduceSync(t.Context(), r).FirstErr())
		}
		text := `SELECT count(*) FROM ` + name + ` WHERE n = 1`
		before := u.query(text)
		cached := newCache(t, roomyPool)
		u.expectAsScan(cached, text)
		u.expectAsScan(cached, text)
		lookup := text + ` AND id = 1`
		indexed.expect(before, lookup)

		u.must(u.admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{
			{Name: "cleanup.policy", Value: new("compact")},
			{Name: "segment.ms", Value: new("1")},
			{Name: "delete.retention.ms", Value: new("0")},
			{Name: "min.cleanable.dirty.ratio", Value: new("0")},
		}, name))
		filler := 10 // each has its own key, so that no record after the cached ones is removed
		wait.Until(t, "the compaction of "+name, func() bool {
			filler++
			u.write(name, fmt.Sprint(filler), `{"n": 0}`)
			return u.query(text) != before
		})
		u.expectAsScan(cached, text)
		indexed.expect(u.query(text), lookup)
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
			SELECT i, md5(i::text) FROM generate_series(%d001, %d000) i
			ON CONFLICT (id) DO UPDATE SET note = excluded.note`, i+2, i+3))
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
				r := &kgo.Record{Topic: "t", Key: fmt.Append(nil, id), Value: fmt.Appendf(nil, `{"n": %d}`, n)}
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
