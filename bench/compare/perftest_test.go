package main

import (
	"strings"
	"testing"
)

func TestOnlyACompleteRunOfKafkasToolCounts(t *testing.T) {
	const progress = "500 records sent, 100.0 records/sec (0.10 MB/sec), 9.1 ms avg latency, 70.0 ms max latency.\n"
	const total = "1000 records sent, 125000.000000 records/sec (122.07 MB/sec), 8.25 ms avg latency, " +
		"70.00 ms max latency, 7 ms 50th, 20 ms 95th, 31 ms 99th, 64 ms 99.9th.\n"
	want := perfTestRun{megabytesPerSecond: 128, p50: 7, p99: 31}
	if got, err := parsePerfTest(progress+total, 1000); got != want || err != nil {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	if _, err := parsePerfTest(progress+total, 1001); err == nil {
		t.Error("a run with a failed send counts")
	}
	if _, err := parsePerfTest(progress, 500); err == nil {
		t.Error("a progress line counts as the result")
	}
}

func TestPerfTestPageComparesWithinPairs(t *testing.T) {
	page := perfTestPage("today", 8_000_000, []string{"kafka", "ottla"}, map[string][]perfTestRun{
		"kafka": {{megabytesPerSecond: 100}, {megabytesPerSecond: 200}, {megabytesPerSecond: 400}},
		"ottla": {{megabytesPerSecond: 300}, {megabytesPerSecond: 100}, {megabytesPerSecond: 400}},
	})
	for _, want := range []string{
		"writes 8.2 GB",
		"| Result | Apache Kafka (runs: 3) | Ottla (runs: 3) | Ottla / Apache Kafka |",
		"| Rate, MB/s | 200 (100 to 400) | 300 (100 to 400) | 1 (0.5 to 3) |",
		"| Produce p50, ms | 0 (0 to 0) | 0 (0 to 0) | – |",
	} {
		if !strings.Contains(page, want) {
			t.Errorf("the page lacks %q:\n%s", want, page)
		}
	}
}
