package sql_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/driver"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/test/seed"
)

// clockedView is a view over the topic t, with three partitions and the default idle time, on a controlled clock.
type clockedView struct {
	*driver.Driver
	t       *testing.T
	view    view
	records []*kgo.Record // all that the view has written
}

func newClockedView(t *testing.T, options, query string) *clockedView {
	t.Helper()
	v, err := planView(t, topics{"t": nil}, nil,
		fmt.Sprintf("CREATE MATERIALIZED VIEW v WITH (%s) AS %s", options, query))
	must(t, err)
	return &clockedView{Driver: v.start(t, driver.Config{Idle: 10_000}), t: t, view: v}
}

func (c *clockedView) put(partition int, ms int64) {
	c.t.Helper()
	r := jsonTopic(fmt.Sprintf(`{"ms":%d,"x":7}`, ms))[0]
	r.Partition = int32(partition)
	write(c.t, c.Driver, "t", r)
}

// wait lets wall time pass in steps, as the ticks of a runner do.
func (c *clockedView) wait(d time.Duration) {
	c.t.Helper()
	const steps = 30
	for range steps {
		must(c.t, c.AdvanceWallClock(d.Milliseconds()/steps))
	}
}

func (c *clockedView) expect(query, want string) {
	c.t.Helper()
	must(c.t, c.Commit())
	c.records = append(c.records, read(c.Driver, "v")...)
	got := setup{tables: []sql.Table{c.view.table}}.must(c.t, topics{"v": c.records}, query).String()
	if got != want {
		c.t.Errorf("%s\n got %s\nwant %s\n%s", query, got, want, c.view.explain)
	}
}

const (
	countsBySecond = `SELECT window_end, count(*) AS n FROM TUMBLE(t, ms, INTERVAL '1 s') GROUP BY 1`
	totalCount     = `SELECT sum(n) FROM v`
	// finalResults keeps corrections from hiding a watermark that has run ahead.
	finalResults = "partitions = 2, corrections = 0"
)

// The first attempt to fix FLINK-5479 lost records in this way: its timeout ran while a partition was not read.
func TestOutageIsNotSilence(t *testing.T) {
	c := newClockedView(t, finalResults, countsBySecond)
	start := c.Now()
	c.put(0, start)
	c.wait(3 * time.Second)
	c.SetReachable(false)
	c.wait(15 * time.Second)
	c.SetReachable(true)
	c.wait(6 * time.Second)
	for i := range int64(15) {
		c.put(0, start+3000+i*1000)
	}
	c.wait(30 * time.Second)
	c.expect(totalCount, "16")
}

func TestHistoryThatIsLoadedAfterCreate(t *testing.T) {
	c := newClockedView(t, finalResults, countsBySecond)
	c.wait(15 * time.Second)
	yesterday := c.Now() - 86_400_000
	for partition := range 3 { // one after the other, each in reverse order
		for i := range int64(2000) {
			c.put(partition, yesterday-i*1000)
		}
		c.wait(time.Second)
	}
	c.wait(30 * time.Second)
	c.expect(totalCount, "6000")
}

func TestClockThatIsAheadDoesNotDragTheWatermark(t *testing.T) {
	for _, wrong := range []int{1, 3} {
		c := newClockedView(t, finalResults, countsBySecond)
		for range wrong {
			c.put(0, c.Now()+7_200_000)
		}
		c.wait(15 * time.Second)
		for i := range 9 {
			c.put(i%3, c.Now())
			c.wait(time.Second)
		}
		c.wait(30 * time.Second)
		c.expect(totalCount, "9")
		c.wait(3 * time.Hour)
		c.expect(totalCount, fmt.Sprint(9+wrong))
	}
}

// A partition that never gets a record stopped all windows in Flink (FLINK-5479) and in Beam (pull request 40176).
func TestEmptyPartitionsDoNotHoldWindows(t *testing.T) {
	c := newClockedView(t, finalResults, countsBySecond)
	for i := range int64(30) {
		c.put(1, i*1000)
		must(t, c.AdvanceWallClock(1000))
	}
	c.expect(totalCount, "26")
}

