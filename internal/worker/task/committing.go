package task

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
)

// A connect.CommittingSink, such as the Iceberg sink, buffers records and commits them to its destination on its own
// schedule. This file makes such a sink commit before the task stops or gives up partitions, so that the buffered work
// is not repeated. For all sinks, it also records where reading starts in each partition, and chooses the leader epoch
// that is committed with an offset.

// committingInterval is how soon the group's offsets follow a commit of a CommittingSink.
const committingInterval = time.Second

// commitBuffered makes a CommittingSink write its buffered records. The caller holds s.mu.
func (s *sink) commitBuffered() {
	committing, ok := s.sink.(connect.CommittingSink)
	if !ok {
		return
	}
	err := Protect(func() error {
		// Dead letters come first. After its commit, the sink never processes the earlier records again, so a dead
		// letter that failed later would be lost.
		if err := s.awaitDeadLetters(); err != nil {
			return err
		}
		if err := committing.Commit(s.workCtx); err != nil {
			return err
		}
		return s.flush(s.workCtx)
	})
	if err != nil {
		s.Env.Log.Warn("cannot write the buffered records; they will be read again", "error", err)
	}
}

// epochToCommit returns the leader epoch for a partition's safe offset. With it, the next consumer notices
// if the log has been truncated meanwhile, and goes back to the records that have reused the offsets.
func (s *sink) epochToCommit(p *partition) int32 {
	_, committing := s.sink.(connect.CommittingSink)
	switch {
	case committing && p.safeEpoch != nil:
		// An epoch that is too old looks like a truncation. That only repeats records, which this sink recognizes.
		return *p.safeEpoch
	// Other sinks would write the repeated records twice, so they commit an epoch only if the record before the safe
	// offset is known to have it.
	case !committing && p.nextEpoch != nil && p.safe > p.epochSince:
		return *p.nextEpoch
	}
	return noLeaderEpoch
}

// startAt is the consumer's hook for the committed offsets of newly assigned partitions. It returns the offsets at
// which to start, and remembers them.
func (s *sink) startAt(
	ctx context.Context, offsets map[string]map[int32]kgo.Offset,
) (map[string]map[int32]kgo.Offset, error) {
	if err := s.audit.assign(ctx, offsets); err != nil {
		return nil, err
	}
	offsets, err := s.pinLatest(ctx, offsets)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.idleMode.wake() // idle mode watches only the partitions that the task had before
	for topic, partitions := range offsets {
		for p, offset := range partitions {
			s.starts[connect.TopicPartition{Topic: topic, Partition: p}] = offset.EpochOffset().Offset
			s.noteStart(topic, offset.EpochOffset().Offset)
		}
	}
	return offsets, err
}

// describeAssignments fills in the connect.Assignment of each partition at its first records. Every SinkRecord carries
// that value, which tells the connector the topic's ID and where reading has started. The caller holds s.mu.
func (s *sink) describeAssignments(fetches kgo.Fetches) {
	for _, fetch := range fetches {
		for _, topic := range fetch.Topics {
			for _, f := range topic.Partitions {
				tp := connect.TopicPartition{Topic: topic.Topic, Partition: f.Partition}
				p := s.partitions[tp]
				if len(f.Records) == 0 || p.fetched {
					continue
				}
				p.fetched = true
				p.assignment.TopicID = topic.TopicID
				// A start outside the log has been reset, to an offset that only the first record shows.
				if start := min(s.starts[tp], f.Records[0].Offset); start > max(f.LogStartOffset, 0) {
					p.assignment.Start = start
				}
			}
		}
	}
}
