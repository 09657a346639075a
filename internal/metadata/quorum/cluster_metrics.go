package quorum

import "ottla.dev/ottla/internal/sys/metric"

// ExportClusterMetrics registers the cluster-wide metrics. Only the active controller reports
// them, so that a sum over all nodes is correct.
func (q *Quorum) ExportClusterMetrics(metrics *metric.Registry) {
	t := metrics.NewCollector()
	active := t.Gauge("ottla_controller_active", "1 if this node is the active controller.")
	brokers := t.Gauge("ottla_cluster_brokers",
		"Number of registered brokers; state is active, fenced or leaving (in controlled shutdown). Reported by the active controller only.",
		"state")
	topics := t.Gauge("ottla_cluster_topics",
		"Number of topics in the cluster. Reported by the active controller only.")
	partitions := t.Gauge("ottla_cluster_partitions",
		"Number of partitions in the cluster. Reported by the active controller only.")
	offline := t.Gauge("ottla_cluster_partitions_offline",
		"Number of partitions without a leader. Reported by the active controller only.")
	moved := t.Gauge("ottla_cluster_partitions_not_preferred",
		"Number of partitions whose leader is not the preferred replica. Reported by the active controller only.")
	t.Register(func(s metric.Scrape) {
		if !q.Status().Active {
			active(s, 0)
			return
		}
		active(s, 1)
		img := q.Metadata().Image()
		states := map[string]int{"active": 0, "fenced": 0, "leaving": 0}
		for b := range img.Brokers() {
			switch {
			case b.Fenced:
				states["fenced"]++
			case b.InControlledShutdown:
				states["leaving"]++
			default:
				states["active"]++
			}
		}
		for state, count := range states {
			brokers(s, float64(count), state)
		}
		var all, leaderless, elsewhere int
		for topic := range img.Topics() {
			for _, p := range topic.Partitions() {
				all++
				switch {
				case p.Leader < 0:
					leaderless++
				case p.Leader != p.Replicas[0]:
					elsewhere++
				}
			}
		}
		topics(s, float64(img.NumTopics()))
		partitions(s, float64(all))
		offline(s, float64(leaderless))
		moved(s, float64(elsewhere))
	})
}
