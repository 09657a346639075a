package sql_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
)

// recipes do the jobs of the recipes in Ververica's Flink SQL cookbook, over the requests of a web shop. Those that
// need MATCH_RECOGNIZE, CURRENT_WATERMARK, hints or a function in Python have no counterpart.
var recipes = map[string]string{
	"create a table":  `SELECT id, price, at FROM sales`,
	"insert":          `SELECT at, path, status FROM requests WHERE status::text ~ '^4[0-9][0-9]$'`,
	"temporary table": `WITH errors AS (SELECT * FROM requests WHERE status >= 400) SELECT at, path FROM errors`,
	"filter":          `SELECT at, path FROM requests WHERE status IN (401, 403)`,
	"group":           `SELECT regexp_substr(agent, '[^/]+') AS browser, status, count(*) AS n FROM requests GROUP BY 1, 2`,
	"view":            `SELECT * FROM requests WHERE status BETWEEN 200 AND 399`,
	"time zones":      `SELECT id, (at::timestamp AT TIME ZONE zone) AT TIME ZONE 'UTC' AS utc FROM requests`,
	"join":            `SELECT r.path, u.name FROM requests r JOIN users u ON u.id = r.visitor`,
	"change data":     `SELECT city, sum(credit) AS credit FROM users WHERE name <> 'user 1' GROUP BY city`,
	"union":           `SELECT id, '' AS path FROM sales UNION ALL SELECT id, path FROM requests`,
	"tumbling window": `SELECT window_end, count(DISTINCT visitor) AS n FROM TUMBLE(requests, _timestamp, INTERVAL '1 minute') GROUP BY 1`,
	"window with start": `SELECT window_start, window_end, count(DISTINCT visitor) AS n FROM TUMBLE(requests, at, ` +
		`INTERVAL '1' MINUTE) GROUP BY 1, 2`,
	"watermarks": `SELECT visitor, window_end, count(*) AS n FROM TUMBLE(requests, at, INTERVAL '1 minute') GROUP BY 1, 2`,
	"order": `SELECT window_end, agent, count(*) AS n FROM TUMBLE(requests, at, INTERVAL '1 minute')
		GROUP BY window_end, agent ORDER BY window_end, n DESC`,
	"statement set": `SELECT to_char(window_end, 'YYYY-MM-DD') AS day, to_char(window_end, 'HH24') AS hour, status, count(*) AS n
		FROM TUMBLE(requests, at, INTERVAL '1 hour') GROUP BY window_end, status`,
	"sessions": `SELECT visitor, window_start, window_end, count(path) AS n
		FROM SESSION((SELECT * FROM requests WHERE status = 403) r, at, INTERVAL '10 seconds', visitor) GROUP BY 1, 2, 3`,
	"moving statistics": `SELECT id, avg(price) OVER w AS mean, min(price) OVER w AS low, stddev(price) OVER w AS spread FROM sales
		WINDOW w AS (PARTITION BY currency ORDER BY at RANGE BETWEEN INTERVAL '1' MINUTE PRECEDING AND CURRENT ROW)`,
	"top-N": `SELECT visitor, path, n FROM (SELECT *, row_number() OVER (PARTITION BY visitor ORDER BY n DESC, path) AS place
		FROM (SELECT visitor, path, count(*) AS n FROM requests GROUP BY 1, 2) c) q WHERE place <= 2`,
	"deduplication": `SELECT visitor, at FROM (
		SELECT visitor, at, row_number() OVER (PARTITION BY visitor ORDER BY at) AS n FROM requests) q WHERE n = 1`,
	"chained windows": `SELECT window_end, sum(bytes) / sum(n) AS mean FROM TUMBLE((
		SELECT window_start AS minute, sum(size) AS bytes, count(*) AS n FROM TUMBLE(requests, at, INTERVAL '1 minute')
		GROUP BY window_start) m, minute, INTERVAL '5 minutes') GROUP BY window_end`,
	"hopping windows": `SELECT window_start, currency, round(avg(price), 2) AS mean
		FROM HOP(sales, at, INTERVAL '30 seconds', INTERVAL '1 minute') GROUP BY 1, 2`,
	"top-N of windows": `SELECT * FROM (SELECT *, row_number() OVER (PARTITION BY window_end ORDER BY total DESC) AS place FROM (
		SELECT window_end, currency, sum(price) AS total FROM TUMBLE(sales, at, INTERVAL '1 minute') GROUP BY 1, 2) w) q
		WHERE place <= 2`,
	"previous row": `WITH pairs AS (SELECT id, price, lag(price, 1) OVER (PARTITION BY currency ORDER BY at) AS before FROM sales)
		SELECT *, CASE WHEN price > before THEN 'up' WHEN price < before THEN 'down' END AS trend FROM pairs`,
	"interval join": `SELECT r.id, extract(epoch FROM s.at - r._timestamp) AS delay FROM requests r JOIN sales s
		ON s.id = r.id + 1 AND r._timestamp BETWEEN s.at - INTERVAL '3 days' AND s.at`,
	"temporal join": `SELECT s.id, s.price * r.rate AS euros FROM sales s
		JOIN rates FOR SYSTEM_TIME AS OF s.at AS r ON r.currency = s.currency`,
	"lookup join": `SELECT r.id, CASE WHEN u.credit < 18 THEN 1 ELSE 0 END AS low FROM requests r
		JOIN users FOR SYSTEM_TIME AS OF r._timestamp AS u ON u.id = r.visitor`,
	"star schema": `SELECT s.at, buyer.name, seller.city, r.rate FROM sales s
		LEFT JOIN users FOR SYSTEM_TIME AS OF s.at AS buyer ON buyer.id = s.id % 5
		LEFT JOIN users FOR SYSTEM_TIME AS OF s.at AS seller ON seller.id = s.id % 7
		LEFT JOIN rates FOR SYSTEM_TIME AS OF s.at AS r ON r.currency = s.currency`,
	"lateral join": `WITH latest AS (SELECT status, path, count(*) AS n FROM (
			SELECT status, path, row_number() OVER (PARTITION BY visitor ORDER BY at DESC) AS age FROM requests) r
			WHERE age = 1 GROUP BY status, path)
		SELECT s.status, top.path, top.n FROM (SELECT DISTINCT status FROM latest) s,
		LATERAL (SELECT path, n FROM latest l WHERE l.status = s.status ORDER BY n DESC, path LIMIT 2) top`,
	"dates and times": `SELECT id, to_timestamp(id * 86400) AS start, to_char(at, 'IYYYIW') AS week, extract(day FROM at) AS day
		FROM sales WHERE at < now() + INTERVAL '30 days'`,
	"arrays": `SELECT r.id, t.currency, c.rate FROM requests r CROSS JOIN unnest(r.currencies) AS t (currency)
		JOIN rates FOR SYSTEM_TIME AS OF r._timestamp AS c ON c.currency = t.currency`,
	"text to map": `SELECT id, json_object(regexp_split_to_array('path:' || path || ';zone:' || zone, '[;:]')) AS places
		FROM requests`,
}

