package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/client/load"
	"ottla.dev/ottla/internal/sys/retry"
)

// partitionRuns holds one broker's results with many partitions.
type partitionRuns struct {
	created, clean, unclean series
	notes                   []string // one line per run with the other measurements, such as memory
}

// many measures the cost of many partitions: creation, startup, idle usage and produce latency.
func (b *bench) many(ctx context.Context) error {
	topics := make([]string, 20)
	for i := range topics {
		topics[i] = fmt.Sprint("many-", i)
	}
	b.head(fmt.Sprintf("%d partitions with a record each", b.partitions))
	var all [2]partitionRuns
	for range b.pairs {
		for i, kind := range b.sides() {
			if err := b.runLifecycle(ctx, kind, topics, &all[i]); err != nil {
				return fmt.Errorf("%s: %w", kind, err)
			}
		}
	}
	b.row("created and written", 0, all[0].created, all[1].created)
	b.row("clean start", 0, all[0].clean, all[1].clean)
	b.row("after kill -9", 0, all[0].unclean, all[1].unclean)
	for _, note := range append(all[0].notes, all[1].notes...) {
		fmt.Fprintln(b.out, note)
	}
	return b.out.Flush()
}

// restarts is the number of consecutive clean restarts. Each adds to the metadata that the next
// start replays.
const restarts = 4

// runLifecycle starts a broker in an empty directory, creates the partitions, and measures clean
// restarts and a restart after kill -9.
func (b *bench) runLifecycle(ctx context.Context, kind string, topics []string, to *partitionRuns) (err error) {
	dir, err := os.MkdirTemp(b.rig.Dir, "many-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	r, err := b.rig.Start(ctx, kind, dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Stop(true)) }()
	restart := func(kill bool, runs *series) error {
		if err := r.Stop(kill); err != nil {
			return err
		}
		if err := r.Start(ctx); err != nil {
			return err
		}
		res, err := serving(ctx, r, topics...)
		*runs = append(*runs, res)
		return err
	}

	began := time.Now()
	cpu := r.CPU()
	parts := int32(b.partitions / len(topics))
	err = writeTo(r, func(cl *kgo.Client) error {
		for _, name := range topics {
			if err := create(ctx, cl, name, parts, nil); err != nil {
				return err
			}
			if err := produce(ctx, cl, name, parts, int64(parts)*100, 100, func(int) []byte {
				return nil
			}); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	to.created = append(to.created, result{time.Since(began), r.CPU() - cpu})
	var starts []time.Duration
	for range restarts {
		if err := restart(false, &to.clean); err != nil {
			return err
		}
		starts = append(starts, to.clean[len(to.clean)-1].wall.Round(10*time.Millisecond))
	}
	idle := measureIdle(ctx, r)
	note := fmt.Sprintf("%s: clean starts %v, %.2f s of CPU in ten idle seconds, %d MB resident, %d open files",
		kind, starts, idle.cpu.Seconds(), r.Resident()/1e6, r.Files())
	l := load.Defaults(load.Produce)
	l.Topic = topics[0]
	l.Batch = 1
	l.Record = 100
	l.Rate = 1000
	l.Warm = 2 * time.Second
	l.Time = 3 * time.Second
	wrote, err := l.Run(ctx, &load.Cluster{Options: []kgo.Opt{kgo.SeedBrokers(r.Addr)}}, load.Watch{})
	if err != nil {
		return err
	}
	to.notes = append(to.notes, fmt.Sprintf("%s; a produce takes %.2f ms, p99 %.2f ms",
		note, wrote.Latency.P50, wrote.Latency.P99))
	return restart(true, &to.unclean)
}

// measureIdle lets a broker settle for ten seconds and measures its CPU time in the next ten.
func measureIdle(ctx context.Context, r *rig.Broker) result {
	_ = retry.Sleep(ctx, 10*time.Second)
	began := time.Now()
	cpu := r.CPU()
	_ = retry.Sleep(ctx, 10*time.Second)
	return result{time.Since(began), r.CPU() - cpu}
}
