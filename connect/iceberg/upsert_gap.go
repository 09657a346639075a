package iceberg

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
)

const (
	// compactionLifetime is how long the configuration of a topic is used.
	compactionLifetime = time.Minute
	describeTimeout    = 30 * time.Second
)

// compaction is the part of a topic's configuration that decides when tombstones are removed.
type compaction struct {
	enabled   bool
	only      bool          // retention deletes nothing
	retention time.Duration // delete.retention.ms
	readAt    time.Time
}

func (k *upsertTask) CaughtUp(at time.Time) { k.caughtUp = at }

// Missing fails if a table may lack a change, because the offsets of a gap had not been read.
func (k *upsertTask) Missing(ctx context.Context, gap connect.Gap) error {
	tables, err := k.sink.tablesOf(ctx, gap.Topic)
	if err != nil {
		return err
	}
	// A table without new rows has no commit that would store a later time.
	caughtUpMs := k.caughtUp.UnixMilli()
	for _, t := range tables {
		caughtUpMs = max(caughtUpMs, t.mode.(*upserter).state.CaughtUpMs)
	}
	for _, t := range tables {
		cause, err := k.loss(ctx, t, gap, time.UnixMilli(caughtUpMs))
		if err != nil {
			return err
		}
		if cause == "" {
			continue
		}
		if err := t.lose(lossDeleted, cause); err != nil {
			return err
		}
	}
	if gap.Deleted {
		k.starts[gap.TopicPartition] = gap.To
	}
	return k.sink.storeLosses(ctx)
}

// loss returns why a gap concerns a table, or "".
func (k *upsertTask) loss(
	ctx context.Context, t *table, gap connect.Gap, caughtUp time.Time,
) (cause string, err error) {
	state := &t.mode.(*upserter).state
	from := max(gap.From, state.Starts[gap.TopicPartition.String()], k.sink.storedOffset(t, gap.TopicPartition))
	if from >= gap.To {
		return "", nil
	}
	offsets := fmt.Sprintf("offsets %d to %d of %s", from, gap.To-1, gap.TopicPartition)
	if gap.Deleted {
		return deletedCause(gap.TopicPartition, from, gap.To), nil
	}
	topic, err := k.compactionOf(ctx, gap.Topic)
	if err != nil {
		return "", fmt.Errorf("cannot check whether compaction has removed tombstones from %s: %w", gap.Topic, err)
	}
	// A tombstone stays for delete.retention.ms after the compaction that removes the key's earlier records.
	if !topic.enabled || time.Since(caughtUp) <= topic.retention {
		return "", nil
	}
	return fmt.Sprintf("compaction may have removed tombstones from %s, because the sink last had all records at "+
		"%s, which is longer ago than the topic's delete.retention.ms",
		offsets, caughtUp.UTC().Format(time.RFC3339)), nil
}

func (k *upsertTask) compactionOf(ctx context.Context, topic string) (compaction, error) {
	if known := k.compaction[topic]; time.Since(known.readAt) < compactionLifetime {
		return known, nil
	}
	options, err := k.sink.env.Host.KafkaOptions(nil)
	if err != nil {
		return compaction{}, err
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		return compaction{}, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	described, err := kadm.NewClient(client).DescribeTopicConfigs(ctx, topic)
	if err != nil {
		return compaction{}, err
	}
	resource, err := described.On(topic, nil)
	if err := cmp.Or(err, resource.Err); err != nil {
		return compaction{}, fmt.Errorf("the connector needs DescribeConfigs on the topic: %w", err)
	}
	read := compaction{readAt: time.Now()}
	for _, config := range resource.Configs {
		switch config.Key {
		case "cleanup.policy":
			read.enabled = strings.Contains(config.MaybeValue(), "compact")
			read.only = read.enabled && !strings.Contains(config.MaybeValue(), "delete")
		case "delete.retention.ms":
			const maxMillis = int64(1<<63-1) / int64(time.Millisecond)
			millis, _ := strconv.ParseInt(config.MaybeValue(), 10, 64)
			read.retention = time.Duration(min(millis, maxMillis)) * time.Millisecond
		}
	}
	k.compaction[topic] = read
	return read, nil
}
