package sql_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/engine/driver"
)

// nexmark has queries of the Nexmark benchmark, over a topic for each kind of event.
var nexmark = map[string]string{
	"q0": `SELECT auction, bidder, price, dateTime, extra FROM bid`,
	"q3": `SELECT p.name, p.city, p.state, a.id FROM auction a JOIN person p ON a.seller = p.id
		WHERE a.category = 10 AND p.state IN ('OR', 'ID', 'CA')`,
	"q5": `SELECT auction, num FROM (
		SELECT auction, count(*) AS num, rank() OVER (PARTITION BY window_end ORDER BY count(*) DESC) AS r
		FROM HOP(bid, dateTime, INTERVAL '2 seconds', INTERVAL '10 seconds') GROUP BY auction, window_end) q WHERE r = 1`,
	"q5 with a join": `WITH counts AS (SELECT auction, count(*) AS num, window_start, window_end
		FROM HOP(bid, dateTime, INTERVAL '2 seconds', INTERVAL '10 seconds') GROUP BY auction, window_start, window_end)
		SELECT c.auction, c.num FROM counts c JOIN (SELECT max(num) AS most, window_start, window_end FROM counts GROUP BY 2, 3) m
		ON c.window_start = m.window_start AND c.window_end = m.window_end AND c.num >= m.most`,
	"q8": `SELECT p.id, p.name, p.window_start FROM
		(SELECT id, name, window_start, window_end FROM TUMBLE(person, dateTime, INTERVAL '10 seconds') GROUP BY 1, 2, 3, 4) p JOIN
		(SELECT seller, window_start, window_end FROM TUMBLE(auction, dateTime, INTERVAL '10 seconds') GROUP BY 1, 2, 3) a
		ON p.id = a.seller AND p.window_start = a.window_start AND p.window_end = a.window_end`,
	"q11": `SELECT bidder, count(*) AS bids, window_start, window_end FROM SESSION(bid, dateTime, INTERVAL '10 seconds', bidder)
		GROUP BY bidder, window_start, window_end`,
}

// nexmarkEvents returns n events, one in each step of time. Bids refer to recent auctions and people.
func nexmarkEvents(n int, step time.Duration) topics {
	r := rand.New(rand.NewPCG(1, 2))
	data := topics{}
	for i := range n {
		at := time.UnixMilli(1.8e12).Add(time.Duration(i) * step)
		person := max(i/50-r.IntN(1000)*r.IntN(2), 0)
		auction := max(i*3/50-r.IntN(100)*r.IntN(2), 0)
		topic := "bid"
		fields := fmt.Sprintf(`"auction":%d,"bidder":%d,"price":%d,"channel":"channel-%d"`,
			auction, person, r.IntN(1e6), r.IntN(100))
		if i%50 == 0 {
			topic = "person"
			fields = fmt.Sprintf(`"id":%d,"name":"name %d","city":"city","state":%q`,
				i/50, i, []string{"OR", "WA", "CA"}[r.IntN(3)])
		} else if i%50 <= 3 {
			topic = "auction"
			fields = fmt.Sprintf(`"id":%d,"seller":%d,"category":%d`, i/50*3+i%50, person, 10+r.IntN(5))
		}
		data[topic] = append(data[topic], &kgo.Record{
			Partition: int32(len(data[topic]) % 3), Offset: int64(len(data[topic]) / 3), Timestamp: at,
			Value: fmt.Appendf(nil, `{%s,"dateTime":%d,"extra":"%060d"}`, fields, at.UnixMilli(), r.Int64()),
		})
	}
	return data
}

func TestNexmarkViewsMatchHistory(t *testing.T) {
	data := nexmarkEvents(600, 100*time.Millisecond)
	for name, text := range nexmark {
		got, plan, ok := asView(t, data, text, rand.New(rand.NewPCG(1, 1)))
		if want := (setup{}).must(t, data, text).rows(t, false); !ok || len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("%s\n%s\n%s", name, plan, difference(got, want))
		}
	}
}

// BenchmarkNexmark measures the engine alone. Queries run over records in memory, and views on the in-memory driver.
func BenchmarkNexmark(b *testing.B) {
	const events = 500_000
	data := nexmarkEvents(events, 100*time.Microsecond)
	for _, name := range slices.Sorted(maps.Keys(nexmark)) {
		b.Run(name+"/query", func(b *testing.B) {
			for b.Loop() {
				setup{batch: 1024, discard: true}.must(b, data, nexmark[name])
			}
			b.ReportMetric(float64(b.N*events)/b.Elapsed().Seconds(), "events/s")
		})
		b.Run(name+"/view", func(b *testing.B) {
			v, err := planView(b, data, nil, "CREATE MATERIALIZED VIEW v AS "+nexmark[name])
			must(b, err)
			for b.Loop() {
				d := v.start(b, driver.Config{})
				for part := range 10 {
					b.StopTimer()
					for _, topic := range v.inputs {
						for _, r := range data[topic][part*len(data[topic])/10 : (part+1)*len(data[topic])/10] {
							write(b, d, topic, r)
						}
					}
					b.StartTimer()
					must(b, d.Commit())
				}
			}
			b.ReportMetric(float64(b.N*events)/b.Elapsed().Seconds(), "events/s")
		})
	}
}

func BenchmarkSpilledGroups(b *testing.B) {
	values := make([]string, 1_000_000)
	for i := range values {
		values[i] = fmt.Sprintf(`{"user":"user-%d","total":%d}`, i*7919%930_000, i%200)
	}
	data := topics{"t": jsonTopic(values...)}
	for b.Loop() {
		r := (setup{batch: 1024, memory: 96e6, discard: true}).must(
			b, data, `SELECT user, count(*), sum(total) FROM t GROUP BY 1`,
		)
		if r.files == 0 {
			b.Fatal("nothing was spilled")
		}
	}
	b.ReportMetric(float64(b.N*len(values))/b.Elapsed().Seconds(), "records/s")
}
