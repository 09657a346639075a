package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"ottla.dev/ottla/bench/rig"
)

// This file compares one node of each broker under Apache Kafka's own kafka-producer-perf-test.

// producerProfile is a configuration of the Java producer.
type producerProfile struct {
	name       string
	properties string
}

// producerProfiles lists the configurations. The curve of latency against load uses the first.
var producerProfiles = []producerProfile{
	{name: "defaults", properties: "acks=all"},
	// The producerConfig of driver-kafka/kafka-throughput.yaml in github.com/openmessaging/benchmark,
	// at commit 85599891.
	{name: "OpenMessaging", properties: "acks=all linger.ms=1 batch.size=1048576"},
}

const (
	// tableLoad is the fraction of Apache Kafka's peak throughput at which the table shows the latency.
	tableLoad = 1.0 / 3
	// curveRuns limits the number of runs at the curve's other loads.
	curveRuns = 3
	// coldRate is the assumed number of records per second until a run has measured it.
	coldRate = 50_000
)

// curveLoads lists the loads of the curve, as fractions of Apache Kafka's peak throughput.
var curveLoads = []float64{0.1, tableLoad, 0.6, 0.8}

// comparison holds the results of one command line on both brokers.
type comparison struct {
	run     perfRun
	results map[string][]perfResult // by kind of broker
}

// profileResults holds the measurements with one producerProfile.
type profileResults struct {
	producerProfile
	warmupRates     map[string][]float64 // of the unthrottled warm-up runs, by kind of broker
	peak, throttled comparison
}

// latestRate returns a broker's peak throughput in the warm-up so far.
func (p *profileResults) latestRate(kind string) float64 {
	rates := p.warmupRates[kind]
	if len(rates) == 0 {
		return coldRate
	}
	return rates[len(rates)-1]
}

// headline holds the processes and the results of the measurement.
type headline struct {
	bench        *bench
	started      time.Time
	tool         *perfTest
	ottla, kafka *headlineBroker
	profiles     []*profileResults
	curve        []comparison
}

