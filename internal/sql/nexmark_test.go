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

// priceBands returns an aggregate for all bids and for three ranges of prices.
func priceBands(name, aggregate string) string {
	return fmt.Sprintf(`%[2]s AS %[1]s, %[2]s FILTER (WHERE price < 10000) AS cheap_%[1]s,
		%[2]s FILTER (WHERE price >= 10000 AND price < 500000) AS middle_%[1]s,
		%[2]s FILTER (WHERE price >= 500000) AS dear_%[1]s`, name, aggregate)
}

var bidStatistics = priceBands("bids", "count(*)") + ", " + priceBands("bidders", "count(DISTINCT bidder)") + ", " +
	priceBands("auctions", "count(DISTINCT auction)")

// validBids are those that were made while their auction was open.
const validBids = `FROM auction a JOIN bid b ON b.auction = a.id AND b.dateTime BETWEEN a.dateTime AND a.expires`

// moreNexmark has the other queries from q0 to q22, which BenchmarkNexmark leaves out. A record's timestamp stands
// for the processing time.
var moreNexmark = map[string]string{
	"q1": `SELECT auction, bidder, price * 0.908 AS euros, dateTime, extra FROM bid`,
	"q2": `SELECT auction, price FROM bid WHERE mod(auction, 3) = 0`,
	"q4": `SELECT category, avg(winning) AS average
		FROM (SELECT a.category, max(b.price) AS winning ` + validBids +
		` GROUP BY a.id, a.category) w GROUP BY category`,
	"q6": `SELECT seller, avg(price) OVER (PARTITION BY seller ORDER BY at ROWS 10 PRECEDING) AS average FROM (
		SELECT a.seller, b.price, b.dateTime AS at, row_number() OVER (PARTITION BY a.id ORDER BY b.price DESC) AS place
		` + validBids + `) w WHERE place = 1`,
	"q7": `SELECT b.auction, b.bidder, b.price, b.dateTime FROM bid b JOIN (
		SELECT window_end, max(price) AS highest FROM TUMBLE(bid, _timestamp, INTERVAL '10 seconds') GROUP BY window_end) w
		ON b.price = w.highest AND b._timestamp BETWEEN w.window_end - INTERVAL '10 seconds' AND w.window_end`,
	"q9": `SELECT id, seller, bidder, price FROM (SELECT a.id, a.seller, b.bidder, b.price,
		row_number() OVER (PARTITION BY a.id ORDER BY b.price DESC, b.dateTime) AS place ` + validBids + `) w WHERE place = 1`,
	"q10": `SELECT auction, bidder, price, to_char(_timestamp, 'YYYY-MM-DD') AS day, to_char(_timestamp, 'HH24:MI') AS minute
		FROM bid`,
	"q12": `SELECT bidder, window_start, window_end, count(*) AS bids FROM TUMBLE(bid, _timestamp, INTERVAL '10 seconds')
		GROUP BY bidder, window_start, window_end`,
	"q13": `SELECT b.auction, b.price, s.label FROM bid b
		JOIN labels FOR SYSTEM_TIME AS OF b._timestamp s ON s.id = mod(b.auction, 10)`,
	"q14": `SELECT auction, price * 0.908 AS euros, length(extra) - length(replace(extra, '7', '')) AS sevens,
		CASE WHEN extract(hour FROM _timestamp) BETWEEN 8 AND 18 THEN 'day' ELSE 'night' END AS period
		FROM bid WHERE price * 0.908 BETWEEN 100000 AND 500000`,
	"q15": `SELECT _timestamp::date AS day, ` + bidStatistics + ` FROM bid GROUP BY day`,
	"q16": `SELECT channel, _timestamp::date AS day, max(to_char(_timestamp, 'HH24:MI')) AS minute, ` + bidStatistics +
		`
		FROM bid GROUP BY channel, day`,
	"q17": `SELECT auction, _timestamp::date AS day, ` + priceBands("bids", "count(*)") + `,
		min(price) AS lowest, max(price) AS highest, avg(price) AS average, sum(price) AS total FROM bid GROUP BY auction, day`,
	"q18": `SELECT auction, bidder, price FROM (
		SELECT *, row_number() OVER (PARTITION BY bidder, auction ORDER BY dateTime DESC) AS age FROM bid) b WHERE age = 1`,
	"q19": `SELECT auction, price, place FROM (
		SELECT *, row_number() OVER (PARTITION BY auction ORDER BY price DESC) AS place FROM bid) b WHERE place <= 10`,
	"q20": `SELECT b.auction, b.bidder, b.price, a.seller, a.expires FROM bid b JOIN auction a ON a.id = b.auction
		WHERE a.category = 10`,
	"q21": `SELECT auction, CASE channel WHEN 'channel-1' THEN '0' ELSE (regexp_match(url, '[?&]channel_id=([^&]*)'))[1] END AS id
		FROM bid WHERE channel = 'channel-1' OR url ~ '[?&]channel_id='`,
	"q22": `SELECT auction, split_part(url, '/', 4) AS first, split_part(url, '/', 5) AS second FROM bid`,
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
		if i%100 == 99 {
			fields += fmt.Sprintf(`,"url":"https://shop.example/items/%d?channel_id=%d"`, auction, i)
		}
		if i%50 == 0 {
			topic = "person"
			fields = fmt.Sprintf(`"id":%d,"name":"name %d","city":"city","state":%q`,
				i/50, i, []string{"OR", "WA", "CA"}[r.IntN(3)])
		} else if i%50 <= 3 {
			topic = "auction"
			fields = fmt.Sprintf(`"id":%d,"seller":%d,"category":%d,"expires":%d`,
				i/50*3+i%50, person, 10+r.IntN(5), at.Add(300*step).UnixMilli())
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
	data["labels"] = jsonTopic(`{"id":0,"label":"zero"}`, `{"id":3,"label":"three"}`)
	tables := declareAll(t, data, `CREATE TABLE labels (id bigint PRIMARY KEY, label text)`)
	for _, queries := range []map[string]string{nexmark, moreNexmark} {
		for name, text := range queries {
			t.Run(name, func(t *testing.T) { checkViewMatchesQuery(t, data, tables, text) })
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
		r := (setup{batch: 1024, memory: 96e6, discard: true}).must(b, data,
			`SELECT user, count(*), sum(total) FROM t GROUP BY 1`)
		if r.files == 0 {
			b.Fatal("nothing was spilled")
		}
	}
	b.ReportMetric(float64(b.N*len(values))/b.Elapsed().Seconds(), "records/s")
}
