package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/sys/retry"
)

// idle measures a cluster whose partitions have one record each, first alone and then with a standby.
func (b *bench) idle(ctx context.Context) error {
	return b.withSites(ctx, func(source, standby *site) error {
		topics, err := source.createTopics(ctx, "idle", b.idlePartitions, replicas)
		if err != nil {
			return err
		}
		if err := source.writeOnce(ctx, topics); err != nil {
			return err
		}
		alone, err := b.percentOfCore(ctx, source.nodes)
		if err != nil {
			return err
		}
		if err := standby.follow(ctx, source, topics, replicas); err != nil {
			return err
		}
		both, err := b.percentOfCore(ctx, slices.Concat(source.nodes, standby.nodes))
		if err != nil {
			return err
		}
		checkpoint, err := standby.checkpointTime(ctx)
		if err != nil {
			return err
		}
		t := newTable()
		for i := range replicas {
			t.add(fmt.Sprintf("node %d without a standby, %% of a core", i+1), alone[i])
			t.add(fmt.Sprintf("node %d of the source, %% of a core", i+1), both[i])
			t.add(fmt.Sprintf("node %d of the standby, %% of a core", i+1), both[replicas+i])
		}
		t.add("age of the checkpoint at the end, s", time.Since(checkpoint).Seconds())
		t.print()
		return nil
	})
}

// writeOnce produces a record to each partition of some topics.
func (s *site) writeOnce(ctx context.Context, topics []string) error {
	producer, err := connect(ctx, s.near, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		return err
	}
	defer producer.Close()
	var records []*kgo.Record
	for _, topic := range topics {
		for p := range int32(topicPartitions) {
			records = append(records, &kgo.Record{Topic: topic, Partition: p, Value: []byte("idle")})
		}
	}
	return producer.ProduceSync(ctx, records...).FirstErr()
}

// percentOfCore lets some nodes settle, and then returns the CPU use of each.
func (b *bench) percentOfCore(ctx context.Context, nodes []*rig.Broker) (percents []float64, _ error) {
	if err := retry.Sleep(ctx, b.idleSettle); err != nil {
		return nil, err
	}
	var before []time.Duration
	for _, n := range nodes {
		before = append(before, n.CPU())
	}
	if err := retry.Sleep(ctx, b.idleTime); err != nil {
		return nil, err
	}
	for i, n := range nodes {
		percents = append(percents, 100*(n.CPU()-before[i]).Seconds()/b.idleTime.Seconds())
	}
	return percents, nil
}
