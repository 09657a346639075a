package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// recovery compares a clean start with a start that has no checkpoint, as after a power failure,
// and so must scan every byte.
func (b *bench) recovery(ctx context.Context) error {
	const (
		topic = "recovered"
		parts = 4
	)
	filled := filepath.Join(b.rig.Dir, "recovery")
	err := b.fill(ctx, filled, func(cl *kgo.Client) error {
		if err := create(ctx, cl, topic, parts, map[string]string{"segment.bytes": "104857600"}); err != nil {
			return err
		}
		return produce(ctx, cl, topic, parts, b.megabytes<<20, 1000, func(int) []byte { return nil })
	})
	if err != nil {
		return err
	}
	bytes := sizeOf(filepath.Join(filled, "data"), topic)
	b.head(fmt.Sprintf("recovery of %d MB in %d partitions, records of 1 kB", bytes/1e6, parts))
	var clean, unclean [2]series
	for range b.pairs {
		for i, kind := range b.sides() {
			for _, dirty := range []bool{false, true} {
				r, err := b.measureStart(ctx, kind, filled, dirty, topic)
				if err != nil {
					return err
				}
				if dirty {
					unclean[i] = append(unclean[i], r)
				} else {
					clean[i] = append(clean[i], r)
				}
			}
		}
	}
	b.row("clean start", 0, clean[0], clean[1])
	b.row("unclean start", bytes, unclean[0], unclean[1])
	b.row("recovery only", bytes, subtractMedian(unclean[0], clean[0]), subtractMedian(unclean[1], clean[1]))
	return os.RemoveAll(filled)
}

// subtractMedian subtracts the median of b from each result in a.
func subtractMedian(a, b series) series {
	if len(a) == 0 {
		return nil
	}
	m := b.median()
	out := series{}
	for _, r := range a {
		out = append(out, result{max(r.wall-m.wall, time.Millisecond), max(r.cpu-m.cpu, time.Millisecond)})
	}
	return out
}

// measureStart starts a broker on a copy of a log directory and measures the time until it serves
// requests. If dirty is set, the copy is made to look like an unclean shutdown.
func (b *bench) measureStart(ctx context.Context, kind, from string, dirty bool, topics ...string) (result, error) {
	dir, err := b.copyDir(from)
	if err != nil {
		return result{}, err
	}
	defer os.RemoveAll(dir)
	if dirty {
		if err := makeUnclean(filepath.Join(dir, "data")); err != nil {
			return result{}, err
		}
	}
	r, err := b.rig.Start(ctx, kind, dir)
	if err != nil {
		return result{}, err
	}
	res, err := serving(ctx, r, topics...)
	return res, errors.Join(err, r.Stop(true))
}

// makeUnclean removes the clean shutdown marker and the recovery point checkpoint from a log
// directory.
func makeUnclean(data string) error {
	for _, name := range []string{".kafka_cleanshutdown", "recovery-point-offset-checkpoint"} {
		if err := os.Remove(filepath.Join(data, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// compaction measures the time from when a log becomes eligible for compaction until the cleaner
// checkpoint lists it.
func (b *bench) compaction(ctx context.Context) error {
	const topic = "compacted"
	filled := filepath.Join(b.rig.Dir, "compaction")
	keys := int(b.megabytes << 20 / 1000 / 5) // each key is written five times on average
	err := b.fill(ctx, filled, func(cl *kgo.Client) error {
		err := create(ctx, cl, topic, 1, map[string]string{
			"segment.bytes":             "104857600",
			"cleanup.policy":            "compact",
			"min.cleanable.dirty.ratio": "1.0",
			"compression.type":          "producer",
		})
		if err != nil {
			return err
		}
		rng := rand.New(rand.NewPCG(1, 2))
		return produce(ctx, cl, topic, 1, b.megabytes<<20, 1000, func(int) []byte {
			return fmt.Appendf(nil, "key-%020d", rng.IntN(keys))
		})
	})
	if err != nil {
		return err
	}
	bytes := sizeOf(filepath.Join(filled, "data"), topic)
	b.head(fmt.Sprintf("compaction of %d MB, records of 1 kB, %d keys", bytes/1e6, keys))
	var runs [2]series
	var left [2]int64
	for range b.pairs {
		for i, kind := range b.sides() {
			r, after, err := b.compact(ctx, kind, filled, topic)
			if err != nil {
				return err
			}
			runs[i] = append(runs[i], r)
			left[i] = after
		}
	}
	b.row("compaction", bytes, runs[0], runs[1])
	for i, kind := range b.sides() {
		fmt.Fprintf(b.out, "%d MB remain after compaction by %s\n", left[i]/1e6, kind)
	}
	b.out.Flush()
	return os.RemoveAll(filled)
}

// compact measures one compaction on a copy of a log directory. It also returns the remaining size.
func (b *bench) compact(ctx context.Context, kind, from, topic string) (result, int64, error) {
	dir, err := b.copyDir(from)
	if err != nil {
		return result{}, 0, err
	}
	defer os.RemoveAll(dir)
	r, err := b.rig.Start(ctx, kind, dir, "log.cleaner.backoff.ms=100", "log.segment.delete.delay.ms=0")
	if err != nil {
		return result{}, 0, err
	}
	if _, err = serving(ctx, r, topic); err == nil {
		var cl *kgo.Client
		if cl, err = kgo.NewClient(kgo.SeedBrokers(r.Addr)); err == nil {
			defer cl.Close()
		}
		if err == nil {
			ratio := "0.0001"
			_, err = kadm.NewClient(cl).AlterTopicConfigs(ctx,
				[]kadm.AlterConfig{{Name: "min.cleanable.dirty.ratio", Value: &ratio}}, topic)
		}
	}
	began := time.Now()
	cpu := r.CPU()
	if err == nil {
		err = r.Poll(ctx, func() error { return cleaned(r.Data, topic) })
	}
	res := result{time.Since(began), r.CPU() - cpu}
	left := sizeOf(r.Data, topic)
	return res, left, errors.Join(err, r.Stop(true))
}

// cleaned returns an error unless the cleaner checkpoint lists the topic.
func cleaned(data, topic string) error {
	text, err := os.ReadFile(filepath.Join(data, "cleaner-offset-checkpoint"))
	if err != nil {
		return err
	}
	if !strings.Contains(string(text), topic+" 0 ") {
		return errors.New("compaction has not finished")
	}
	return nil
}
