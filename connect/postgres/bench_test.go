package postgres

import (
	"context"
	"fmt"
	"runtime"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/connecttest"
	"ottla.dev/ottla/connect/internal/cdc"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/ottlatest"
)

// discard is a worker that drops a number of records and then stops its task.
type discard struct {
	connect.SourceTask
	left     int
	position connect.Position
	stop     context.CancelFunc
	heap     uint64 // the largest that was sampled
}

func (d *discard) Offset(_ context.Context, _ connect.SourcePartition, v any) (bool, error) {
	o, found := d.position.Offset.(*offset)
	if to, ok := v.(*offset); ok && found {
		*to = *o
	}
	return found, nil
}

func (d *discard) Emit(_ context.Context, r *connect.SourceRecord) error {
	d.position = r.Position
	d.left = d.left - 1
	if d.left%20_000 == 0 {
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		d.heap = max(d.heap, stats.HeapInuse)
	}
	if d.left == 0 {
		d.stop()
	}
	return nil
}

func (*discard) Advance(connect.Position)        {}
func (*discard) Commit(context.Context) error    { return nil }
func (*discard) OnCommit(func(connect.Position)) {}

// BenchmarkCapture measures the connector alone, without converters and Kafka, on a snapshot and on
// one transaction of a table with ten columns.
func BenchmarkCapture(b *testing.B) {
	const rows = 200_000
	pg := benchTable(b, rows)
	env := connecttest.Env(b, properties(), configFor(pg, "postgres", "p", "bench", nil))
	for b.Loop() {
		worker := &discard{}
		for _, phase := range []string{"snapshot", "stream"} {
			if phase == "stream" {
				pg.Exec("postgres", "UPDATE t SET n = n + 1")
			}
			ctx, stop := context.WithCancel(b.Context())
			worker.left = rows
			worker.stop = stop
			start := cpu()
			err := run(ctx, env, worker)
			if worker.left > 0 {
				b.Fatal(err)
			}
			b.ReportMetric(rows/(cpu()-start).Seconds(), phase+"-rows/cpu-s")
		}
		b.ReportMetric(float64(worker.heap)/1e6, "heap-MB")
	}
}

// BenchmarkWorker measures the same with a worker, JSON with schemas, and the broker, which shares
// the process and so counts too.
func BenchmarkWorker(b *testing.B) {
	const rows = 50_000
	pg := benchTable(b, rows)
	bootstrap := ottlatest.NewCluster(b).Bootstrap()[0]
	worker := workertest.Start(b, testbed.WorkerProperties(bootstrap, "connect"), Plugins())
	cl := must(kgo.NewClient(kgo.SeedBrokers(bootstrap)))
	defer cl.Close()
	for n := 0; b.Loop(); n++ {
		name := "bench" + strconv.Itoa(n)
		for i, phase := range []string{"snapshot", "stream"} {
			start := cpu()
			if i == 0 {
				worker.Put(name, configFor(pg, "postgres", name, name, nil))
			} else {
				pg.Exec("postgres", "UPDATE t SET n = n + 1")
			}
			wait.Within(b, testbed.Timeout, "the "+phase, func() error {
				ends, err := kadm.NewClient(cl).ListEndOffsets(b.Context(), name+".public.t")
				if end, _ := ends.Lookup(name+".public.t", 0); err == nil && end.Offset < int64(i+1)*rows {
					return fmt.Errorf("the topic ends at %d", end.Offset)
				}
				return err
			})
			b.ReportMetric(rows/(cpu()-start).Seconds(), phase+"-rows/cpu-s")
		}
		worker.Do("DELETE", "/connectors/"+name, nil, nil)
	}
}

func benchTable(b *testing.B, rows int) *testbed.Postgres {
	pg := testbed.StartPostgres(b)
	pg.Exec("postgres", `CREATE TABLE t (id int8 PRIMARY KEY, n int, price numeric(12,2), name text, mail varchar(60), ok bool, at timestamptz, day date, u uuid, doc jsonb);
		INSERT INTO t SELECT i, i, i / 7.0, md5(i::text), i || '@example.com', true, now(), now(), gen_random_uuid(), '{"a": 1}' FROM generate_series(1, `+strconv.Itoa(rows)+`) i`)
	return pg
}

// cpu returns the processor time that the process has used.
func cpu() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // cannot fail with these arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// BenchmarkRowHash measures what a checksum adds to a row of ten columns of 16 bytes.
func BenchmarkRowHash(b *testing.B) {
	t := &table{Table: &cdc.Table{KeyColumns: []int{0}}}
	var row tuple
	for i := range 10 {
		t.relation.columns = append(t.relation.columns, attribute{name: fmt.Sprint("column_", i)})
		t.columns = append(t.columns, column{decode: typeMapper{}.text(nil).decode})
		row.values = append(row.values, fmt.Appendf(nil, "%016d", i))
	}
	b.ReportAllocs()
	for b.Loop() {
		t.hash(&row)
	}
}
