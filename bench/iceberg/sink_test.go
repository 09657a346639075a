// Package iceberg_test measures Ottla's Iceberg sink, and compares it with Apache's in Kafka Connect.
// These are Go benchmarks because they start their servers with internal/test/testbed. bench/README.md
// has the commands.
package iceberg_test

import (
	"fmt"
	"slices"
	"testing"

	"ottla.dev/ottla/internal/test/testbed"
)

const rows = 1_000_000

// BenchmarkAppend copies one topic into a new table in each round. The workers alternate, and each
// keeps running between its rounds.
func BenchmarkAppend(b *testing.B) {
	const (
		warmUpRounds = 2
		rounds       = 5
	)
	r := startRig(b)
	r.produce("orders", rows, rows)
	ottla := r.startOttla()
	props := testbed.WorkerProperties(r.broker.Addr, "java")
	props["jvm"] = "-Xms256m -Xmx512m -XX:+UseG1GC -XX:MaxGCPauseMillis=20" // the collector of Kafka's start script
	apache := testbed.StartApacheSink(b, props)
	java := worker{"Java", apache.REST, apache.Process}

	fmt.Println("| Round | Ottla, rows per CPU second | Java | Ratio | Ottla, table size | Java |")
	fmt.Println("|---|--:|--:|--:|--:|--:|")
	var ours, theirs, ratios []float64
	for round := 1 - warmUpRounds; round <= rounds; round++ {
		o := r.copyTopic(ottla, "orders", rows, nil)
		j := r.copyTopic(java, "orders", rows, nil)
		fmt.Printf("| %d | %.0f | %.0f | %.1f | %d MB | %d MB |\n",
			round, o.rate, j.rate, o.rate/j.rate, o.tableBytes/1e6, j.tableBytes/1e6)
		if round > 0 {
			ours = append(ours, o.rate)
			theirs = append(theirs, j.rate)
			ratios = append(ratios, o.rate/j.rate)
		}
	}
	fmt.Printf("| median | %.0f | %.0f | %.1f | | |\n", median(ours), median(theirs), median(ratios))
	fmt.Printf("Peak resident memory: Ottla %d MB, Java %d MB\n", r.peakMemory(ottla)/1e6, r.peakMemory(java)/1e6)
}

// BenchmarkMemory starts a new broker and worker for each workload.
func BenchmarkMemory(b *testing.B) {
	b.Run("partitions=1000", func(b *testing.B) {
		measureMemory(b, rows, rows, map[string]string{
			"iceberg.tables.default-partition-by": "store",
			"iceberg.control.commit.interval-ms":  "15000",
		})
	})
	// The smallest table does not fill the buffers of a merge, so two sizes could not show whether memory has a bound.
	for _, keys := range []int{300_000, 3_000_000, 30_000_000} {
		b.Run(fmt.Sprint("keys=", keys), func(b *testing.B) {
			measureMemory(b, 2*keys, keys, map[string]string{
				"iceberg.tables.upsert-mode-enabled": "true",
				"iceberg.tables.default-id-columns":  "id",
			})
		})
	}
}

func measureMemory(b *testing.B, records, keys int, properties map[string]string) {
	r := startRig(b)
	r.produce("orders", records, keys)
	w := r.startOttla()
	result := r.copyTopic(w, "orders", keys, properties)
	b.ReportMetric(result.rate, "records/CPU-s")
	b.ReportMetric(float64(r.peakMemory(w))/1e6, "peak-MB")
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }
