package main

import (
	"fmt"
	"math"
	"slices"

	"ottla.dev/ottla/bench/rig"
)

// This file derives the figures of the sustained benchmark from its results, and finds those that mislead.

// metric is a row of a table.
type metric struct {
	name string
	// of returns a run's figure, or NaN if the run skipped a phase that the figure needs.
	of func(runResult) float64
}

// values returns the figure of each run that has one.
func (m metric) values(results []runResult) (values []float64) {
	for _, r := range results {
		if value := m.of(r); !math.IsNaN(value) {
			values = append(values, value)
		}
	}
	return values
}

func peakOf(r runResult) *phase    { return r.Peak }
func quotaOf(r runResult) *phase   { return r.Quota }
func steadyOf(r runResult) *phase  { return r.Steady }
func catchUpOf(r runResult) *phase { return r.CatchUp }

// phaseMetric returns a metric that depends on one phase.
func phaseMetric(name string, phaseOf func(runResult) *phase, figure func(*phase) float64) metric {
	return metric{name: name, of: func(r runResult) float64 {
		if phaseOf(r) == nil {
			return math.NaN()
		}
		return figure(phaseOf(r))
	}}
}

// sustainedRate is the rate at which the tailing group received records. On a limited disk, the page
// cache would lend a broker gigabytes beyond the limit, so any growth of the dirty pages is deducted.
var sustainedRate = metric{name: "Highest rate at which the consumer keeps up, MB/s", of: func(r runResult) float64 {
	if r.Peak == nil {
		return math.NaN()
	}
	records := r.Peak.Consumed
	if r.onLimitedDisk() {
		records -= min(max(r.Peak.DirtyGrowth, 0)/recordBytes, records)
	}
	return r.Peak.megabytesPerSecond(records)
}}

func (r runResult) onLimitedDisk() bool {
	return slices.ContainsFunc(setups, func(s setup) bool { return s.name == r.Setup && s.limited() })
}

func (r runResult) producedBytes() float64 { return float64(r.Records * recordBytes) }

var (
	ratePerCore  = phaseMetric("Rate per core under the CPU quota, MB/s", quotaOf, (*phase).perCore)
	brokerMemory = phaseMetric("Resident memory of the brokers, MB", peakOf, func(p *phase) float64 {
		return float64(p.BrokerBytes) / 1e6
	})
	diskBytes = metric{name: "Disk bytes per byte produced", of: func(r runResult) float64 {
		return float64(r.Disk.WrittenBytes) / r.producedBytes()
	}}
	diskWrites = metric{name: "Disk writes per MB produced", of: func(r runResult) float64 {
		return float64(r.Disk.Writes) * 1e6 / r.producedBytes()
	}}
	diskFlushes = metric{name: "Disk flushes per MB produced", of: func(r runResult) float64 {
		return float64(r.Disk.Flushes) * 1e6 / r.producedBytes()
	}}
	endToEndP50 = phaseMetric("End-to-end p50 at the steady rate, ms", steadyOf, func(p *phase) float64 {
		return p.EndToEnd.P50
	})
	endToEndP99 = phaseMetric("End-to-end p99 at the steady rate, ms", steadyOf, func(p *phase) float64 {
		return p.EndToEnd.P99
	})
	endToEndP999 = phaseMetric("End-to-end p99.9 at the steady rate, ms", steadyOf, func(p *phase) float64 {
		return p.EndToEnd.P999
	})
	steadyP99  = phaseMetric("Produce p99 at the steady rate, ms", steadyOf, produceP99)
	catchUpP99 = phaseMetric("Produce p99 during the catch-up, ms", catchUpOf, produceP99)
)

func produceP99(p *phase) float64 { return p.Produce.P99 }

// mainMetrics lists the results.
var mainMetrics = []metric{
	sustainedRate,
	ratePerCore,
	brokerMemory,
	diskBytes,
	endToEndP50,
	endToEndP99,
	endToEndP999,
	steadyP99,
	catchUpP99,
	{name: "Produce p99 with / without the catch-up", of: func(r runResult) float64 {
		return catchUpP99.of(r) / steadyP99.of(r)
	}},
	phaseMetric("End-to-end p99 during the catch-up, ms", catchUpOf, func(p *phase) float64 { return p.EndToEnd.P99 }),
	phaseMetric("Backlog read, MB/s", catchUpOf, func(p *phase) float64 { return p.megabytesPerSecond(p.BacklogRead) }),
}

