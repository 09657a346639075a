package main

import (
	"testing"

	"ottla.dev/ottla/bench/rig"
)

func TestPerfTestOutput(t *testing.T) {
	const (
		whole = "800 records sent, 316.879330 records/sec (0.31 MB/sec), 85.62 ms avg latency, " +
			"196.00 ms max latency, 81 ms 50th, 137 ms 95th, 154 ms 99th, 168 ms 99.9th.\n"
		steady = "320 steady state records sent, 383.500000 records/sec (0.37 MB/sec), 6.40 ms avg latency, " +
			"12.00 ms max latency, 6 ms 50th, 9 ms 95th, 10 ms 99th, 11 ms 99.9th.\n"
	)
	run := perfRun{warmup: 480, measured: 320}
	want := perfResult{rate: 316.87933, p50: 6, p99: 10}
	if got, err := run.parse(whole + steady); err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	if _, err := run.parse(whole); err == nil {
		t.Error("accepted a summary that includes the warm-up")
	}
	run.measured++
	if _, err := run.parse(whole + steady); err == nil {
		t.Error("accepted a run with a failed record")
	}
}

func TestHeadlineMarksMissedRate(t *testing.T) {
	c := comparison{
		run: perfRun{throttle: 1000},
		results: map[string][]perfResult{
			rig.Ottla: {{rate: 700, p99: 8}, {rate: 900, p99: 2}, {rate: 800, p99: 6}},
			rig.Kafka: {{rate: 999, p99: 2}, {rate: 998, p99: 4}, {rate: 997, p99: 6}},
		},
	}
	want := "6 (2 to 8), **at only 800 records/s** | 4 (2 to 6) | 1 (0.5 to 4)"
	if got := c.cells(p99Of); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