// webShop returns topics with a record every two seconds.
func webShop() topics {
	r := rand.New(rand.NewPCG(1, 2))
	pick := func(alternatives ...string) string { return alternatives[r.IntN(len(alternatives))] }
	data := topics{}
	for i := range 120 {
		at := time.Date(2026, 3, 1, 12, 0, 2*i, 0, time.UTC)
		add := func(topic, format string, a ...any) {
			value := fmt.Sprintf(`{"at":%q,`, at.Format(time.RFC3339)) + fmt.Sprintf(format, a...) + "}"
			data[topic] = append(data[topic], &kgo.Record{Offset: int64(i), Timestamp: at, Value: []byte(value)})
		}
		add("requests",
			`"id":%d,"visitor":%d,"path":%q,"status":%s,"size":%d,"agent":%q,"zone":%q,"currencies":["chf",%q]`, i,
			r.IntN(6), pick("/", "/cart", "/pay"), pick("200", "302", "403"), r.IntN(999), pick("Firefox/1", "curl/8"),
			pick("Asia/Tokyo", "America/Lima"), pick("usd", "gbp"))
		add("sales", `"id":%d,"price":%d.%02d,"currency":%q`, i, r.IntN(999), r.IntN(100), pick("usd", "gbp", "chf"))
		add("rates", `"currency":%q,"rate":1.%04d`, pick("usd", "gbp", "chf"), r.IntN(9999))
		add("users", `"id":%d,"name":"user %d","city":%q,"credit":%d.10`, r.IntN(6), r.IntN(4), pick("Lima", "Oslo"),
			r.IntN(40))
	}
	return data
}

func TestRecipesRunAsViews(t *testing.T) {
	data := webShop()
	tables := declareAll(t, data, `
		CREATE TABLE sales (id bigint, price numeric(10,2), currency text, at timestamp);
		CREATE TABLE rates (currency text PRIMARY KEY, rate numeric(6,4));
		CREATE TABLE users (id bigint PRIMARY KEY, name text, city text, credit numeric)`)
	for name, text := range recipes {
		t.Run(name, func(t *testing.T) { checkViewMatchesQuery(t, data, tables, text) })
	}
}

func declareAll(t *testing.T, data topics, text string) (tables []sql.Table) {
	t.Helper()
	statements, err := syntax.Parse(text)
	must(t, err)
	for _, s := range statements {
		table, err := sql.DeclareTable(s, slices.Sorted(maps.Keys(data)))
		must(t, err)
		tables = append(tables, table)
	}
	return tables
}

// checkViewMatchesQuery requires a query to have rows, and a view with its text to have the same.
func checkViewMatchesQuery(t *testing.T, data topics, tables []sql.Table, text string) {
	t.Helper()
	want := setup{tables: tables}.must(t, data, text).rows(t, false)
	v, err := planView(t, data, tables, "CREATE MATERIALIZED VIEW v WITH (partitions = 2) AS "+text)
	must(t, err)
	records := v.materialize(t, data, rand.New(rand.NewPCG(1, 1)))
	got := setup{tables: []sql.Table{v.table}}.must(t, topics{"v": records}, "SELECT * FROM v").rows(t, false)
	if len(want) == 0 || !slices.Equal(got, want) {
		t.Errorf("%s\n%s", v.explain, difference(got, want))
	}
}