func TestBackfillOfTwoLoads(t *testing.T) {
	c := newClockedView(t, "partitions = 2", countsBySecond)
	for range 2 {
		for i := range 300 {
			c.put(i%3, int64(i)*100)
		}
		c.wait(time.Minute)
		must(t, c.Restart())
	}
	c.expect(`SELECT count(*), min(n), max(n) FROM v`, "30 20 20")
	if s := c.Status(0, 0); c.Counts().Late != 0 || s.Corrected != 300 {
		t.Errorf("got %+v and %+v", c.Counts(), s)
	}
}

func TestRowsBeyondCorrectionGoToTheLateTopic(t *testing.T) {
	for _, window := range []string{
		`TUMBLE(t, ms, INTERVAL '1 s')`,
		`HOP(t, ms, INTERVAL '1 s', INTERVAL '2 s')`,
		`SESSION(t, ms, INTERVAL '1 s')`,
	} {
		c := newClockedView(t, "partitions = 1", `SELECT window_end, sum(x) AS n FROM `+window+` GROUP BY 1`)
		const highest = `SELECT max(n) FROM v`
		c.put(0, 500)
		c.wait(time.Minute)
		c.wait(23 * time.Hour)
		c.put(0, 500)
		c.expect(highest, "14")
		c.wait(2 * time.Hour)
		must(t, c.Restart())
		c.put(0, 500)
		c.expect(highest, "14")

		late := topics{"late": read(c.Driver, sql.LateTopic("app"))}
		const query = `SELECT DISTINCT view, watermark IS NOT NULL, l."row"->'sum(x)' FROM late l`
		if got := (setup{}).must(t, late, query).String(); got != `"v" true 7` || c.Counts().Late == 0 {
			t.Errorf("%s: got %s from %s", window, got, show(late["late"]))
		}
		for _, store := range c.Layout().Topology.Subtopologies[0].Stores {
			must(t, c.Store(store.Name, 0).Scan(nil, nil, func(key, value []byte, _ int64) (bool, error) {
				const largestMark = 10 // a part and a time; variables have only the part
				if len(key) > largestMark {
					t.Errorf("%s: %s still has %q", window, store.Name, key)
				}
				return true, nil
			}))
		}
	}
}

func TestViewsThatKeepFinalResults(t *testing.T) {
	for _, text := range []string{
		`CREATE MATERIALIZED VIEW v WITH (corrections = 0) AS ` + countsBySecond,
		`CREATE MATERIALIZED VIEW v WITH (retention = '1 day') AS ` + countsBySecond,
		`CREATE MATERIALIZED VIEW v AS SELECT window_end AS _key, count(*) AS n FROM TUMBLE(t, ms, INTERVAL '1 s') GROUP BY 1`,
		`CREATE MATERIALIZED VIEW v AS ` + countsBySecond + ` ORDER BY window_end`,
		`INSERT INTO empty ` + countsBySecond,
	} {
		if v, err := planView(t, small, nil, text); err != nil || v.table.Keyed {
			t.Errorf("%s: got %v and\n%s", text, err, v.explain)
		}
	}
	text := `CREATE MATERIALIZED VIEW v WITH (retention = '1 day', corrections = '1 hour') AS ` + countsBySecond
	if _, err := planView(t, small, nil, text); err == nil || !strings.Contains(err.Error(), "remove the option") {
		t.Errorf("got %v", err)
	}
}

const (
	tumbling = `TUMBLE(t, ms, INTERVAL '2 s')`
	hopping  = `HOP(t, ms, INTERVAL '2 s', INTERVAL '5 s')`
	sessions = `SESSION(t, ms, INTERVAL '700 ms', k)`
	sums     = `(SELECT k, window_end AS e, sum(x) AS s FROM ` + tumbling + ` GROUP BY 1, 2)`
)

