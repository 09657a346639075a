package node

import (
	"time"

	"ottla.dev/ottla/internal/broker/telemetry"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/metric"
)

// newTelemetry returns the receiver of the clients' metrics, which it exports with the node's own.
func (n *Node) newTelemetry() *telemetry.Receiver {
	r := new(telemetry.Receiver)
	c := n.metrics.NewCollector()
	labels := []string{"metric", "client_id", "client_instance_id", "labels"}
	gauge := c.Gauge("ottla_client_metric", "The latest value of a gauge that a client has pushed (KIP-714).",
		labels...)
	counter := c.Counter("ottla_client_metric_total",
		"The latest value of a counter that a client has pushed (KIP-714).", labels...)
	dropped := c.Counter("ottla_client_metrics_dropped_total",
		"Pushed samples that were invalid or beyond the limit of series.")
	c.Register(func(out metric.Scrape) {
		n := r.Each(time.Now(), func(clientID string, instance model.UUID, s telemetry.Sample) {
			emit := gauge
			if s.Counter {
				emit = counter
			}
			emit(out, s.Value, s.Name, clientID, instance.String(), s.Labels)
		})
		dropped(out, float64(n))
	})
	return r
}
