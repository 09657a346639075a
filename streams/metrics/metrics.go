// Package metrics exports the [streams.Status] of a stream processing application as Prometheus metrics. To serve
// them on their own:
//
//	app, err := streams.New(b, cfg)
//	…
//	http.Handle("/metrics", metrics.Handler(app))
//
// To add them to the metrics that a program already has:
//
//	prometheus.MustRegister(metrics.Collector(app))
//
// The values are read at each scrape, so the metrics cost nothing for each record. Each instance reports only its own
// tasks, and its counters start at 0 when it starts. Every metric has the label application, which is the
// [streams.Config.ID].
//
//	ottla_streams_phase{phase}            1 for the instance's phase, and 0 for the others
//	ottla_streams_lag                     input offsets that have not been processed
//	ottla_streams_records_total           records processed and committed, also from repartition topics
//	ottla_streams_late_records_total      records that arrived after their window had closed
//	ottla_streams_bad_records_total       records skipped for an error or a null key
//	ottla_streams_ignored_records_total   tombstones dropped by steps that compute keys, aggregate or join
//	ottla_streams_commits_total           commits
//	ottla_streams_aborts_total            aborted transactions
//	ottla_streams_truncations_total       times that a topic had lost records that the instance had read
//	ottla_streams_state_bytes             estimated size of the local state
//	ottla_streams_watermark_seconds       lowest watermark of the active tasks, as a Unix time
//
// The metrics of a task also have the labels subtopology (see [streams.Builder.Describe]) and partition.
//
//	ottla_streams_task_phase{phase}             1, with the task's phase
//	ottla_streams_task_lag                      input offsets that have not been processed
//	ottla_streams_task_restored_offsets         changelog offsets that have been read
//	ottla_streams_task_restore_lag              changelog offsets that remain to be read
//	ottla_streams_task_stream_time_seconds      highest time of the task's records, as a Unix time
//	ottla_streams_task_watermark_seconds        watermark of the task's slowest input, as a Unix time
//	ottla_streams_task_held_by{topic,input}     1, with the topic and the partition that hold the watermark back
//
// A time is absent while there is none.
package metrics

import (
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/streams"
)

// Handler serves the metrics of some instances, of the Go runtime and of the process. It panics if two of the
// instances have the same ID.
func Handler(apps ...*streams.App) http.Handler {
	registry := metric.New()
	for _, app := range apps {
		registry.Collector(Collector(app))
	}
	return registry.Handler()
}

// Collector returns the metrics of an instance. A registry takes one collector for each application ID. To register
// several instances of one application, give each a label with [prometheus.WrapRegistererWith].
func Collector(app *streams.App) prometheus.Collector { return newCollector(app.ID(), app.Status) }

func newCollector(id string, status func() streams.Status) prometheus.Collector {
	// Without a registry the collector is not registered, which is left to the caller.
	c := (*metric.Registry)(nil).NewCollector("application", id)
	instance := instanceMetrics(c)
	task := taskMetrics(c)
	c.Register(func(scrape metric.Scrape) {
		s := status()
		instance(scrape, &s)
		for i := range s.Tasks {
			task(scrape, &s.Tasks[i])
		}
	})
	return c
}