var correctedQueries = []string{
	`SELECT k, window_end, count(*), min(x) FROM ` + tumbling + ` GROUP BY 1, 2 HAVING count(*) % 3 <> 0`,
	`SELECT window_end, count(DISTINCT x) FROM ` + tumbling + ` GROUP BY 1`,
	`SELECT window_end, string_agg(x::text, ',' ORDER BY x), avg(x) FROM ` + tumbling + ` GROUP BY 1`,
	`SELECT DISTINCT k, window_end FROM ` + hopping,
	`SELECT k, window_start, count(*), max(x) FROM ` + hopping + ` GROUP BY 1, 2`,
	`SELECT window_end, count(DISTINCT k) FROM ` + hopping + ` GROUP BY 1`,
	`SELECT k, count(*) FROM ` + hopping + ` GROUP BY 1`,
	`SELECT k, window_start, window_end, count(*), max(x) FROM ` + sessions + ` GROUP BY 1, 2, 3`,
	`SELECT k, window_start, min(x) FROM ` + sessions + ` GROUP BY 1, 2`,
	`SELECT k, window_start FROM ` + sessions + ` GROUP BY 1, 2`,
	`SELECT window_end, count(DISTINCT x), min(x) FROM ` + sessions + ` GROUP BY 1`,
	`SELECT k, x, window_start, window_end FROM ` + sessions,
	`SELECT k, e, r FROM (SELECT k, e, rank() OVER (PARTITION BY e ORDER BY s DESC) AS r FROM ` + sums +
		` a) q WHERE r <= 2`,
	`SELECT s, e FROM (SELECT k, s, e, row_number() OVER (PARTITION BY e ORDER BY s % 2, s) AS r FROM ` + sums +
		` a) q WHERE r = 1`,
	`SELECT x, r FROM (SELECT x, row_number() OVER (PARTITION BY window_end ORDER BY x) AS r FROM ` + tumbling +
		`) q WHERE r <= 3`,
	`SELECT x FROM (SELECT x, dense_rank() OVER (PARTITION BY window_end, k ORDER BY x) AS r FROM ` + hopping +
		`) q WHERE r = 1`,
	`SELECT a.k, a.e FROM ` + sums + ` a JOIN (SELECT e, max(s) AS m FROM ` + sums +
		` c GROUP BY e) b ON a.e = b.e AND a.s = b.m`,
	`SELECT a.x, b.x FROM ` + tumbling + ` a JOIN ` + tumbling + ` b ON a.window_end = b.window_end AND a.x = b.x + 1`,
	`SELECT a.k, a.e, b.k FROM ` + sums + ` a FULL JOIN ` + sums + ` b ON a.e = b.e AND a.s > b.s + 5`,
	`SELECT a.x, b.x FROM ` + tumbling + ` a LEFT JOIN ` + tumbling + ` b ON a.window_end = b.window_end AND a.x = b.k`,
	`SELECT window_end, sum(s), min(s) FROM TUMBLE(` + sums + `, e, INTERVAL '6 s') GROUP BY 1`,
	`SELECT k, max(s), count(*) FROM ` + sums + ` a GROUP BY k`,
	`SELECT k, e FROM ` + sums + ` a ORDER BY s DESC, k, e LIMIT 3`,
	`SELECT k, e, s - lag(s) OVER (PARTITION BY k ORDER BY e) FROM ` + sums + ` a`,
	`SELECT k, e, rank() OVER (ORDER BY s) FROM ` + sums + ` a`,
	`SELECT k, e FROM ` + sums + ` a WHERE e < now()`,
	`SELECT e FROM ` + sums + ` a EXCEPT ALL SELECT e FROM ` + sums + ` b WHERE s > 15`,
	`SELECT s FROM ` + sums + ` a INTERSECT SELECT s + 1 FROM ` + sums + ` b`,
	`SELECT k, e FROM ` + sums + ` a WHERE EXISTS (SELECT 1 FROM ` + sums + ` b WHERE b.e = a.e AND b.s > a.s)`,
	`SELECT a.x, b.x FROM t a JOIN t b ON a.k = b.k AND b.ms BETWEEN a.ms AND a.ms + 900`,
	`SELECT a.x, b.x FROM t a FULL JOIN t b ON a.x = b.x + 1 AND b.ms BETWEEN a.ms - 3000 AND a.ms + 900`,
}

