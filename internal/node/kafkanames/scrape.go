package kafkanames

import (
	"slices"
	"strings"
	"sync"

	dto "github.com/prometheus/client_model/go"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/metric"
)

const activeMetric = "ottla_controller_active"

// A scrape holds what the rows read during one request.
type scrape struct {
	own       map[string]*dto.MetricFamily
	latencies *latencyWindow

	broker  *broker.Broker // nil without that role
	commits func() []broker.GroupOffset

	metadata *image.Image // nil without the controller role
	active   bool         // this node is the active controller
}

func (d *Deriver) newScrape(own []*dto.MetricFamily) *scrape {
	s := &scrape{own: make(map[string]*dto.MetricFamily), latencies: &d.latencies, broker: d.broker.Load()}
	for _, family := range own {
		s.own[family.GetName()] = family
	}
	s.commits = sync.OnceValue(func() []broker.GroupOffset {
		if s.broker == nil {
			return nil
		}
		return s.broker.Lag().GroupOffsets()
	})
	if metadata := d.controller.Load(); metadata != nil {
		s.metadata = (*metadata)()
		s.active = total(sumBy(s.metrics(activeMetric))) > 0
	}
	return s
}

// metrics returns the samples of some of Ottla's metrics.
func (s *scrape) metrics(names ...string) (all []*dto.Metric) {
	for _, name := range names {
		all = append(all, s.own[name].GetMetric()...)
	}
	return all
}

// own returns the series of a gauge or counter of Ottla, summed over all labels but the given ones.
func own(name string, labels ...string) func(*scrape) []series {
	return func(s *scrape) []series { return sumBy(s.metrics(name), labels...) }
}

// ownWhere returns the sum of those series of a gauge or counter of Ottla in which a label has a value.
func ownWhere(name, label, value string) func(*scrape) []series {
	return func(s *scrape) []series {
		isOther := func(m *dto.Metric) bool { return metric.Label(m, label) != value }
		return sumBy(slices.DeleteFunc(s.metrics(name), isOther))
	}
}

// sumBy is PromQL's sum by, for gauges and counters.
func sumBy(metrics []*dto.Metric, labels ...string) (sums []series) {
	index := make(map[string]int)
	for _, m := range metrics {
		values := make([]string, len(labels))
		for i, label := range labels {
			values[i] = metric.Label(m, label)
		}
		key := strings.Join(values, "\xff") // never part of UTF-8
		at, seen := index[key]
		if !seen {
			at = len(sums)
			index[key] = at
			sums = append(sums, series{labels: values})
		}
		sums[at].value += m.GetGauge().GetValue() + m.GetCounter().GetValue()
	}
	return sums
}

// byRequest gives series whose first label is an API the spelling of Kafka, which differs from franz-go's.
func byRequest(of func(*scrape) []series) func(*scrape) []series {
	spelling := strings.NewReplacer(
		"SASL", "Sasl", "SCRAM", "Scram", "ACL", "Acl", "ISR", "Isr", "ID", "Id",
		"AlterPartitionAssignments", "AlterPartitionReassignments",
	)
	return func(s *scrape) []series {
		all := of(s)
		for _, one := range all {
			one.labels[0] = spelling.Replace(one.labels[0])
		}
		return all
	}
}
