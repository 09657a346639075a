package worker

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"ottla.dev/ottla/internal/worker/store"
)

// Parts of the names of the tasks' metrics.
const (
	taskPrefix   = "ottla_connect_task_"
	recordsTotal = "records_total"
)

// TaskRecords returns a function that reads each task's record counter from a worker's Config.Metrics.
func TaskRecords(metrics prometheus.Gatherer) func() []*dto.Metric {
	return func() []*dto.Metric {
		families, _ := metrics.Gather() // the result has every metric that could be collected
		for _, family := range families {
			if family.GetName() == taskPrefix+recordsTotal {
				return family.GetMetric()
			}
		}
		return nil
	}
}

// collector exports Prometheus metrics for the connectors and tasks that run on this worker. It keeps no counters, but
// reads the runners' statuses at each scrape. The metrics thus agree with the REST status, and a task that moves to
// another worker leaves no stale series behind.
type collector struct {
	runners                func() []*runner
	connector, task, gauge *prometheus.Desc
	values                 []taskMetric
	kafka                  kafkaMetrics
}

type sendMetric func(desc *prometheus.Desc, kind prometheus.ValueType, v float64, labels ...string)

type taskMetric struct {
	desc  *prometheus.Desc
	kind  prometheus.ValueType
	value func(Details) (v float64, known bool) // an unknown value is not exported
}

// register adds the metrics to Config.Metrics. It returns closers with an added function that unregisters them.
func (rt *runtime) register(closers []func(), runners func() []*runner) ([]func(), error) {
	if rt.cfg.Metrics == nil {
		return closers, nil
	}
	c := newCollector(runners)
	if err := rt.cfg.Metrics.Register(c); err != nil {
		return closers, fmt.Errorf("cannot register the worker's metrics: %w", err)
	}
	return append(closers, func() { rt.cfg.Metrics.Unregister(c) }), nil
}

func newCollector(runners func() []*runner) *collector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(taskPrefix+name,
			help, append([]string{"connector", "task"}, labels...), nil)
	}
	counter := func(name, help string, get func(Details) int64) taskMetric {
		value := func(d Details) (float64, bool) { return float64(get(d)), true }
		return taskMetric{desc(name, help), prometheus.CounterValue, value}
	}
	gauge := func(name, help string, get func(Details) (float64, bool)) taskMetric {
		return taskMetric{desc(name, help), prometheus.GaugeValue, get}
	}

	return &collector{
		runners: runners,
		kafka:   newKafkaMetrics(),
		connector: prometheus.NewDesc("ottla_connect_connector_state",
			"1 for the current state of a connector.", []string{"connector", "state"}, nil),
		task:  desc("state", "1 for the current state of a task.", "state"),
		gauge: desc("gauge", "A connector's own measurement, such as retained_wal_bytes.", "name"),
		values: []taskMetric{
			counter(recordsTotal, "Records that Kafka acknowledged (source) or that the sink accepted.",
				func(d Details) int64 { return d.Records }),
			counter("bytes_total", "Bytes of the keys, values and headers of those records.",
				func(d Details) int64 { return d.Bytes }),
			counter("filtered_records_total", "Records that a transform dropped.",
				func(d Details) int64 { return d.Filtered }),
			counter("skipped_records_total", "Records skipped under errors.tolerance=all.",
				func(d Details) int64 { return d.Skipped }),
			counter("dead_letters_total", "Records written to the dead-letter topic.",
				func(d Details) int64 { return d.DeadLetters }),
			counter("failures_total", "Failures of the task, each followed by a restart.",
				func(d Details) int64 { return d.Failures }),
			gauge("buffered_bytes", "Bytes of a source's unacknowledged records.",
				func(d Details) (float64, bool) { return float64(d.BufferedBytes), true }),
			gauge("last_record_timestamp_seconds", "When the task last processed a record.",
				func(d Details) (float64, bool) { return unixSeconds(d.LastRecordTime) }),
			gauge("last_commit_timestamp_seconds", "When the task last committed offsets.",
				func(d Details) (float64, bool) { return unixSeconds(d.LastCommitTime) }),
			gauge("lag_records", "Records in a sink's partitions that it has not received yet.", lagRecords),
			gauge("progress_ratio", "The completed part of a finite activity, such as a snapshot.", progressRatio),
		},
	}
}

// unixSeconds converts a time of Details, where 0 means never.
func unixSeconds(millis int64) (seconds float64, known bool) {
	return float64(millis) / 1000, millis > 0
}

func lagRecords(d Details) (records float64, known bool) {
	if d.Lag == nil {
		return 0, false
	}
	return float64(*d.Lag), true
}

// progressRatio is at most 1, even if the connector has underestimated the total.
func progressRatio(d Details) (ratio float64, known bool) {
	return min(1, float64(d.Done)/float64(max(1, d.Total))), d.Total > 0
}

func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- c.connector
	ch <- c.task
	ch <- c.gauge
	ch <- c.kafka.status
	ch <- c.kafka.failedTasks
	ch <- c.kafka.confluentFailedTasks
	for _, m := range c.values {
		ch <- m.desc
	}
}

func (c *collector) Collect(ch chan<- prometheus.Metric) {
	send := func(desc *prometheus.Desc, kind prometheus.ValueType, v float64, labels ...string) {
		// Labels come from users and connectors. A series with invalid UTF-8 is dropped, so that the scrape still
		// succeeds.
		if m, err := prometheus.NewConstMetric(desc, kind, v, labels...); err == nil {
			ch <- m
		}
	}

	runners := c.runners()
	c.kafka.collect(runners, send)
	for _, r := range runners {
		s := r.status()
		name := r.unit.Connector
		task := strconv.Itoa(r.unit.Task)

		// Every state has a series, 0 or 1. Tasks have no STOPPED: a stopped connector has no tasks.
		for _, state := range []string{store.Running, store.Failed, store.Paused, store.Stopped, store.Unassigned} {
			v := 0.0
			if s.State == state {
				v = 1
			}
			if !r.unit.IsTask() {
				send(c.connector, prometheus.GaugeValue, v, name, strings.ToLower(state))
			} else if state != store.Stopped {
				send(c.task, prometheus.GaugeValue, v, name, task, strings.ToLower(state))
			}
		}
		if !r.unit.IsTask() {
			continue
		}

		for _, m := range c.values {
			if v, known := m.value(s.Details); known {
				send(m.desc, m.kind, v, name, task)
			}
		}
		for gauge, v := range s.Details.Gauges {
			send(c.gauge, prometheus.GaugeValue, v, name, task, gauge)
		}
	}
}
