package streams_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc64"
	"math"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/buger/jsonparser"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/testbed"
)

// query is a query of the Nexmark benchmark in Ottla's SQL. columns declares its result for Flink.
type query struct{ name, columns, text string }

func nexmark() []query {
	return []query{
		{
			"q0",
			"auction BIGINT, bidder BIGINT, price BIGINT, millis BIGINT, extra STRING",
			`SELECT auction, bidder, price, millis, extra FROM bid`,
		},
		{
			"q3",
			"name STRING, city STRING, state STRING, id BIGINT",
			`SELECT p.name, p.city, p.state, a.id FROM auction a JOIN person p ON a.seller = p.id
			WHERE a.category = 10 AND p.state IN ('OR', 'ID', 'CA')`,
		},
		{"q5", "auction BIGINT, num BIGINT, window_end TIMESTAMP(3)", `SELECT auction, num, window_end FROM (
			SELECT auction, num, window_end, row_number() OVER (PARTITION BY window_start, window_end ORDER BY num DESC, auction) AS r FROM (
				SELECT auction, count(*) AS num, window_start, window_end FROM HOP(bid, millis, INTERVAL '2 seconds', INTERVAL '10 seconds')
				GROUP BY auction, window_start, window_end) c) q WHERE r = 1`},
		{"q8", "id BIGINT, name STRING, window_start TIMESTAMP(3)", `SELECT p.id, p.name, p.window_start FROM
			(SELECT id, name, window_start, window_end FROM TUMBLE(person, millis, INTERVAL '10 seconds') GROUP BY id, name, window_start, window_end) p JOIN
			(SELECT seller, window_start, window_end FROM TUMBLE(auction, millis, INTERVAL '10 seconds') GROUP BY seller, window_start, window_end) a
			ON p.id = a.seller AND p.window_start = a.window_start AND p.window_end = a.window_end`},
		{
			"q11",
			"bidder BIGINT, bids BIGINT, window_start TIMESTAMP(3), window_end TIMESTAMP(3)",
			`SELECT bidder, count(*) AS bids, window_start, window_end
			FROM SESSION(bid, millis, INTERVAL '10 seconds', bidder) GROUP BY bidder, window_start, window_end`,
		},
	}
}

// flinkScript returns the statements that run a query in Flink, on the topics with a prefix.
func (g *rig) flinkScript(q query, prefix, out string) string {
	with := func(topic, options string) string {
		return fmt.Sprintf(
			` WITH ('connector' = 'kafka', 'topic' = '%s', 'properties.bootstrap.servers' = '%s', 'format' = 'json', %s);`,
			topic, g.broker.Addr, options)
	}
	var script strings.Builder
	for table, columns := range map[string]string{
		"person":  "id BIGINT, name STRING, city STRING, state STRING",
		"auction": "id BIGINT, seller BIGINT, category BIGINT",
		"bid":     "auction BIGINT, bidder BIGINT, price BIGINT, channel STRING",
	} {
		fmt.Fprintf(&script, `CREATE TABLE %s (%s, millis BIGINT, extra STRING, ts AS TO_TIMESTAMP_LTZ(millis, 3), `+
			`WATERMARK FOR ts AS ts - INTERVAL '1' SECOND)`, table, columns)
		script.WriteString(with(prefix+table,
			`'scan.startup.mode' = 'earliest-offset', 'scan.bounded.mode' = 'latest-offset'`))
	}
	script.WriteString(
		"CREATE TABLE results (" + q.columns + ")" +
			with(out, `'json.timestamp-format.standard' = 'ISO-8601', 'sink.delivery-guarantee' = 'exactly-once',
		'sink.transactional-id-prefix' = '`+out+`', 'properties.transaction.timeout.ms' = '600000'`),
	)
	text := strings.NewReplacer(
		"HOP(bid, millis",
		"HOP(TABLE bid, DESCRIPTOR(ts)",
		"TUMBLE(person, millis",
		"TUMBLE(TABLE person, DESCRIPTOR(ts)",
		"TUMBLE(auction, millis",
		"TUMBLE(TABLE auction, DESCRIPTOR(ts)",
		"SESSION(bid, millis",
		"SESSION(TABLE bid PARTITION BY bidder, DESCRIPTOR(ts)",
		" seconds', bidder)",
		"' SECOND)",
		" seconds'",
		"' SECOND",
	).Replace(q.text)
	return strings.Join(strings.Fields(script.String()+"INSERT INTO results "+text), " ")
}

// digest reads a number of rows, and identifies them regardless of their order and of the format of times.
func (g *rig) digest(topic string, rows int) string {
	var sum uint64
	n := 0
	table := crc64.MakeTable(crc64.ECMA)
	g.read(topic, func(r *kgo.Record) bool {
		if bytes.Contains(r.Value, []byte("window_")) {
			var row map[string]any
			g.must(json.Unmarshal(r.Value, &row))
			for name, v := range row {
				if text, ok := v.(string); ok && strings.HasPrefix(name, "window_") {
					at, err := time.Parse("2006-01-02T15:04:05", strings.TrimSuffix(text, "Z"))
					g.must(err)
					row[name] = at.UnixMilli()
				}
			}
			r.Value, _ = json.Marshal(row) // it was JSON
		}
		sum += crc64.Checksum(r.Value, table)
		n++
		return n >= rows
	})
	return fmt.Sprintf("%d rows, %x", n, sum)
}

// sql runs `ottla sql`, and returns its output with its CPU time.
func (g *rig) sql(args ...string) (string, result) {
	cmd := exec.Command(g.exe, append([]string{"sql", "-b", g.broker.Addr}, args...)...)
	out := testbed.Run(g.b, cmd)
	return out, result{cpu: cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()}
}

