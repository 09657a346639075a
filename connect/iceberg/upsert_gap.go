package iceberg

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/cleanup"
	"ottla.dev/ottla/internal/client/errclass"
)

const describeTimeout = 30 * time.Second

func (k *upsertTask) CaughtUp(at time.Time) {
	k.caughtUp = at
	if d := k.sink.database; d != nil {
		d.caughtUp = true
	}
}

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
		if err := t.failOrMark(lossDeleted, cause); err != nil {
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
	if !topic.MayHaveRemovedTombstones(caughtUp, time.Now()) {
		return "", nil
	}
	return fmt.Sprintf("compaction may have removed tombstones from %s, because the sink last had all records at "+
		"%s, which is longer ago than the topic's delete.retention.ms",
		offsets, caughtUp.UTC().Format(time.RFC3339)), nil
}

func (k *upsertTask) compactionOf(ctx context.Context, topic string) (cleanup.Config, error) {
	if known := k.compaction[topic]; known.IsCurrent() {
		return known, nil
	}
	options, err := k.sink.env.Host.KafkaOptions(nil)
	if err != nil {
		return cleanup.Config{}, err
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		return cleanup.Config{}, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	read, err := cleanup.Describe(ctx, kadm.NewClient(client), topic)
	if errclass.Denied(err) {
		err = fmt.Errorf("the connector needs DescribeConfigs on the topic: %w", err)
	}
	if err == nil {
		k.compaction[topic] = read
	}
	return read, err
}