// conditionMetrics lists the figures that show under which conditions the results were measured.
var conditionMetrics = []metric{
	diskWrites,
	diskFlushes,
	phaseMetric("Peak: duration, s", peakOf, func(p *phase) float64 { return p.Seconds }),
	phaseMetric("Peak: rate in its last third / in its first", peakOf, (*phase).trend),
	phaseMetric("Peak: largest lag, MB", peakOf, func(p *phase) float64 {
		return float64(p.LargestLag) * recordBytes / 1e6
	}),
	phaseMetric("Peak: time for which the producer waited for the consumer, %", peakOf, func(p *phase) float64 {
		return 100 * p.HeldSeconds / p.Seconds
	}),
	phaseMetric("Peak: growth of dirty pages, MB", peakOf, func(p *phase) float64 {
		return float64(max(p.DirtyGrowth, 0)) / 1e6
	}),
	phaseMetric("Peak: cores used by the brokers", peakOf, func(p *phase) float64 {
		return p.BrokerCPUSeconds / p.Seconds
	}),
	phaseMetric("Peak: cores used by the clients", peakOf, func(p *phase) float64 {
		return p.ClientCPUSeconds / p.Seconds
	}),
	phaseMetric("Peak: written to the disk, MB/s", peakOf, func(p *phase) float64 {
		return float64(p.Disk.WrittenBytes) / 1e6 / p.Seconds
	}),
	phaseMetric("Peak: disk writes per second", peakOf, func(p *phase) float64 {
		return float64(p.Disk.Writes) / p.Seconds
	}),
	phaseMetric("Quota: duration, s", quotaOf, func(p *phase) float64 { return p.Seconds }),
	phaseMetric("Quota: cores used by the brokers", quotaOf, func(p *phase) float64 {
		return p.BrokerCPUSeconds / p.Seconds
	}),
	phaseMetric("Steady: duration, s", steadyOf, func(p *phase) float64 { return p.Seconds }),
	phaseMetric("Steady rate, MB/s", steadyOf, func(p *phase) float64 { return p.megabytesPerSecond(p.Consumed) }),
	phaseMetric("Catch-up: duration, s", catchUpOf, func(p *phase) float64 { return p.Seconds }),
	phaseMetric("Catch-up: disk bytes read per byte of backlog", catchUpOf, func(p *phase) float64 {
		return float64(p.Disk.ReadBytes) / float64(p.BacklogRead*recordBytes)
	}),
}

// trend returns the ratio of the rate in the last third of the phase to that in the first, or NaN if
// the phase is too short.
func (p *phase) trend() float64 {
	var first, last float64
	for i := range len(p.Series) / 3 {
		first += p.Series[i].MegabytesPerSecond
		last += p.Series[len(p.Series)-1-i].MegabytesPerSecond
	}
	return last / first
}

// The Java clients and Apache Kafka's followers have receive buffers of 64 KB. With loopback's packets of
// the same size they overflow, and a retransmission takes 200 ms.
const (
	largestFairMTU = 9000
	unfairMTU      = "the loopback MTU is above 9000, so lost packets add to Apache Kafka's latency"
)

// warnings returns the reasons for which a run's figures do not mean what their names say.
func (r runResult) warnings() (warnings []string) {
	const (
		stillRising = 1.15 // a smaller increase may be noise
		keptUp      = 0.95 // of the requested rate
		mostlyClean = 0.1  // growth of the dirty pages, as a fraction of the data
	)
	if kind, _ := parseSide(r.Side); kind == rig.Kafka && r.MTU > largestFairMTU {
		warnings = append(warnings, unfairMTU)
	}
	if p := r.Peak; p != nil {
		if p.DiskFull {
			warnings = append(warnings, fmt.Sprintf("a full disk ended the peak after %.0f s", p.Seconds))
		}
		if p.trend() > stillRising {
			warnings = append(warnings, fmt.Sprintf("the rate rose %s-fold during the peak", short(p.trend())))
		}
		if float64(p.DirtyGrowth) > mostlyClean*float64(p.Consumed*recordBytes) {
			warnings = append(warnings, "the page cache was still filling with dirty pages during the peak")
		}
	}
	missedRate := func(p *phase) bool { return p != nil && float64(p.Consumed) < keptUp*float64(r.Rate)*p.Seconds }
	if missedRate(r.Steady) {
		warnings = append(warnings, "the steady rate was not reached")
	}
	if missedRate(r.CatchUp) {
		warnings = append(warnings, "the steady rate was not reached during the catch-up")
	}
	return warnings
}