func instanceMetrics(c *metric.Collector) func(metric.Scrape, *streams.Status) {
	var (
		phase     = c.Gauge("ottla_streams_phase", "1 for the phase of the instance, and 0 for the others.", "phase")
		lag       = c.Gauge("ottla_streams_lag", "Number of input offsets that the instance has not processed.")
		processed = c.Counter("ottla_streams_records_total",
			"Number of records processed and committed, including those of repartition topics.")
		late = c.Counter("ottla_streams_late_records_total",
			"Number of records that arrived after their window had closed.")
		bad = c.Counter("ottla_streams_bad_records_total",
			"Number of records that were skipped for an error or a null key.")
		ignored = c.Counter("ottla_streams_ignored_records_total",
			"Number of tombstones that were dropped by steps that compute keys, aggregate or join.")
		commits     = c.Counter("ottla_streams_commits_total", "Number of commits.")
		aborts      = c.Counter("ottla_streams_aborts_total", "Number of aborted transactions.")
		truncations = c.Counter("ottla_streams_truncations_total",
			"Number of times that a topic had lost records that the instance had read.")
		size      = c.Gauge("ottla_streams_state_bytes", "Estimated size of the local state.")
		watermark = c.Gauge("ottla_streams_watermark_seconds", "Lowest watermark of the active tasks, as a Unix time.")
	)
	phases := []streams.Phase{
		streams.Starting, streams.Rebalancing, streams.Restoring, streams.Running, streams.Finished, streams.Stopped,
		streams.Failed,
	}
	return func(scrape metric.Scrape, s *streams.Status) {
		for _, p := range phases {
			current := 0.0
			if p == s.Phase {
				current = 1
			}
			phase(scrape, current, string(p))
		}
		lag(scrape, float64(s.Lag))
		processed(scrape, float64(s.Processed))
		late(scrape, float64(s.Late))
		bad(scrape, float64(s.Bad))
		ignored(scrape, float64(s.Ignored))
		commits(scrape, float64(s.Commits))
		aborts(scrape, float64(s.Aborts))
		truncations(scrape, float64(s.Truncations))
		size(scrape, float64(s.StateBytes))
		emitTime(scrape, watermark, lowestWatermark(s.Tasks))
	}
}

// lowestWatermark returns the zero time while an active task has no watermark, since that task holds the others back.
func lowestWatermark(tasks []streams.TaskStatus) (lowest time.Time) {
	for _, t := range tasks {
		switch {
		case t.Phase == streams.Standby || t.Phase == streams.Finished:
		case t.Watermark.IsZero():
			return time.Time{}
		case lowest.IsZero() || t.Watermark.Before(lowest):
			lowest = t.Watermark
		}
	}
	return lowest
}

func taskMetrics(c *metric.Collector) func(metric.Scrape, *streams.TaskStatus) {
	gauge := func(name, help string, labels ...string) metric.Emit {
		return c.Gauge(name, help, append([]string{"subtopology", "partition"}, labels...)...)
	}
	var (
		phase      = gauge("ottla_streams_task_phase", "1, with the phase of the task.", "phase")
		lag        = gauge("ottla_streams_task_lag", "Number of input offsets that the task has not processed.")
		restored   = gauge("ottla_streams_task_restored_offsets", "Number of changelog offsets that have been read.")
		toRestore  = gauge("ottla_streams_task_restore_lag", "Number of changelog offsets that remain to be read.")
		streamTime = gauge("ottla_streams_task_stream_time_seconds",
			"Highest time of the task's records, as a Unix time.")
		watermark = gauge("ottla_streams_task_watermark_seconds",
			"Watermark of the task's slowest input, as a Unix time.")
		heldBy = gauge("ottla_streams_task_held_by",
			"1, with the topic and the input partition that hold the task's watermark back.", "topic", "input")
	)
	return func(scrape metric.Scrape, t *streams.TaskStatus) {
		sub := strconv.Itoa(t.Subtopology)
		partition := strconv.Itoa(int(t.Partition))
		phase(scrape, 1, sub, partition, string(t.Phase))
		lag(scrape, float64(t.Lag), sub, partition)
		restored(scrape, float64(t.Restored), sub, partition)
		toRestore(scrape, float64(t.ToRestore), sub, partition)
		emitTime(scrape, streamTime, t.StreamTime, sub, partition)
		emitTime(scrape, watermark, t.Watermark, sub, partition)
		if t.HeldByTopic != "" {
			heldBy(scrape, 1, sub, partition, t.HeldByTopic, strconv.Itoa(int(t.HeldByPartition)))
		}
	}
}

func emitTime(scrape metric.Scrape, emit metric.Emit, t time.Time, labels ...string) {
	if !t.IsZero() {
		emit(scrape, float64(t.UnixMilli())/1000, labels...)
	}
}
