package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/bench/rig"
	"ottla.dev/ottla/internal/client/load"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/test/wait"
)

const (
	// followerID is the node of the source that has no replica of the backlog, until it copies it as a follower.
	followerID     = replicas
	memoryInterval = 20 * time.Millisecond
)

// A backlog is a topic with one replica, on the other nodes of the source than the follower.
type backlog struct {
	source         *site
	topic          string
	records, bytes int64
}

// backlog alternates between a follower and new standbys, which all copy the same topic.
func (b *bench) backlog(ctx context.Context) error {
	return b.withSite(ctx, func(source *site) error {
		log := &backlog{source: source}
		if err := log.fill(ctx, b.backlogMB*1e6); err != nil {
			return err
		}
		t := newTable()
		t.add("backlog, MB", float64(log.bytes)/1e6)
		// One for all turns, since the process keeps the memory that an earlier one has needed.
		follower := newMeter(source.nodes[followerID-1:])
		for range b.turns {
			followed, err := follower.measure(ctx, func() error { return log.assign(ctx, followerID) })
			if err := cmp.Or(err, log.assign(ctx)); err != nil {
				return fmt.Errorf("follower: %w", err)
			}
			followed.report(t, "follower", log.bytes, 1)
			for _, factor := range []int16{1, replicas} {
				name := fmt.Sprint("standby, replication factor ", factor)
				copied, err := b.copyBacklog(ctx, log, factor)
				if err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
				copied.report(t, name, log.bytes, factor)
				t.add(name+": CPU per replica/follower's", copied.cpu.Seconds()/float64(factor)/followed.cpu.Seconds())
			}
		}
		t.print()
		return nil
	})
}

func (l *backlog) fill(ctx context.Context, bytes int64) error {
	topics, err := l.source.createTopics(ctx, "backlog", topicPartitions, 1)
	if err != nil {
		return err
	}
	l.topic = topics[0]
	if err := l.assign(ctx); err != nil {
		return err
	}
	if err := l.source.awaitRecords(ctx, topics, 0); err != nil {
		return err
	}
	work := load.Defaults(load.Produce)
	work.Topic = l.topic
	work.Compression = "zstd"
	work.Depth = 32
	work.Warm = 0
	work.Time = time.Second
	cluster := &load.Cluster{Options: []kgo.Opt{kgo.SeedBrokers(l.source.near...)}}
	for l.bytes < bytes {
		result, err := work.Run(ctx, cluster, load.Watch{})
		if err != nil {
			return err
		}
		if l.records, err = l.source.records(ctx, topics); err != nil {
			return err
		}
		if result.Records > 0 { // the result lacks the last requests, but all batches are the same
			l.bytes = l.records * result.Bytes / result.Records
		}
	}
	return nil
}

// assign gives each partition its leader and the followers, and returns when those are its in-sync replicas.
func (l *backlog) assign(ctx context.Context, followers ...int32) error {
	var req kadm.AlterPartitionAssignmentsReq
	for p := range int32(topicPartitions) {
		req.Assign(l.topic, p, append([]int32{1 + p%(followerID-1)}, followers...))
	}
	resp, err := l.source.admin.AlterPartitionAssignments(ctx, req)
	if err := cmp.Or(err, resp.Error()); err != nil {
		return err
	}
	return wait.Every(ctx, pollInterval, waitLimit, func() error {
		meta, err := l.source.admin.Metadata(ctx, l.topic)
		if err := cmp.Or(err, meta.Topics.Error()); err != nil {
			return err
		}
		for index, p := range meta.Topics[l.topic].Partitions {
			want := req[l.topic][index]
			if p.Leader != want[0] || len(p.Replicas) != len(want) || len(p.ISR) != len(want) {
				return errors.New("the reassignment has not ended")
			}
		}
		return nil
	})
}

// copyBacklog measures a new cluster from the creation of its standby until it has committed all records.
func (b *bench) copyBacklog(ctx context.Context, log *backlog, factor int16) (used usage, _ error) {
	err := b.withSite(ctx, func(standby *site) (err error) {
		used, err = newMeter(standby.nodes).measure(ctx, func() error {
			topics := []string{log.topic}
			if err := standby.follow(ctx, log.source, topics, factor); err != nil {
				return err
			}
			return standby.awaitRecords(ctx, topics, log.records)
		})
		return err
	})
	return used, err
}

// A meter measures the resources that some nodes use.
type meter struct {
	nodes    []*rig.Broker
	resident []int64 // of each, when the meter was created
}

type usage struct {
	elapsed, cpu time.Duration
	growth       int64 // the highest of any node's resident memory
}

func newMeter(nodes []*rig.Broker) *meter {
	m := &meter{nodes: nodes}
	for _, n := range nodes {
		m.resident = append(m.resident, n.Resident())
	}
	return m
}

func (m *meter) measure(ctx context.Context, do func() error) (used usage, _ error) {
	ctx, stop := context.WithCancel(ctx)
	var sampling sync.WaitGroup
	sampling.Go(func() {
		for retry.Sleep(ctx, memoryInterval) == nil {
			for i, n := range m.nodes {
				used.growth = max(used.growth, n.Resident()-m.resident[i])
			}
		}
	})
	began := time.Now()
	before := cpu(m.nodes)
	err := do()
	used.cpu = cpu(m.nodes) - before
	used.elapsed = time.Since(began)
	stop()
	sampling.Wait()
	return used, err
}

func (u usage) report(t *table, name string, bytes int64, factor int16) {
	t.add(name+": MB/s", float64(bytes)/1e6/u.elapsed.Seconds())
	t.add(name+": CPU per replica, s per GB", secondsPerGB(u.cpu, bytes*int64(factor)))
	t.add(name+": growth of a node's memory, MB", float64(u.growth)/1e6)
}
