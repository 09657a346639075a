package worker

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"ottla.dev/ottla/internal/worker/store"
)

// kafkaMetrics exports the state of connectors under the names that Strimzi's and Confluent's rules for the JMX
// exporter give it, so that existing alerts for Kafka Connect keep working. A node translates its other metrics to
// Kafka's names in a table, but these are defined here, because a worker can also run without a node.
type kafkaMetrics struct {
	status, failedTasks *prometheus.Desc
	// confluentFailedTasks is failedTasks as Confluent's rules name it.
	confluentFailedTasks *prometheus.Desc
}

func newKafkaMetrics() kafkaMetrics {
	return kafkaMetrics{
		status: prometheus.NewDesc("kafka_connect_connector_status",
			"1, with the current status of a connector on this worker.", []string{"connector", "status"}, nil),
		failedTasks: prometheus.NewDesc("kafka_connect_worker_connector_failed_task_count",
			"Failed tasks of a connector on this worker.", []string{"connector"}, nil),
		confluentFailedTasks: prometheus.NewDesc("kafka_connect_connect_worker_metrics_connector_failed_task_count",
			"Failed tasks of a connector on this worker.", []string{"connector"}, nil),
	}
}

func (k kafkaMetrics) collect(runners []*runner, send sendMetric) {
	failedTasks := make(map[string]float64)
	for _, r := range runners {
		name := r.unit.Connector
		state := r.status().State
		if !r.unit.IsTask() {
			send(k.status, prometheus.GaugeValue, 1, name, strings.ToLower(state))
			continue
		}
		failed := 0.0
		if state == store.Failed {
			failed = 1
		}
		// Adding 0 gives a connector without failed tasks a series too.
		failedTasks[name] += failed
	}
	for name, count := range failedTasks {
		send(k.failedTasks, prometheus.GaugeValue, count, name)
		send(k.confluentFailedTasks, prometheus.GaugeValue, count, name)
	}
}
