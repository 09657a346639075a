package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/client/load"
)

const (
	headlinePartitions = 100
	// topicLimitBytes is the size above which the topic is replaced between runs. Retention would need
	// small segments, and Apache Kafka syncs each segment that it rolls.
	topicLimitBytes = 2 << 30
	topicTimeout    = 2 * time.Minute
)

// headlineBroker is one node with its default durability, and a topic with the default configs.
type headlineBroker struct {
	*rig.Broker
	kind       string
	topicBytes int64
}

func (b *bench) startHeadlineBroker(ctx context.Context, kind, dir string) (*headlineBroker, error) {
	// Remove the files of a deleted topic immediately, and not during a later run.
	settings := []string{"log.segment.delete.delay.ms=0", "log.initial.task.delay.ms=0"}
	if kind == rig.Ottla {
		settings = append(settings, "ottla.topic.undelete.ms=0")
		settings = append(settings, "log.flush.interval.messages=1") // Ottla's default, which the rig overrides
	}
	node, err := b.rig.Start(ctx, kind, filepath.Join(dir, kind), settings...)
	if err != nil {
		return nil, err
	}
	broker := &headlineBroker{Broker: node, kind: kind}
	if err := broker.createTopic(ctx); err != nil {
		return nil, errors.Join(err, node.Stop(true))
	}
	return broker, nil
}

// createTopic creates the topic and writes a record to each partition, because a partition's first
// write creates and syncs its metadata files.
func (b *headlineBroker) createTopic(ctx context.Context) error {
	const retryInterval = 20 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, topicTimeout)
	defer cancel()
	cluster := load.Cluster{Options: []kgo.Opt{kgo.SeedBrokers(b.Addr)}}
	err := b.Poll(ctx, func() error { return cluster.Make(ctx, topic, headlinePartitions, 1, nil) })
	if err != nil {
		return err
	}
	client, err := kgo.NewClient(
		kgo.SeedBrokers(b.Addr),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(retryInterval),
		kgo.RetryBackoffFn(func(int) time.Duration { return retryInterval }),
		kgo.UnknownTopicRetries(-1),
	)
	if err != nil {
		return err
	}
	defer client.Close()
	var records []*kgo.Record
	for partition := range int32(headlinePartitions) {
		records = append(records, &kgo.Record{Topic: topic, Partition: partition})
	}
	return client.ProduceSync(ctx, records...).FirstErr()
}

// deleteTopic deletes the topic and waits until its directories are removed.
func (b *headlineBroker) deleteTopic(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, topicTimeout)
	defer cancel()
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(b.Addr))
	if err != nil {
		return err
	}
	defer admin.Close()
	if _, err := admin.DeleteTopic(ctx, topic); err != nil {
		return err
	}
	return b.Poll(ctx, func() error {
		left, err := filepath.Glob(filepath.Join(b.Data, topic+"-*"))
		if len(left) > 0 {
			return fmt.Errorf("%d directories of the deleted topic remain", len(left))
		}
		return err
	})
}

// limitDisk accounts for the records of a finished run, and replaces the topic if it is too large.
func (b *headlineBroker) limitDisk(ctx context.Context, run perfRun) error {
	b.topicBytes += int64(run.warmup+run.measured) * recordBytes
	if b.topicBytes <= topicLimitBytes {
		return nil
	}
	if err := b.deleteTopic(ctx); err != nil {
		return err
	}
	b.topicBytes = 0
	return b.createTopic(ctx)
}
