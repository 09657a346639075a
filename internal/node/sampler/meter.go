package sampler

import (
	"context"
	"sync/atomic"
	"time"

	dto "github.com/prometheus/client_model/go"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/samples"
	"ottla.dev/ottla/internal/sys/metric"
)

// Meter turns a broker's counters into the values of one sample. It reads only the counters that it needs, since
// a whole scrape builds thousands of series and reads records for their timestamps.
type Meter struct {
	taskRecords    atomic.Pointer[func() []*dto.Metric]
	isServiceTopic atomic.Pointer[func(topic string) bool]

	// The other fields describe the previous sample, and belong to the caller of Measure.
	since     time.Time
	restarted bool // the previous run of the node took it, less than a minute before this run started
	produces  metric.Distribution
	tasks     map[connectorTask]float64 // record counts
}

type connectorTask struct{ connector, task string }

// CountConnectors adds the throughput of a Connect worker. taskRecords returns a counter for each task, with the labels
// connector and task.
func (m *Meter) CountConnectors(taskRecords func() []*dto.Metric) { m.taskRecords.Store(&taskRecords) }

// LeaveOut sets which topics the record rate leaves out, in addition to Kafka's internal topics.
func (m *Meter) LeaveOut(isServiceTopic func(topic string) bool) {
	m.isServiceTopic.Store(&isServiceTopic)
}

// Measure returns the rates and latencies since its last call, and the current lags.
func (m *Meter) Measure(ctx context.Context, b *broker.Broker, metrics *metric.Registry) map[samples.Key]float64 {
	// A node that has run for only part of the minute had no traffic in the rest. If it extrapolated, the sum over all
	// brokers would count the partitions that it has taken over twice.
	elapsed := max(time.Since(m.since), samples.Step)
	m.since = time.Now()
	traffic := b.TakeTraffic()
	b.SampleLoad(traffic, elapsed, m.restarted)
	values := m.countTraffic(traffic)
	m.countConnectorRecords(values)
	for key := range values {
		values[key] /= elapsed.Seconds()
	}
	if m.restarted { // the previous run's counts for this minute are lost, so the rates would be too low
		clear(values)
		m.restarted = false
	}

	produces := metric.DistributionOf(metrics.GatherHistogram("ottla_request_seconds"), "api", "Produce")
	values[samples.Key{Kind: samples.ProduceMedian}] = produces.QuantileSince(m.produces, 0.5)
	values[samples.Key{Kind: samples.ProduceP99}] = produces.QuantileSince(m.produces, 0.99)
	m.produces = produces

	for group, lag := range b.Lag().GroupLags(ctx) {
		values[samples.Key{Kind: samples.GroupLag, Name: group}] = lag
	}
	return values
}

// countTraffic returns the records and bytes since the previous sample.
func (m *Meter) countTraffic(traffic broker.RecentTraffic) map[samples.Key]float64 {
	isServiceTopic := m.isServiceTopic.Load()
	var records int64
	for topic, count := range traffic.Records {
		internal := model.InternalTopic(topic) || isServiceTopic != nil && (*isServiceTopic)(topic)
		if !internal {
			records += count
		}
	}
	return map[samples.Key]float64{
		{Kind: samples.RecordsIn}: float64(records),
		{Kind: samples.BytesIn}:   float64(traffic.BytesIn),
		{Kind: samples.BytesOut}:  float64(traffic.BytesOut),
	}
}

// countConnectorRecords adds the records of each connector since the previous sample to counts.
func (m *Meter) countConnectorRecords(counts map[samples.Key]float64) {
	taskRecords := m.taskRecords.Load()
	if taskRecords == nil {
		return
	}
	tasks := make(map[connectorTask]float64)
	for _, series := range (*taskRecords)() {
		id := connectorTask{connector: metric.Label(series, "connector"), task: metric.Label(series, "task")}
		count := series.GetCounter().GetValue()
		tasks[id] = count
		if before := m.tasks[id]; count >= before { // otherwise the task has restarted, and counts from 0
			count -= before
		}
		counts[samples.Key{Kind: samples.ConnectorRecords, Name: id.connector}] += count
	}
	m.tasks = tasks
}
