package node_test

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/node"
	"ottla.dev/ottla/internal/sys/vfs"
)

// BenchmarkMeasureDisks measures the report for the balancer on a broker with 10,000 replicas of different sizes,
// while the balancer asks for those sizes.
func BenchmarkMeasureDisks(b *testing.B) {
	n := openOnDisk(b, node.Config{FS: vfs.NewMem()}, map[string]string{"log.dirs": "/a,/b"})
	cl, err := kgo.NewClient(
		kgo.SeedBrokers(n.Addr("PLAINTEXT")),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
	)
	if err != nil {
		b.Fatal(err)
	}
	defer cl.Close()
	var topics []string
	var records []*kgo.Record
	for i := range 100 {
		topics = append(topics, fmt.Sprint("topic-", i))
		for partition := range int32(100) {
			value := make([]byte, len(records)*37%1000)
			records = append(records, &kgo.Record{Topic: topics[i], Partition: partition, Value: value})
		}
	}
	if _, err := kadm.NewClient(cl).CreateTopics(b.Context(), 100, 1, nil, topics...); err != nil {
		b.Fatal(err)
	}
	if err := cl.ProduceSync(b.Context(), records...).FirstErr(); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		n.Broker().MeasureDisks(true)
	}
	b.ReportMetric(100*b.Elapsed().Seconds()/float64(b.N)/controller.ReportInterval.Seconds(), "%core")
}
