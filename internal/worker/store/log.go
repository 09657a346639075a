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

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/follower"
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
	topic    string
	client   *kgo.Client
	follower *follower.Follower

	mu      sync.Mutex // also guards the state that apply builds
	changed chan struct{}
}

// open creates the topic if it is missing and starts to read it. It calls apply, with l.mu held,
// for each record.
func (l *log) open(ctx context.Context, opts []kgo.Opt, t Topic, apply func(*kgo.Record)) (err error) {
	l.topic = t.Name
	l.changed = make(chan struct{})
	l.client, err = kgo.NewClient(slices.Concat(opts, []kgo.Opt{
		kgo.DefaultProduceTopic(t.Name), kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.AllowIdempotentProduceCancellation(),
	})...)
	if err != nil {
		return err
	}
	if err = l.prepare(ctx, t); err == nil {
		l.follower, err = follower.Start(follower.Config{
			Topic:   t.Name,
			Options: opts,
			Apply:   func(records []*kgo.Record) { l.applyAll(records, apply) },
		})
	}
	if err != nil {
		l.client.Close()
		return err
	}
	// This waits for the leaders of a new topic, and fails if the principal may not describe it.
	if _, err := l.follower.Ends(ctx, fetch.ReadUncommitted); err != nil {
		l.Close()
		return l.readError(err)
	}
	return nil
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

func (l *log) applyAll(records []*kgo.Record, apply func(*kgo.Record)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range records {
		apply(r)
	}
	close(l.changed)
	l.changed = make(chan struct{})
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
	return l.readError(l.follower.Sync(ctx, fetch.ReadUncommitted))
}

// Done returns a channel that is closed when reading has stopped: after Close, or because the topic
// was truncated or deleted. The values in memory are then no longer those of the topic, and Sync fails.
func (l *log) Done() <-chan struct{} { return l.follower.Done() }

// Err returns why reading has stopped, or nil.
func (l *log) Err() error { return l.readError(l.follower.Err()) }

// readError adds the topic and the remedy to an error of the follower.
func (l *log) readError(err error) error {
	switch {
	case err == nil:
		return nil
	case follower.IsLoss(err):
		return fmt.Errorf("%w; a restart continues with what the topic has now, "+
			"so check the connectors' configs and offsets", err)
	}
	return fmt.Errorf("cannot read topic %s: %w", l.topic, Use{Operation: "Read", Topic: l.topic}.Explain(err))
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
	l.follower.Close()
	l.client.Close()
}
