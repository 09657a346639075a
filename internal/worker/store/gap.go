package store

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// skipGap advances the position over offsets that hold no record, because compaction or
// DeleteRecords removed them. A consumer does not report such a gap at the end of a partition, so
// Sync would wait forever. On any error the position stays, and Sync tries again.
func (l *log) skipGap(ctx context.Context, partition int32, from int64) {
	admin := kadm.NewClient(l.client)
	topics, err := admin.ListTopics(ctx, l.topic)
	if err != nil {
		return
	}
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition = partition
	p.FetchOffset = from
	p.PartitionMaxBytes = 64 << 10
	req := kmsg.NewPtrFetchRequest()
	req.IsolationLevel = 1
	req.Topics = []kmsg.FetchRequestTopic{
		{Topic: l.topic, TopicID: topics[l.topic].ID, Partitions: []kmsg.FetchRequestTopicPartition{p}},
	}
	resp, err := req.RequestWith(ctx, l.client.Broker(int(topics[l.topic].Partitions[partition].Leader)))
	if err != nil || len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return
	}
	raw := &resp.Topics[0].Partitions[0]
	fetched, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{
		KeepControlRecords: true,
		Offset:             from,
		IsolationLevel:     kgo.ReadCommitted(),
		Topic:              l.topic,
		Partition:          partition,
	}, raw, kgo.DefaultDecompressor(), nil)
	switch {
	case errors.Is(fetched.Err, kerr.OffsetOutOfRange):
		starts, _ := admin.ListStartOffsets(ctx, l.topic)
		next = starts[l.topic][partition].Offset
	case fetched.Err != nil || len(fetched.Records) > 0:
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.next[partition] = max(l.next[partition], next)
}
