package memcluster

import "ottla.dev/ottla/internal/sys/metric"

// LagSeconds scrapes the running nodes, and returns ottla_group_lag_seconds of a group and a topic.
func (c *Cluster) LagSeconds(group, topic string) (seconds float64, exported bool) {
	c.T.Helper()
	for _, n := range c.Nodes {
		if n.Node == nil {
			continue
		}
		families, err := n.Metrics().Gather()
		if err != nil {
			c.T.Fatal(err)
		}
		for _, family := range families {
			for _, series := range family.GetMetric() {
				matches := metric.Label(series, "group") == group && metric.Label(series, "topic") == topic
				if matches && family.GetName() == "ottla_group_lag_seconds" {
					return series.GetGauge().GetValue(), true
				}
			}
		}
	}
	return 0, false
}
