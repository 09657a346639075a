package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/load"
	"ottla.dev/ottla/internal/test/wait"
)

// followerID is the node of the source that has no replica of the backlog, until it copies it as a follower.
const followerID = replicas

// A backlog is a topic with one replica, on the other nodes of the source than the follower.
type backlog struct {
	source         *site
	topic          string
	records, bytes int64
	// empty has a topic with as many partitions, but without records.
	empty []string
}

// backlog alternates between a follower and new standbys, which all copy the same topic.
func (b *bench) backlog(ctx context.Context) error {
	// The source, three replicas, and the heaps of the nodes.
	release, err := keepPagesBacked(int(b.backlogMB*1e6)*(1+replicas) + 1<<30)
	if err != nil {
		return err
	}
	defer release()
	return b.withSite(ctx, func(source *site) error {
		log := &backlog{source: source}
		if err := log.fill(ctx, b.backlogMB*1e6); err != nil {
			return err
		}
		if log.empty, err = source.createTopics(ctx, "empty", topicPartitions, 1); err != nil {
			return err
		}
		t := newTable()
		t.add("backlog, MB", float64(log.bytes)/1e6)
		// One for all turns, since the process keeps the memory that an earlier one has needed.
		follower := newMeter(source.nodes[followerID-1:])
		for range b.turns {
			if err := b.backlogTurn(ctx, t, log, follower); err != nil {
				return err
			}
		}
		t.print()
		return nil
	})
}

func (b *bench) backlogTurn(ctx context.Context, t *table, log *backlog, follower *meter) error {
	followed, err := follower.measure(ctx, func() error { return log.assign(ctx, followerID) })
	if err := cmp.Or(err, log.assign(ctx)); err != nil {
		return fmt.Errorf("follower: %w", err)
	}
	followed.report(t, "follower", log.bytes, 1)
	for _, factor := range []int16{1, replicas} {
		name := fmt.Sprint("standby, replication factor ", factor)
		used, err := b.copyBacklog(ctx, log, factor)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		cpuRatio := func(u usage) float64 { return u.cpu.Seconds() / float64(factor) / followed.cpu.Seconds() }
		used.copy.report(t, name, log.bytes, factor)
		t.add(name+": CPU per replica/follower's", cpuRatio(used.copy))
		t.add(name+": CPU of a start without records, s", used.start.cpu.Seconds())
		t.add(name+": growth of a node's memory in that start, MB", float64(used.start.growth)/1e6)
		t.add(name+": start and copy, CPU per replica/follower's", cpuRatio(used.total))
		t.add(name+": start and copy, growth of a node's memory, MB", float64(used.total.growth)/1e6)
	}
	return nil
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

// standbyUsage has the two parts of a standby's run, and their total. Each counts memory from its own beginning.
type standbyUsage struct {
	start, copy, total usage
}

// copyBacklog measures a new cluster while it becomes the standby of the empty topic, and then from the command that
// adds the backlog until it has committed all records. So it has been running before, as the follower has.
func (b *bench) copyBacklog(ctx context.Context, log *backlog, factor int16) (used standbyUsage, _ error) {
	err := b.withSite(ctx, func(standby *site) (err error) {
		used.total, err = newMeter(standby.nodes).measure(ctx, func() (err error) {
			used.start, err = newMeter(standby.nodes).measure(ctx, func() error {
				return standby.follow(ctx, log.source, log.empty, factor)
			})
			if err != nil {
				return err
			}
			used.copy, err = newMeter(standby.nodes).measure(ctx, func() error {
				return log.copyTo(ctx, standby, factor)
			})
			return err
		})
		return err
	})
	return used, err
}

// copyTo adds the backlog to a standby of the empty topic, and returns when that has committed all records.
func (l *backlog) copyTo(ctx context.Context, standby *site, factor int16) error {
	topics := []string{l.topic}
	if err := standby.follow(ctx, l.source, append(topics, l.empty...), factor); err != nil {
		return err
	}
	return standby.awaitRecords(ctx, topics, l.records)
}