// disordered returns records of which many are up to 30 seconds behind, in the order of their arrival.
func disordered(r *rand.Rand) (records []*kgo.Record) {
	for i := range 150 {
		ms := 40_000 + 300*i - 100*r.IntN(300)*r.IntN(2)
		record := jsonTopic(fmt.Sprintf(`{"k":%d,"x":%d,"ms":%d}`, r.IntN(3), r.IntN(20), ms))[0]
		record.Partition = int32(r.IntN(3))
		records = append(records, record)
	}
	return records
}

func TestViewsWithLateRowsMatchHistory(t *testing.T) {
	for _, s := range seed.Each(2, 24) {
		r := rand.New(rand.NewPCG(s, 0))
		data := topics{"t": disordered(r)}
		for _, text := range correctedQueries {
			got, plan, ok := asView(t, data, text, r)
			if want := (setup{}).must(t, data, text).rows(t, false); !ok || len(want) == 0 || !slices.Equal(got, want) {
				t.Errorf("seed %d: %s\n%s\n%s", s, text, plan, difference(got, want))
			}
		}
	}
}

func TestLiveQueriesWithCorrectionsMatchHistory(t *testing.T) {
	for _, s := range seed.Each(1, 8) {
		r := rand.New(rand.NewPCG(s, 0))
		data := topics{"t": disordered(r)}
		for _, text := range correctedQueries {
			live := setup{follow: true, history: r.IntN(30), batch: 1 + r.IntN(7), corrections: 2 * time.Hour}
			live.memory = []int64{20_000, 1 << 20}[r.IntN(2)]
			got, err := live.run(t, data, text)
			if err != nil && strings.Contains(text, "EXISTS") { // a live join needs a bound
				continue
			}
			must(t, err)
			want := setup{}.must(t, data, text).rows(t, false)
			if rows := got.rows(t, false); !slices.Equal(rows, want) {
				t.Errorf("seed %d: %s\n%s\n%q", s, text, difference(rows, want), got.warnings)
			}
		}
	}
}

func TestWindowsOverACorrectedView(t *testing.T) {
	const text = `SELECT window_end, sum(s) AS s, min(s) AS m FROM TUMBLE(v, e, INTERVAL '6 s') GROUP BY 1`
	for _, s := range seed.Each(3) {
		r := rand.New(rand.NewPCG(s, 0))
		data := topics{"t": disordered(r)}
		want := setup{}.must(t, data, "WITH v AS "+sums+" "+text).rows(t, false)
		v, err := planView(t, data, nil, "CREATE MATERIALIZED VIEW v AS SELECT * FROM "+sums+" a")
		must(t, err)
		data["v"] = v.materialize(t, data, r)
		w, err := planView(t, data, []sql.Table{v.table}, "CREATE MATERIALIZED VIEW w AS "+text)
		must(t, err)
		result := setup{tables: []sql.Table{w.table}}.must(t, topics{"w": w.materialize(t, data, r)}, "SELECT * FROM w")
		if got := result.rows(t, false); !slices.Equal(got, want) {
			t.Errorf("seed %d\n%s\n%s", s, w.explain, difference(got, want))
		}
	}
}

func TestWithoutLateRowsEachWindowIsWrittenOnce(t *testing.T) {
	for _, window := range []string{tumbling, hopping, `SESSION(t, ms, INTERVAL '400 ms')`} {
		var values [2][]string
		for i, options := range []string{"partitions = 2", finalResults} {
			c := newClockedView(t, options, `SELECT window_end, count(*) AS n FROM `+window+` GROUP BY 1`)
			for n := range 90 {
				c.put(n%3, int64(n*300+n/7*500))
				must(t, cmp.Or(c.Commit(), c.Restart()))
			}
			for _, r := range read(c.Driver, "v") {
				values[i] = append(values[i], string(r.Value))
			}
		}
		if len(values[0]) == 0 || !slices.Equal(values[0], values[1]) {
			t.Errorf("%s\n got %s\nwant %s", window, values[0], values[1])
		}
	}
}
