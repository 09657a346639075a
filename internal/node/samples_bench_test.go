package node

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/samples"
	"ottla.dev/ottla/internal/node/sampler"
	"ottla.dev/ottla/internal/sys/vfs"
)

// BenchmarkSamplesAndLag measures the CPU time of a sample and of a scrape on a node with 10,000 idle partitions in
// memory. Each of 100 groups has committed the 100 partitions of one topic. The difference between the two scrapes is
// the cost of the lag in seconds when every partition has an unread record.
func BenchmarkSamplesAndLag(b *testing.B) {
	const (
		topics     = 100
		partitions = 100
	)
	check := func(err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}
	props := config.Default()
	props["log.dirs"] = "/data"
	props["listeners"] = "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"
	props["ottla.http.listener"] = ""
	settings, _, err := config.Load(props)
	check(err)
	n, err := Open(b.Context(), Config{Settings: settings, FS: vfs.NewMem()})
	check(err)
	defer n.Close(context.Background())
	client, err := kgo.NewClient(kgo.SeedBrokers(n.Addr("PLAINTEXT")), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	check(err)
	defer client.Close()
	adm := kadm.NewClient(client)

	var records []*kgo.Record
	for i := range topics {
		name := fmt.Sprint("topic-", i)
		var offsets kadm.Offsets
		for p := range int32(partitions) {
			offsets.AddOffset(name, p, 0, -1)
			records = append(records, &kgo.Record{Topic: name, Partition: p})
		}
		_, err := adm.CreateTopic(b.Context(), partitions, 1, nil, name)
		check(errors.Join(err, adm.CommitAllOffsets(b.Context(), name, offsets)))
	}
	scrape := func() { _, _ = n.metrics.Gather() }
	b.Run("scrape without lag", reportCPU(scrape))
	check(client.ProduceSync(b.Context(), records...).FirstErr())
	b.Run("scrape with lag", reportCPU(scrape))

	var meter sampler.Meter // the node's own belongs to its timer
	var day samples.Day
	b.Run("sample and encode", reportCPU(func() {
		day.Add(day.Last()+1, meter.Measure(b.Context(), n.broker, n.metrics))
		day.Encode("cluster")
	}))
}

// reportCPU returns a benchmark that reports the CPU time of the whole process for each call of f.
func reportCPU(f func()) func(*testing.B) {
	used := func() time.Duration {
		var usage syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
		return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	return func(b *testing.B) {
		before := used()
		for b.Loop() {
			f()
		}
		b.ReportMetric((used()-before).Seconds()*1000/float64(b.N), "cpu-ms/op")
	}
}
