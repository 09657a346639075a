package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/test/wait"
)

const (
	steadyRate  = 10_000 // records per second
	steadyBurst = 16     // about the default batch.size of Kafka's Java producer
	warmUp      = time.Second
)

// steady alternates between a plain consumer and a standby, which both read the source through the proxies.
func (b *bench) steady(ctx context.Context) error {
	return b.withSites(ctx, func(source, standby *site) error {
		// The first load costs new nodes much more, for example for their journals.
		first := &steadyRun{source: source, standby: standby, duration: b.steadyTime}
		if err := first.run(ctx, "warm-up"); err != nil {
			return err
		}
		t := newTable()
		for turn := range b.turns {
			plain := &steadyRun{name: "plain consumer", source: source, duration: b.steadyTime}
			copied := &steadyRun{name: "standby", source: source, standby: standby, duration: b.steadyTime}
			for i, r := range []*steadyRun{plain, copied} {
				if err := r.run(ctx, fmt.Sprint("steady-", turn, "-", i)); err != nil {
					return fmt.Errorf("%s: %w", r.name, err)
				}
				r.report(t)
			}
			t.add("source's bytes per CPU second, standby/plain consumer", plain.cost()/copied.cost())
		}
		t.print()
		return nil
	})
}

// A steadyRun is one run at the fixed rate.
type steadyRun struct {
	name     string
	source   *site
	standby  *site // nil for the plain consumer
	duration time.Duration

	from, to              time.Time
	sourceCPU, standbyCPU time.Duration
	checkpointAge         time.Duration // the highest
	entries               []entry       // of the records that were due in the measured time
}

func (r *steadyRun) run(ctx context.Context, prefix string) error {
	topics, err := r.source.createTopics(ctx, prefix, topicPartitions, replicas)
	if err != nil {
		return err
	}
	if r.standby == nil {
		err = r.transfer(ctx, topics[0], r.source.far)
	} else {
		err = r.transferByStandby(ctx, topics)
	}
	if err != nil {
		return err
	}
	_, err = r.source.admin.DeleteTopic(ctx, topics[0])
	return err
}

// transferByStandby leaves no standby, whose checkpoints would cost the source CPU time in the next run.
func (r *steadyRun) transferByStandby(ctx context.Context, topics []string) error {
	if err := r.standby.follow(ctx, r.source, topics, replicas); err != nil {
		return err
	}
	if err := r.transfer(ctx, topics[0], r.standby.near); err != nil {
		return err
	}
	return r.standby.command(ctx, "delete", "--delete-topics")
}

// transfer produces to the source, and reads all records at some addresses.
func (r *steadyRun) transfer(ctx context.Context, topic string, readAt []string) error {
	s := &stream{topic: topic, rate: steadyRate, burst: steadyBurst}
	producer, err := s.producer(ctx, r.source.near)
	if err != nil {
		return err
	}
	defer producer.Close()
	consumer, err := connect(ctx, readAt, kgo.ConsumeTopics(topic))
	if err != nil {
		return err
	}
	defer consumer.Close()
	stopConsumer := s.consume(ctx, consumer)

	producing, stopProducer := context.WithCancel(ctx)
	observed := make(chan error, 1)
	go func() {
		defer stopProducer()
		observed <- r.observe(ctx)
	}()
	if err = s.produce(producing, producer); errors.Is(err, context.Canceled) {
		err = producer.Flush(ctx)
	}
	if err = cmp.Or(err, <-observed); err == nil {
		err = wait.Every(ctx, pollInterval, waitLimit, wait.True(func() bool { return s.count(entry.isUnread) == 0 }))
	}
	r.entries = slices.DeleteFunc(s.history(), func(e entry) bool { return e.due.Before(r.from) || e.due.After(r.to) })
	return cmp.Or(stopConsumer(), err)
}

// observe returns at the end of the measured time.
func (r *steadyRun) observe(ctx context.Context) error {
	if err := retry.Sleep(ctx, warmUp); err != nil {
		return err
	}
	r.from = time.Now()
	defer func() { r.to = time.Now() }()
	sourceBefore := cpu(r.source.nodes)
	defer func() { r.sourceCPU = cpu(r.source.nodes) - sourceBefore }()
	if r.standby == nil {
		return retry.Sleep(ctx, r.duration)
	}
	standbyBefore := cpu(r.standby.nodes)
	defer func() { r.standbyCPU = cpu(r.standby.nodes) - standbyBefore }()
	var last time.Time
	for time.Since(r.from) < r.duration {
		at, err := r.standby.checkpointTime(ctx)
		if err != nil {
			return err
		}
		// The previous one may have been the last until just now.
		r.checkpointAge = max(r.checkpointAge, time.Since(cmp.Or(last, at)))
		last = at
		if err := retry.Sleep(ctx, 5*pollInterval); err != nil {
			return err
		}
	}
	return nil
}

func (r *steadyRun) bytes() int64 { return int64(len(r.entries)) * recordBytes }

func (r *steadyRun) cost() float64 { return secondsPerGB(r.sourceCPU, r.bytes()) }

// percentile returns one of a duration that each record has, in milliseconds.
func (r *steadyRun) percentile(p float64, of func(entry) time.Duration) float64 {
	all := make([]time.Duration, len(r.entries))
	for i, e := range r.entries {
		all[i] = of(e)
	}
	slices.Sort(all)
	return milliseconds(all[int(p/100*float64(len(all)-1))])
}

func (r *steadyRun) report(t *table) {
	lag := func(e entry) time.Duration { return e.read.Sub(e.acknowledged) }
	latency := func(e entry) time.Duration { return e.acknowledged.Sub(e.due) }
	for _, p := range []float64{50, 99, 100} {
		t.add(fmt.Sprintf("%s: lag p%g, ms", r.name, p), r.percentile(p, lag))
	}
	for _, p := range []float64{50, 99, 100} {
		t.add(fmt.Sprintf("%s: produce latency p%g, ms", r.name, p), r.percentile(p, latency))
	}
	t.add(r.name+": source's CPU, s per GB", r.cost())
	if r.standby != nil {
		t.add("standby: its own CPU, s per GB", secondsPerGB(r.standbyCPU, r.bytes()))
		t.add("standby: highest age of the checkpoint, s", r.checkpointAge.Seconds())
	}
}
