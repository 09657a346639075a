// Package tpch_test measures the queries of TPC-H through the PostgreSQL protocol, on tables with primary keys in Ottla
// and in PostgreSQL. It is a Go benchmark because it starts its servers with internal/test/testbed.
// bench/README.md has the command. The results are not those of an audited TPC-H benchmark.
package tpch_test

import (
	"context"
	"flag"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/load"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
)

var (
	scale   = flag.String("scale", "0.1", "the scale factor")
	turns   = flag.Int("turns", 3, "the number of timed runs of each query on each side")
	queries = flag.String("queries", "", "the numbers of the queries, separated by commas (default: all)")
	index   = flag.Bool("index", false,
		"give PostgreSQL an index on the parts of lineitem, which queries 17 and 20 need")
	program = flag.String("ottla", "", "the path of the Ottla binary (default: build it)")
)

const (
	partitions = 4
	// tooLongToRepeat is the time of PostgreSQL's first run from which that run counts for all turns.
	tooLongToRepeat = 10 * time.Second
)

type rig struct {
	b    *testing.B
	tpch testbed.TPC
}

func (g rig) check(err error) {
	g.b.Helper()
	if err != nil {
		g.b.Fatal(err)
	}
}

// BenchmarkQueries prints a row for each query, with the median of the turns. The sides alternate, after a run of each
// that warms its caches and whose rows are compared.
func BenchmarkQueries(b *testing.B) {
	g := rig{b, testbed.TPCH(b, *scale)}
	postgres := g.startPostgres()
	ottla, broker := g.startOttla()
	fmt.Println("| Query | PostgreSQL | Ottla | Ratio | Ottla's CPU | Ottla's first run |")
	fmt.Println("|--:|--:|--:|--:|--:|--:|")
	var ratios, ofQuick []float64
	for i, text := range g.tpch.Queries {
		if *queries != "" && !slices.Contains(strings.Split(*queries, ","), strconv.Itoa(i+1)) {
			continue
		}
		want, took := g.run(postgres, text)
		got, first := g.run(ottla, text)
		if !slices.Equal(got, want) {
			b.Errorf("query %d has other rows than in PostgreSQL", i+1)
		}
		before, err := load.Processes(broker.PID())
		g.check(err)
		var theirs, ours []float64
		for range *turns {
			if took < tooLongToRepeat {
				_, took = g.run(postgres, text)
			}
			theirs = append(theirs, took.Seconds()*1000)
			got, own := g.run(ottla, text)
			if !slices.Equal(got, want) { // the first run may have been a scan, and this one from the cache
				b.Errorf("query %d has other rows than in PostgreSQL when it is repeated", i+1)
			}
			ours = append(ours, own.Seconds()*1000)
		}
		after, err := load.Processes(broker.PID())
		g.check(err)
		ratio := median(ours) / median(theirs)
		ratios = append(ratios, ratio)
		if took < tooLongToRepeat {
			ofQuick = append(ofQuick, ratio)
		}
		fmt.Printf("| %d | %.0f ms | %.0f ms | %.1f | %d ms | %d ms |\n", i+1, median(theirs), median(ours), ratio,
			(after.CPU-before.CPU).Milliseconds()/int64(*turns), first.Milliseconds())
	}

	fmt.Printf("\nOttla/PostgreSQL: the geometric mean is %.2f, and the highest ratio %.1f.\n",
		geometricMean(ratios), slices.Max(ratios))
	fmt.Printf("Of the %d queries that PostgreSQL answers within %v, the mean is %.2f.\n",
		len(ofQuick), tooLongToRepeat, geometricMean(ofQuick))
}

func geometricMean(all []float64) float64 {
	logs := 0.0
	for _, x := range all {
		logs += math.Log(x)
	}
	return math.Exp(logs / float64(len(all)))
}

func median(all []float64) float64 { return slices.Sorted(slices.Values(all))[len(all)/2] }

// run returns the rows of a query as text, with numbers rounded because the servers give quotients different scales.
func (g rig) run(conn *pgx.Conn, text string) (rows []string, took time.Duration) {
	start := time.Now()
	results, err := conn.PgConn().Exec(g.b.Context(), text).ReadAll()
	took = time.Since(start)
	g.check(err)
	for _, row := range results[0].Rows {
		var cells []string
		for _, cell := range row {
			if n, err := strconv.ParseFloat(string(cell), 64); err == nil {
				cell = fmt.Appendf(nil, "%.12g", n)
			}
			cells = append(cells, string(cell))
		}
		rows = append(rows, strings.Join(cells, "|"))
	}
	slices.Sort(rows)
	return rows, took
}

func (g rig) startPostgres() *pgx.Conn {
	ctx := g.b.Context()
	// All data fits into the buffers. Compiling takes longer than it saves at this scale.
	server := testbed.StartPostgres(g.b, "wal_level=replica", "shared_buffers=512MB", "work_mem=64MB", "jit=off")
	conn, err := pgx.Connect(ctx, server.URL("postgres"))
	g.check(err)
	g.b.Cleanup(func() { _ = conn.Close(context.Background()) })
	for _, table := range g.tpch.Tables {
		server.Exec("postgres", table.Create)
		file, err := os.Open(filepath.Join(g.tpch.Dir, table.Name+".csv"))
		g.check(err)
		_, err = conn.PgConn().CopyFrom(ctx, file, "COPY "+table.Name+" FROM STDIN (FORMAT csv)")
		g.check(err)
		g.check(file.Close())
	}
	if *index {
		server.Exec("postgres", "CREATE INDEX ON lineitem (l_partkey, l_suppkey)")
	}
	server.Exec("postgres", "VACUUM ANALYZE", "CHECKPOINT")
	return conn
}

func (g rig) startOttla() (conn *pgx.Conn, broker *testbed.Broker) {
	ctx := g.b.Context()
	exe := *program
	if exe == "" {
		exe = testbed.Ottla(g.b)
	}
	listener := testbed.FreeAddr(g.b)
	broker = testbed.StartBroker(g.b, exe,
		"ottla.sql.enable=true",
		"ottla.sql.listener="+listener,
		"ottla.sql.state.dir="+g.b.TempDir(),
		"log.flush.interval.messages=9223372036854775807")
	// Kafka's producer does not compress by default, but this client does.
	producer, err := kgo.NewClient(kgo.SeedBrokers(broker.Addr), kgo.ProducerBatchCompression(kgo.NoCompression()))
	g.check(err)
	defer producer.Close()
	wait.Within(g.b, testbed.Timeout, "the listener accepts connections", func() (err error) {
		conn, err = pgx.Connect(ctx, "postgres://bench@"+listener+"/ottla")
		return err
	})
	g.b.Cleanup(func() { _ = conn.Close(context.Background()) })

	for _, table := range g.tpch.Tables {
		_, err = kadm.NewClient(producer).CreateTopic(ctx, partitions, 1, nil, table.Name)
		g.check(err)
		keys, values := g.tpch.Records(g.b, table)
		records := make([]*kgo.Record, len(keys))
		for i := range records {
			records[i] = &kgo.Record{Topic: table.Name, Key: keys[i], Value: values[i]}
		}
		g.check(producer.ProduceSync(ctx, records...).FirstErr())
		_, err = conn.Exec(ctx, table.Create)
		g.check(err)
	}
	return conn, broker
}
