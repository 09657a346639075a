// Package kafkanames serves a node's metrics under the names that are usual for Apache Kafka, so that alerts and
// dashboards keep working after a migration. An alert on a missing series never fires.
//
// The names are those of the JMX exporter with Strimzi's rules, of Strimzi's metrics reporter, and of kafka_exporter.
// One table defines them. Each row computes its series during a scrape, from Ottla's own metrics or from state that
// the node has anyway, so nothing is counted twice. A figure that Ottla does not measure has no row.
package kafkanames

import (
	"cmp"
	"slices"
	"sync/atomic"

	dto "github.com/prometheus/client_model/go"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/sys/metric"
)

// Deriver derives the metrics of one node. It is safe for concurrent use.
type Deriver struct {
	rows      []row
	maxSeries int
	latencies latencyWindow

	// The node is scraped while it starts, before it has these.
	broker     atomic.Pointer[broker.Broker]
	controller atomic.Pointer[func() *image.Image]
}

// New returns a Deriver for a value of ottla.metrics.kafka.names. maxSeries is that of ottla.metrics.series.
func New(names string, maxSeries int) *Deriver {
	rows := alertRows()
	if names == "broker" || names == "all" {
		rows = append(rows, brokerRows()...)
	}
	if names == "all" {
		rows = append(rows, exporterRows()...)
	}
	return &Deriver{rows: rows, maxSeries: maxSeries}
}

// SetBroker adds the metrics of the broker role.
func (d *Deriver) SetBroker(b *broker.Broker) { d.broker.Store(b) }

// SetController adds the metrics of the controller role. metadata returns the controller's committed image.
func (d *Deriver) SetController(metadata func() *image.Image) { d.controller.Store(&metadata) }

// Derive returns the metrics with Kafka's names, given the node's own ones.
func (d *Deriver) Derive(own []*dto.MetricFamily) (derived []*dto.MetricFamily) {
	s := d.newScrape(own)
	for _, r := range d.rows {
		all := r.series(s)
		if r.keep != nil {
			all = limit(all, d.maxSeries, r.keep)
		}
		if r.hasNoSum {
			all = slices.DeleteFunc(all, series.isRest)
		}
		if len(all) > 0 {
			derived = append(derived, r.families(all)...)
		}
	}
	return derived
}

// A row defines a metric.
type row struct {
	name, help string
	// meter is set for a counter that Kafka calls NAMEPerSec. Other rows are gauges.
	meter bool
	// labels are the names of the labels, in the order of a series' values.
	labels []string
	// series computes the metric. It returns nothing on a node whose role does not have it.
	series func(*scrape) []series
	// keep is set if the number of series has no limit yet. The first ones in this order keep their labels.
	keep func(a, b series) int
	// hasNoSum drops the series beyond the limit, for values such as IDs.
	hasNoSum bool
}

// A series is one sample. A sum over all topics has no label values.
type series struct {
	labels []string
	value  float64
}

// isRest reports whether the series is the sum of the series beyond the limit.
func (s series) isRest() bool { return len(s.labels) > 0 && s.labels[0] == metric.Other }

func byLabels(a, b series) int { return slices.Compare(a.labels, b.labels) }

func largestFirst(a, b series) int { return cmp.Or(cmp.Compare(b.value, a.value), byLabels(a, b)) }

func smallestFirst(a, b series) int { return cmp.Or(cmp.Compare(a.value, b.value), byLabels(a, b)) }

// limit keeps the first n series in an order, and adds up the others under metric.Other.
func limit(all []series, n int, order func(a, b series) int) []series {
	if len(all) <= n {
		return all
	}
	// A sum that the series already have goes last, and so becomes part of the new sum.
	slices.SortFunc(all, func(a, b series) int { return cmp.Or(oneIf(a.isRest())-oneIf(b.isRest()), order(a, b)) })
	rest := series{labels: slices.Repeat([]string{metric.Other}, len(all[0].labels)), value: total(all[n:])}
	return append(all[:n], rest)
}

func total(all []series) (sum float64) {
	for _, s := range all {
		sum += s.value
	}
	return sum
}

// families returns the row's series under each of its names.
func (r row) families(all []series) []*dto.MetricFamily {
	slices.SortFunc(all, byLabels)
	if !r.meter {
		return []*dto.MetricFamily{r.family(r.name, dto.MetricType_GAUGE, all)}
	}
	return []*dto.MetricFamily{
		r.family(r.name+"_total", dto.MetricType_COUNTER, all),       // Strimzi's rules for the JMX exporter
		r.family(r.name+"persec_total", dto.MetricType_COUNTER, all), // Strimzi's metrics reporter
		r.family(r.name+"persec", dto.MetricType_UNTYPED, all),       // Confluent's rules; it is the count too
	}
}

func (r row) family(name string, kind dto.MetricType, all []series) *dto.MetricFamily {
	family := &dto.MetricFamily{Name: &name, Help: &r.help, Type: &kind}
	for _, s := range all {
		m := new(dto.Metric)
		for i, value := range s.labels {
			m.Label = append(m.Label, &dto.LabelPair{Name: &r.labels[i], Value: &value})
		}
		switch kind {
		case dto.MetricType_GAUGE:
			m.Gauge = &dto.Gauge{Value: &s.value}
		case dto.MetricType_COUNTER:
			m.Counter = &dto.Counter{Value: &s.value}
		default:
			m.Untyped = &dto.Untyped{Value: &s.value}
		}
		family.Metric = append(family.Metric, m)
	}
	return family
}
