package health

import (
	"fmt"

	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/sys/metric"
	"ottla.dev/ottla/internal/text/finding"
)

// registerConditionMetrics exports the conditions. Each kind always has a series, so that an alert
// rule can tell a healthy node from a node that is not scraped.
func (m *Monitor) registerConditionMetrics() {
	t := m.cfg.Metrics.NewCollector()
	gauge := t.Gauge("ottla_node_conditions",
		fmt.Sprintf("Number of problems of each kind that the node reports to %s; level is bad or warn.",
			finding.Ottla("cluster health")),
		"condition", "level")
	t.Register(func(s metric.Scrape) {
		counts := make(map[finding.Kind]int)
		for _, c := range m.conditionsWith(m.Parts()) {
			counts[c.Kind]++
		}
		for _, d := range condition.Definitions() {
			gauge(s, float64(counts[d.Kind]), string(d.Kind), string(d.Level))
		}
	})
}

// registerPartMetrics exports the number of parts in each state, and series for individual parts.
// ottla.metrics.series limits the number of individual series, so parts with problems come first.
func (m *Monitor) registerPartMetrics() {
	c := m.cfg.Metrics.NewCollector()
	counts := c.Gauge("ottla_parts", "Number of components, by kind and state.", "kind", "state")
	problems := map[finding.Kind]metric.Emit{
		condition.PartFailed: c.Gauge("ottla_part_failed",
			"1 if the component has the condition part_failed, otherwise 0.", "kind", "name"),
		condition.PartDegraded: c.Gauge("ottla_part_degraded",
			"1 if the component has the condition part_degraded, otherwise 0.", "kind", "name"),
	}
	c.Register(func(s metric.Scrape) {
		parts := m.Parts()
		inState := make(map[condition.Part]int)
		for _, p := range parts {
			inState[condition.Part{Kind: p.Kind, State: p.State}]++
		}
		for _, kind := range condition.PartKinds() {
			for _, state := range condition.States() {
				counts(s, float64(inState[condition.Part{Kind: kind, State: state}]), string(kind), string(state))
			}
		}
		for kind, gauge := range problems {
			largest := m.cfg.Metrics.Largest()
			for labels, value := range partsWithCondition(parts, kind) {
				largest.Add(value, labels[0], labels[1])
			}
			largest.Emit(s, gauge)
		}
	})
}

// partsWithCondition returns 1 or 0 for each kind and name of parts. Two certificates can share a name.
func partsWithCondition(parts []condition.Part, kind finding.Kind) map[[2]string]float64 {
	values := make(map[[2]string]float64)
	for _, p := range parts {
		labels := [2]string{string(p.Kind), p.Name}
		if c, _ := p.Condition(); c.Kind == kind {
			values[labels] = 1
		} else if _, known := values[labels]; !known {
			values[labels] = 0
		}
	}
	return values
}
