package task

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect"
)

// An audit is the worker's side of a connect.AuditingSink. It is guarded by sink.mu.
//
// It also commits offsets for partitions without records. Otherwise a later task could not tell records that
// were deleted unread from those that were deleted before the connector existed.
type audit struct {
	task       *sink
	sink       connect.AuditingSink
	partitions map[connect.TopicPartition]*auditedPartition
	listedAt   time.Time
}

type auditedPartition struct {
	stored   kgo.EpochOffset // the group's offset; negative if it has none
	metadata string          // of stored
	resumed  bool
	start    kgo.EpochOffset // the offset to commit until records arrive; negative for none
	next     int64           // the first offset that has not been fetched; negative if it is unknown
}

// newAudit returns nil for other kinds of sinks.
func newAudit(s *sink) *audit {
	auditing, ok := s.sink.(connect.AuditingSink)
	if !ok {
		return nil
	}
	return &audit{task: s, sink: auditing, partitions: map[connect.TopicPartition]*auditedPartition{}}
}

// assign reads the metadata of the group's offsets for new partitions. The caller does not hold sink.mu.
func (a *audit) assign(ctx context.Context, offsets map[string]map[int32]kgo.Offset) error {
	s := a.task
	group := ConsumerGroup(s.Env.Connector, s.Consumer.Config)
	committed, err := kadm.NewClient(s.client()).FetchOffsets(ctx, group)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for topic, partitions := range offsets {
		for id, offset := range partitions {
			stored := offset.EpochOffset()
			a.partitions[connect.TopicPartition{Topic: topic, Partition: id}] = &auditedPartition{
				stored:   stored,
				metadata: committed[topic][id].Metadata,
				start:    stored,
				next:     stored.Offset,
			}
		}
	}
	a.listedAt = time.Time{}
	return nil
}

// process checks the partitions of a poll before their records are delivered.
func (a *audit) process(ctx context.Context, fetches kgo.Fetches) error {
	for _, fetch := range fetches {
		for _, topic := range fetch.Topics {
			for _, f := range topic.Partitions {
				tp := connect.TopicPartition{Topic: topic.Topic, Partition: f.Partition}
				if len(f.Records) == 0 || a.partitions[tp] == nil {
					continue
				}
				if err := a.check(ctx, tp, topic.TopicID, min(f.LogStartOffset, f.Records[0].Offset)); err != nil {
					return err
				}
				a.partitions[tp].next = f.Records[len(f.Records)-1].Offset + 1
			}
		}
	}
	return a.resumeIdle(ctx)
}

// resumeIdle resumes the partitions that have had no records. One that is offline is tried again later.
func (a *audit) resumeIdle(ctx context.Context) error {
	if time.Since(a.listedAt) < idleListInterval {
		return nil
	}
	a.listedAt = time.Now()
	idle := map[string]bool{}
	for tp, p := range a.partitions {
		if !p.resumed {
			idle[tp.Topic] = true
		}
	}
	if len(idle) == 0 {
		return nil
	}
	listCtx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	admin := kadm.NewClient(a.task.client())
	names := slices.Collect(maps.Keys(idle))
	topics, _ := admin.ListTopics(listCtx, names...)
	starts, _ := admin.ListStartOffsets(listCtx, names...)
	for tp, p := range a.partitions {
		start, listed := starts.Lookup(tp.Topic, tp.Partition)
		isChecked := a.task.unchecked[tp.Topic] == 0 // otherwise an offset would hide that records are missing
		if p.resumed || !isChecked || !listed || start.Err != nil || !topics.Has(tp.Topic) {
			continue
		}
		if err := a.check(ctx, tp, topics[tp.Topic].ID, start.Offset); err != nil {
			return err
		}
	}
	return nil
}

// check resumes a partition if it is new, and reports the unread offsets before the start of its log.
func (a *audit) check(ctx context.Context, tp connect.TopicPartition, topicID [16]byte, logStart int64) error {
	p := a.partitions[tp]
	if !p.resumed {
		err := a.sink.Resume(ctx, connect.Resumption{
			TopicPartition: tp,
			TopicID:        topicID,
			LogStart:       logStart,
			Offset:         p.stored.Offset,
			Metadata:       p.metadata,
		})
		if err != nil {
			return err
		}
		p.resumed = true
	}
	if p.next >= logStart {
		return nil
	}
	if p.next >= 0 {
		gap := connect.Gap{TopicPartition: tp, From: p.next, To: logStart, Deleted: true}
		if err := a.task.reportMissing(ctx, gap, a.sink.Deleted); err != nil {
			return err
		}
	}
	if a.task.Consumer.Config.String("auto.offset.reset") == "earliest" {
		p.next = logStart
		p.start = kgo.EpochOffset{Epoch: noLeaderEpoch, Offset: logStart}
	}
	return nil
}

// startOf returns the offset to commit until the first record of a partition has been written. That record's
// own offset would hide a gap before it from the next task, although the gap may be why this one fails.
func (a *audit) startOf(tp connect.TopicPartition, first int64) int64 {
	if p := a.partitions[tp]; p != nil && p.start.Offset >= 0 {
		return min(p.start.Offset, first)
	}
	return first
}

// extend adds to a commit the partitions without records, and those whose metadata has changed. It returns the
// context for the commit, and a function to call after its success.
func (a *audit) extend(
	ctx context.Context, offsets map[connect.TopicPartition]kgo.EpochOffset,
) (_ context.Context, committed func()) {
	metadata := map[connect.TopicPartition]string{}
	for tp, p := range a.partitions {
		metadata[tp] = p.metadata
		if !p.resumed {
			continue
		}
		metadata[tp] = a.sink.OffsetMetadata(tp)
		offset := p.start
		if progress := a.task.partitions[tp]; progress != nil {
			offset = kgo.EpochOffset{Epoch: a.task.epochToCommit(progress), Offset: progress.safe}
		}
		if offset.Offset >= 0 && (offset.Offset != p.stored.Offset || metadata[tp] != p.metadata) {
			offsets[tp] = offset
		}
	}
	ctx = kgo.PreCommitFnContext(ctx, func(req *kmsg.OffsetCommitRequest) error {
		for _, topic := range req.Topics {
			for i := range topic.Partitions {
				p := &topic.Partitions[i]
				p.Metadata = new(metadata[connect.TopicPartition{Topic: topic.Topic, Partition: p.Partition}])
			}
		}
		return nil
	})
	return ctx, func() {
		for tp, p := range a.partitions {
			if offset, sent := offsets[tp]; sent {
				p.stored = offset
				p.metadata = metadata[tp]
			}
		}
	}
}
