package worker_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/test/testbed"
	"ottla.dev/ottla/internal/test/workertest"
	"ottla.dev/ottla/internal/worker"
	"ottla.dev/ottla/ottlatest"
)

// BenchmarkSource reports the CPU time and the peak memory of a worker that snapshots a table into
// JSON values of 4 KB, most of which is the schema. The worker runs in a child process, so that the
// broker is not counted.
func BenchmarkSource(b *testing.B) {
	if bootstrap := os.Getenv("WORKER_BENCH_BROKER"); bootstrap != "" {
		snapshot(b, bootstrap)
		return
	}
	cmd := exec.Command(os.Args[0], "-test.run=^$", "-test.bench=^BenchmarkSource$",
		fmt.Sprintf("-test.benchtime=%dx", b.N))
	cmd.Env = append(os.Environ(), "WORKER_BENCH_BROKER="+ottlatest.NewCluster(b).Bootstrap()[0])
	if profile := os.Getenv("WORKER_BENCH_PROFILE"); profile != "" {
		cmd.Args = append(cmd.Args, "-test.cpuprofile="+profile)
	}
	testbed.Run(b, cmd)
	b.ReportMetric(float64((cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime()).Microseconds())/float64(b.N),
		"cpu-µs/record")
	b.ReportMetric(float64(cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss), "maxrss")
}

func snapshot(b *testing.B, bootstrap string) {
	key := &connect.Schema{
		Type:   connect.TypeStruct,
		Fields: []connect.Field{{Name: "id", Schema: &connect.Schema{Type: connect.TypeInt64}}},
	}
	value := &connect.Schema{Type: connect.TypeStruct, Doc: strings.Repeat("x", 2200)}
	var row []any
	for i := range 25 {
		value.Fields = append(value.Fields, connect.Field{
			Name:   fmt.Sprint("column", i),
			Schema: &connect.Schema{Type: connect.TypeString},
		})
		row = append(row, "some text value")
	}
	cfg := workertest.Config(
		props{"bootstrap.servers": bootstrap},
		script(func(ctx context.Context, task connect.SourceTask) error {
			var r connect.SourceRecord
			for i := range b.N {
				r.Record = connect.Record{
					Topic: "out", KeySchema: key, Key: &connect.Struct{Schema: key, Values: []any{int64(i)}},
					ValueSchema: value, Value: &connect.Struct{Schema: value, Values: row},
				}
				r.Position = connect.Position{Partition: `{"table":"t"}`, Offset: counted{i}}
				if err := task.Emit(ctx, &r); err != nil {
					return err
				}
			}
			return nil
		}),
	)
	ctx, cancel := context.WithTimeout(b.Context(), 10*time.Minute)
	defer cancel()
	var last worker.Details
	err := worker.Run(
		ctx,
		cfg,
		props{"name": fmt.Sprint("c", b.N), "connector.class": "Script"},
		func(s worker.Status) {
			for _, task := range s.Tasks {
				if last = task.Details; last.Failures > 0 {
					cancel()
				}
			}
		},
	)
	if err != nil || last.Records != int64(b.N) || last.Bytes < 4096*last.Records {
		b.Fatalf("%v: %+v", err, last)
	}
}
