// Package store reads and writes Kafka Connect's three internal topics: configs, offsets and
// status. Each is compacted, and every worker keeps its latest values in memory. The formats are
// those of Apache Kafka Connect; see docs/formats/connect.md.
package store

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Topic describes a topic to create if it is missing.
type Topic struct {
	Name              string
	Partitions        int32 // -1 for the broker's default
	ReplicationFactor int16 // -1 for the broker's default
	Configs           map[string]string
}

// Create creates the topic unless it exists.
func (t Topic) Create(ctx context.Context, admin *kadm.Client) error {
	configs := map[string]*string{}
	for name, value := range t.Configs {
		configs[name] = &value
	}
	resp, err := admin.CreateTopic(ctx, t.Partitions, t.ReplicationFactor, configs, t.Name)
	for kerr.IsRetriable(err) && Sleep(ctx, 100*time.Millisecond) { // such as while a controller is elected
		resp, err = admin.CreateTopic(ctx, t.Partitions, t.ReplicationFactor, configs, t.Name)
	}
	if errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.ClusterAuthorizationFailed) {
		if topics, _ := admin.ListTopics(ctx, t.Name); topics.Has(t.Name) && topics[t.Name].Err == nil {
			return nil
		}
		return fmt.Errorf(
			"cannot create topic %s: %w (the principal needs Create on topic %[1]s, or access to it if it exists)",
			t.Name,
			err,
		)
	}
	if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return fmt.Errorf("cannot create topic %s: %w %s", t.Name, err, resp.ErrMessage)
	}
	return nil
}

// TopicConfig returns a config of a topic, or "" if the principal may not read it.
func TopicConfig(ctx context.Context, admin *kadm.Client, topic, name string) string {
	resources, _ := admin.DescribeTopicConfigs(ctx, topic) // optional: Connect does not require this permission
	for _, r := range resources {
		for _, c := range r.Configs {
			if c.Key == name {
				return c.MaybeValue()
			}
		}
	}
	return ""
}

// Sleep waits for d and reports whether ctx is still active.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
	return ctx.Err() == nil
}

// log follows the committed records of a compacted topic.
type log struct {
	topic  string
	client *kgo.Client
	done   chan struct{}

	mu      sync.Mutex // also guards the state that apply builds
	next    map[int32]int64
	err     error // of the last fetch
	changed chan struct{}
}

// open creates the topic if it is missing and starts to read it. It calls apply, with l.mu held,
// for each record.
func (l *log) open(ctx context.Context, opts []kgo.Opt, t Topic, apply func(*kgo.Record)) (err error) {
	l.topic = t.Name
	l.next = map[int32]int64{}
	l.changed = make(chan struct{})
	l.done = make(chan struct{})
	l.client, err = kgo.NewClient(slices.Concat(opts, []kgo.Opt{
		kgo.DefaultProduceTopic(t.Name), kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.AllowIdempotentProduceCancellation(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords(), kgo.FetchMaxWait(time.Second),
		kgo.FetchMaxBytes(4 << 20), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
	})...)
	if err != nil {
		return err
	}
	go l.follow(apply)
	if err = l.prepare(ctx, t); err == nil {
		l.client.AddConsumeTopics(t.Name)
		if _, err = l.ends(ctx); err != nil {
			err = fmt.Errorf("cannot read topic %s: %w", l.topic, Use{Operation: "Read", Topic: l.topic}.Explain(err))
		}
	}
	if err != nil {
		l.Close()
	}
	return err
}

func (l *log) prepare(ctx context.Context, t Topic) error {
	admin := kadm.NewClient(l.client)
	configs := map[string]string{}
	maps.Copy(configs, t.Configs)
	configs["cleanup.policy"] = "compact"
	t.Configs = configs
	if err := t.Create(ctx, admin); err != nil {
		return err
	}
	if policy := TopicConfig(ctx, admin, t.Name, "cleanup.policy"); policy != "" && policy != "compact" {
		return fmt.Errorf(
			"topic %s has cleanup.policy=%s, so retention would delete Connect's state: set cleanup.policy=compact",
			t.Name,
			policy,
		)
	}
	return nil
}

func (l *log) follow(apply func(*kgo.Record)) {
	defer close(l.done)
	for {
		fetches := l.client.PollFetches(context.Background())
		if fetches.IsClientClosed() {
			return
		}
		l.mu.Lock()
		l.err = fetches.Err()
		fetches.EachRecord(func(r *kgo.Record) {
			if !r.Attrs.IsControl() {
				apply(r)
			}
			l.next[r.Partition] = max(l.next[r.Partition], r.Offset+1)
		})
		close(l.changed)
		l.changed = make(chan struct{})
		l.mu.Unlock()
	}
}

// Topic returns the name of the topic.
func (l *log) Topic() string { return l.topic }

// Changed returns a channel that is closed when more records have been read.
func (l *log) Changed() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changed
}

// Sync waits until everything that was written before the call has been read. That includes
// waiting for the outcome of open transactions.
func (l *log) Sync(ctx context.Context) error {
	ends, err := l.ends(ctx)
	if err != nil {
		return fmt.Errorf("cannot read topic %s: %w", l.topic, Use{Operation: "Read", Topic: l.topic}.Explain(err))
	}
	stalled := time.NewTicker(time.Second)
	defer stalled.Stop()
	for partition, end := range ends {
		for {
			l.mu.Lock()
			next := l.next[partition]
			changed := l.changed
			err := l.err
			l.mu.Unlock()
			if next >= end.Offset {
				break
			}
			if errors.Is(err, kerr.TopicAuthorizationFailed) {
				return fmt.Errorf("cannot read topic %s: %w",
					l.topic, Use{Operation: "Read", Topic: l.topic}.Explain(err))
			}
			select {
			case <-changed:
			case <-stalled.C:
				l.skipGap(ctx, partition, next)
			case <-l.done:
				return kgo.ErrClientClosed
			case <-ctx.Done():
				return fmt.Errorf("cannot read %s-%d to its end (at offset %d of %d): %w",
					l.topic, partition, next, end.Offset, errors.Join(ctx.Err(), err))
			}
		}
	}
	return nil
}

// ends returns the high watermarks. It retries while a new topic has no leaders.
func (l *log) ends(ctx context.Context) (map[int32]kadm.ListedOffset, error) {
	for {
		ends, err := kadm.NewClient(l.client).ListEndOffsets(ctx, l.topic)
		if err == nil {
			err = ends.Error()
		}
		if err == nil && len(ends[l.topic]) == 0 {
			err = kerr.UnknownTopicOrPartition
		}
		if err == nil || !kerr.IsRetriable(err) || !Sleep(ctx, 100*time.Millisecond) {
			return ends[l.topic], err
		}
	}
}

// write produces records and waits for their acknowledgements.
func (l *log) write(ctx context.Context, records ...*kgo.Record) error {
	if err := l.client.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return fmt.Errorf("cannot write to topic %s: %w", l.topic, Use{Operation: "Write", Topic: l.topic}.Explain(err))
	}
	return nil
}

// Close stops reading.
func (l *log) Close() {
	l.client.Close()
	<-l.done
}