// insert runs a query over history, and sets rows to the size of its result.
func (g *rig) insert(q query, rows *int) result {
	out := g.output()
	defer g.discard(out)
	text, r := g.sql("INSERT INTO " + out + " " + q.text)
	_, err := fmt.Sscanf(strings.ReplaceAll(text, ",", ""), "Inserted %d", rows)
	g.must(err)
	r.digest = g.digest(out, *rows)
	return r
}

// persistent runs a query in a runner. Its last windows close when the input has been idle.
func (g *rig) persistent(q query, rows int) (r result) {
	g.names++
	view := fmt.Sprint("run", g.names)
	g.sql("--idle", "2s", "CREATE MATERIALIZED VIEW "+view+" AS "+q.text)
	runner := testbed.Start(g.b, exec.Command(g.exe, "sql", "serve", "-b", g.broker.Addr, "--state-dir", g.b.TempDir()))
	r.digest = g.digest(view, rows)
	r.cpu = g.cpu(runner.PID())
	r.memory = g.peakMemory(runner.PID())
	runner.End(syscall.SIGTERM)
	g.sql("DROP MATERIALIZED VIEW " + view)
	return r
}

// flink runs a query in Flink. The CPU time is net of that for the same query over empty topics: of
// planning, and of starting and stopping the cluster.
func (g *rig) flink(s *server, q query, rows int) (r result) {
	pid := s.PID()
	run := func(prefix string) (out string, cpu time.Duration) {
		out = g.output()
		cpu = g.cpu(pid)
		s.send(out + ";" + g.flinkScript(q, prefix, out))
		s.await("finished " + out)
		return out, g.cpu(pid) - cpu
	}
	out, total := run("")
	r.memory = g.peakMemory(pid)
	r.digest = g.digest(out, rows)
	g.discard(out)
	_, fixed := run("empty-")
	r.cpu = total - fixed
	return r
}

// BenchmarkSQL prints a row for each query, with the medians of a query over history, a materialized
// view and Flink.
func BenchmarkSQL(b *testing.B) {
	g := newRig(b)
	g.fillNexmark()
	g.create("empty-person", "empty-auction", "empty-bid")
	var artifacts []string
	for _, name := range strings.Fields(
		"clients table-planner-loader table-runtime table-api-java-bridge json connector-base",
	) {
		artifacts = append(artifacts, "org.apache.flink:flink-"+name+":2.2.0")
	}
	jvm := g.java("Queries", append(artifacts, "org.apache.flink:flink-sql-connector-kafka:5.0.0-2.2")...)
	flink := g.serve(testbed.Program(b, "java"), append(append([]string{"-Xmx2g"}, jvm...), b.TempDir())...)
	fmt.Println(
		"| Query | Events per CPU second: INSERT | View | Flink | INSERT/Flink | View/Flink | Peak MB: view | Flink |")
	fmt.Println("|---|---|---|---|---|---|---|---|")
	var logs [2]float64
	var n float64
	for _, q := range nexmark() {
		if !selected(q.name) {
			continue
		}
		var rows int
		runs := g.alternate(
			q.name,
			func() result { return g.insert(q, &rows) },
			func() result { return g.persistent(q, rows) },
			func() result { return g.flink(flink, q, rows) },
		)
		insert := rate(*events, runs[0])
		view := rate(*events, runs[1])
		theirs := rate(*events, runs[2])
		logs[0] = logs[0] + math.Log(insert/theirs)
		logs[1] = logs[1] + math.Log(view/theirs)
		n = n + 1
		fmt.Printf("| %s | %.0f | %.0f | %.0f | %.1f | %.1f | %.0f | %.0f |\n",
			q.name, insert, view, theirs, insert/theirs, view/theirs, memory(runs[1]), memory(runs[2]))
	}
	fmt.Printf("| Geometric mean | | | | %.1f | %.1f | | |\n", math.Exp(logs[0]/n), math.Exp(logs[1]/n))
}

// BenchmarkScan compares a query that filters and aggregates with a consumer that only extracts the
// same fields, without validating the JSON, and adds them up.
func BenchmarkScan(b *testing.B) {
	g := newRig(b)
	bids := g.fillNexmark()
	self := func() time.Duration {
		var u syscall.Rusage
		g.must(syscall.Getrusage(syscall.RUSAGE_SELF, &u))
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	runs := g.alternate("scan", func() result {
		out, r := g.sql("-o", "json", "SELECT count(*) AS channels, sum(total) AS total FROM (SELECT channel, "+
			"sum(price) AS total FROM bid WHERE price > 500000 GROUP BY channel) q")
		r.digest = strings.TrimSpace(out)
		return r
	}, func() result {
		start := self()
		n := 0
		totals := map[string]*int64{}
		g.read("bid", func(r *kgo.Record) bool {
			if price, _ := jsonparser.GetInt(r.Value, "price"); price > 500000 {
				channel, _ := jsonparser.GetUnsafeString(r.Value, "channel")
				if totals[channel] == nil {
					totals[strings.Clone(channel)] = new(int64)
				}
				*totals[channel] += price
			}
			n++
			return n == bids
		})
		var sum int64
		for _, total := range totals {
			sum += *total
		}
		return result{cpu: self() - start, digest: fmt.Sprintf(`{"channels":%d,"total":%d}`, len(totals), sum)}
	})
	ours := rate(bids, runs[0])
	bare := rate(bids, runs[1])
	fmt.Printf("records per CPU second: ottla sql %.0f, bare consumer %.0f, ratio %.2f\n", ours, bare, ours/bare)
}