// measureHeadline starts the brokers and the tool, measures them and reports the results.
func (b *bench) measureHeadline(ctx context.Context) (err error) {
	if b.runs < 1 || b.time <= 0 || b.runWarmup <= 0 {
		return errors.New("-turns, -time and -again must be positive")
	}
	dir, err := os.MkdirTemp(b.disk, "ottla-bench-headline-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	h := &headline{bench: b, started: time.Now()}
	h.progress("starting the brokers in " + dir)
	if h.tool, err = startPerfTest(ctx, b.tools, dir); err != nil {
		return err
	}
	defer h.tool.stop()
	if h.ottla, err = b.startHeadlineBroker(ctx, rig.Ottla, dir); err != nil {
		return fmt.Errorf("%s: %w", rig.Ottla, err)
	}
	defer func() { err = errors.Join(err, h.ottla.Stop(true)) }()
	if h.kafka, err = b.startHeadlineBroker(ctx, rig.Kafka, dir); err != nil {
		return fmt.Errorf("%s: %w", rig.Kafka, err)
	}
	defer func() { err = errors.Join(err, h.kafka.Stop(true)) }()
	if err := h.measure(ctx); err != nil {
		return err
	}
	return h.report()
}

func (h *headline) measure(ctx context.Context) error {
	for _, profile := range producerProfiles {
		h.profiles = append(h.profiles, &profileResults{producerProfile: profile, warmupRates: map[string][]float64{}})
	}
	began := time.Now()
	for first := true; first || time.Since(began) < h.bench.warm; first = false {
		if err := h.warmUp(ctx, h.kafka); err != nil {
			return err
		}
	}
	const ottlaRounds = 2 // the first is sized by coldRate, which may be too short for the journal to grow
	for range ottlaRounds {
		if err := h.warmUp(ctx, h.ottla); err != nil {
			return err
		}
	}
	for _, p := range h.profiles {
		if err := h.measureProfile(ctx, p); err != nil {
			return err
		}
	}
	return h.measureCurve(ctx, h.profiles[0])
}

// warmUp runs each workload of the table once. The throttled runs are needed too: they send more
// requests, and take other paths through the code that the JVMs compile.
func (h *headline) warmUp(ctx context.Context, broker *headlineBroker) error {
	for _, p := range h.profiles {
		label := p.name + ", warm-up"
		peak, err := h.runOnce(ctx, label, broker, h.peakRun(p, p.latestRate(broker.kind)))
		if err != nil {
			return err
		}
		p.warmupRates[broker.kind] = append(p.warmupRates[broker.kind], peak.rate)
		if _, err := h.runOnce(ctx, label, broker, h.throttledRun(p, tableLoad*peak.rate)); err != nil {
			return err
		}
	}
	return nil
}

func (h *headline) measureProfile(ctx context.Context, p *profileResults) (err error) {
	// Both brokers receive the same number of records. With the harmonic mean of their rates, a run
	// takes -time on average, however much the brokers differ.
	meanRate := 2 / (1/p.latestRate(rig.Ottla) + 1/p.latestRate(rig.Kafka))
	if p.peak, err = h.compare(ctx, p.name, h.peakRun(p, meanRate), h.bench.runs); err != nil {
		return err
	}
	run := h.throttledRun(p, tableLoad*p.peak.median(rig.Kafka, rateOf))
	p.throttled, err = h.compare(ctx, p.name, run, h.bench.runs)
	return err
}

func (h *headline) measureCurve(ctx context.Context, p *profileResults) error {
	for _, fraction := range curveLoads {
		if fraction == tableLoad {
			h.curve = append(h.curve, p.throttled)
			continue
		}
		run := h.throttledRun(p, fraction*p.peak.median(rig.Kafka, rateOf))
		point, err := h.compare(ctx, "curve", run, min(curveRuns, h.bench.runs))
		if err != nil {
			return err
		}
		h.curve = append(h.curve, point)
	}
	return nil
}

// throttledRun returns a run at the given rate that warms up for -again and measures for -time.
func (h *headline) throttledRun(p *profileResults, rate float64) perfRun {
	return perfRun{
		properties: p.properties,
		throttle:   max(1, int(rate)),
		warmup:     max(1, int(rate*h.bench.runWarmup.Seconds())),
		measured:   max(1, int(rate*h.bench.time.Seconds())),
	}
}

// peakRun returns an unthrottled run. The tool has no time limit, so expectedRate sets its length.
func (h *headline) peakRun(p *profileResults, expectedRate float64) perfRun {
	run := h.throttledRun(p, expectedRate)
	run.throttle = unthrottled
	return run
}

// compare repeats a run on both brokers in alternation.
func (h *headline) compare(ctx context.Context, label string, run perfRun, times int) (comparison, error) {
	c := comparison{run: run, results: map[string][]perfResult{}}
	for i := range times {
		for _, broker := range []*headlineBroker{h.ottla, h.kafka} {
			result, err := h.runOnce(ctx, fmt.Sprintf("%s, run %d of %d", label, i+1, times), broker, run)
			if err != nil {
				return c, err
			}
			c.results[broker.kind] = append(c.results[broker.kind], result)
		}
	}
	return c, nil
}

func (h *headline) runOnce(ctx context.Context, label string, broker *headlineBroker, run perfRun) (perfResult, error) {
	syscall.Sync() // otherwise this run would compete with the write-back of the previous one
	cpuBefore := broker.CPU()
	result, err := h.tool.run(run, broker.Addr)
	if err != nil {
		return result, fmt.Errorf("%s: %s: %w", broker.kind, label, err)
	}
	cpuPerRecord := (broker.CPU() - cpuBefore) / time.Duration(run.warmup+run.measured)
	h.progress(fmt.Sprintf("%s: %s, --throughput %d: %.0f records/s, p50 %.0f ms, p99 %.0f ms, broker CPU %v/record",
		broker.kind, label, run.throttle, result.rate, result.p50, result.p99, cpuPerRecord))
	return result, broker.limitDisk(ctx, run)
}

func (h *headline) progress(message string) {
	fmt.Fprintf(os.Stderr, "%4.0f s  %s\n", time.Since(h.started).Seconds(), message)
}
