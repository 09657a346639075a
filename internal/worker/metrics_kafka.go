package worker

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"ottla.dev/ottla/internal/worker/store"
)

// kafkaMetrics are the metrics of Strimzi's alerts for Kafka Connect, as its rules for the JMX exporter name them.
// They are not in the node's table of Kafka's names, because a worker also runs without a node.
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
		failedTasks[name] += failed
	}
	for name, count := range failedTasks {
		send(k.failedTasks, prometheus.GaugeValue, count, name)
		send(k.confluentFailedTasks, prometheus.GaugeValue, count, name)
	}
}
