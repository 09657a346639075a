package task

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect"
)

// noOffset is an offset that is unknown.
const noOffset = -1

// An audit finds the records that a sink does not get because they have been deleted, and those that it got before a
// truncation removed them. It compares positions with the start of the log, so the gaps that compaction and aborted
// transactions leave do not count; a tombstoneWatch judges those. It is guarded by sink.mu.
//
// It also commits offsets for partitions without records. Otherwise a later task could not tell records that
// were deleted unread from those that were deleted before the connector existed.
type audit struct {
	task       *sink
	auditor    auditor
	losses     *losses // the auditor, or nil if the sink is its own
	partitions map[connect.TopicPartition]*auditedPartition
	lister     lister[logStarts]
	tombstones *tombstoneWatch // nil unless the sink can keep a table, and has losses
}

// An auditor acts on what an audit finds. The methods are those of connect.AuditingSink.
type auditor interface {
	Resume(ctx context.Context, at connect.Resumption) error
	Deleted(ctx context.Context, gap connect.Gap) error
	Skipped(record connect.Origin)
	OffsetMetadata(partition connect.TopicPartition) string
}

type auditedPartition struct {
	stored   kgo.EpochOffset // the group's offset; negative if it has none
	metadata string          // of stored
	resumed  bool
	topicID  [16]byte        // set once it is resumed
	start    kgo.EpochOffset // the offset to commit until records arrive; negative for none
	next     int64           // the first offset that has not been fetched; negative if it is unknown
	// expected is the lowest offset that the first record can have, unless the log was truncated. It is noOffset after
	// that record.
	expected int64
	complete completeness // used by the tombstoneWatch
}

func newAudit(s *sink) *audit {
	a := &audit{task: s, partitions: map[connect.TopicPartition]*auditedPartition{}}
	if auditing, ok := s.sink.(connect.AuditingSink); ok {
		a.auditor = auditing
		return a
	}
	a.losses = newLosses(s)
	a.auditor = a.losses
	if tables, ok := s.sink.(connect.TableSink); ok {
		a.tombstones = &tombstoneWatch{audit: a, tables: tables, topics: map[string]compaction{}}
	}
	return a
}

// stop ends the background requests after the last poll.
func (a *audit) stop() {
	a.lister.stop()
	if a.tombstones != nil {
		a.tombstones.lister.stop()
	}
}

// assign reads the metadata of the group's offsets for new partitions. The caller does not hold sink.mu.
func (a *audit) assign(ctx context.Context, offsets map[string]map[int32]kgo.Offset) error {
	s := a.task
	committed, err := s.groupOffsets(ctx)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	metadata := map[connect.TopicPartition]string{}
	for topic, partitions := range offsets {
		for id, offset := range partitions {
			tp := connect.TopicPartition{Topic: topic, Partition: id}
			stored := offset.EpochOffset()
			metadata[tp] = committed[topic][id].Metadata
			a.partitions[tp] = a.newPartition(stored, metadata[tp])
		}
	}
	if a.losses != nil {
		a.losses.assign(metadata)
	}
	a.lister.reset()
	if a.tombstones != nil {
		a.tombstones.lister.reset()
	}
	return nil
}

// newPartition returns the state of a partition for which the group has an offset and its metadata.
func (a *audit) newPartition(stored kgo.EpochOffset, metadata string) *auditedPartition {
	p := &auditedPartition{
		stored:   stored,
		metadata: metadata,
		start:    stored,
		next:     stored.Offset,
		expected: stored.Offset,
	}
	switch logStart, isOutside := parseOutside(metadata); {
	case isOutside && a.losses == nil: // an AuditingSink compares any offset that a tool has set with its destination
		p.metadata = ""
	case isOutside:
		p.next = max(p.next, logStart)
		p.expected = noOffset
	}
	return p
}

func (s *sink) groupOffsets(ctx context.Context) (kadm.OffsetResponses, error) {
	return kadm.NewClient(s.client()).FetchOffsets(ctx, ConsumerGroup(s.Env.Connector, s.Consumer.Config))
}

// revoke forgets partitions that the task no longer owns.
func (a *audit) revoke(partitions []connect.TopicPartition) {
	for _, tp := range partitions {
		delete(a.partitions, tp)
	}
	// A task that has failed keeps its warnings in the status.
	if isOpen := a.task.sink != nil; isOpen && a.losses != nil {
		a.losses.revoke(partitions)
	}
}

// process checks the partitions of a poll before their records are delivered.
func (a *audit) process(ctx context.Context, fetches kgo.Fetches) error {
	if a.losses != nil {
		if err := a.losses.checkUndecided(ctx, fetches); err != nil {
			return err
		}
	}
	for _, f := range fetches.Errors() {
		if lost, ok := errors.AsType[*kgo.ErrDataLoss](f.Err); ok {
			a.rewind(connect.TopicPartition{Topic: f.Topic, Partition: f.Partition}, lost.ConsumedTo, lost.ResetTo)
		}
	}
	for _, fetch := range fetches {
		for _, topic := range fetch.Topics {
			for _, f := range topic.Partitions {
				tp := connect.TopicPartition{Topic: topic.Topic, Partition: f.Partition}
				p := a.partitions[tp]
				if len(f.Records) == 0 || p == nil || a.task.holds.isIncomplete(tp.Topic) {
					continue
				}
				first := f.Records[0].Offset
				if first < p.expected { // without a leader epoch, the consumer resets its offset without an error
					a.rewind(tp, p.expected, first)
				}
				p.expected = noOffset
				if err := a.check(ctx, tp, topic.TopicID, min(f.LogStartOffset, first)); err != nil {
					return err
				}
				if a.tombstones != nil && !a.task.holds.isIncomplete(tp.Topic) {
					if err := a.tombstones.check(ctx, tp, f); err != nil {
						return err
					}
				}
				p.next = f.Records[len(f.Records)-1].Offset + 1
			}
		}
	}
	if a.tombstones != nil {
		a.tombstones.follow(ctx)
	}
	return a.checkIdle(ctx, fetches.NumRecords() == 0)
}

// rewind follows the consumer back to the offset to, after a truncation has removed records before the offset from. An
// AuditingSink finds those in its destination.
func (a *audit) rewind(tp connect.TopicPartition, from, to int64) {
	a.task.holds.discard(tp, to)
	p := a.partitions[tp]
	if p == nil || a.losses == nil {
		return
	}
	a.losses.add(tp, lossTruncated, fmt.Sprintf("%v has lost records before offset %d that the sink had read, as in "+
		"an unclean leader election, and the target keeps them. The sink continued at offset %d", tp, from, to))

	// The warning is committed with the new offset, so that no later task finds the truncation again.
	p.start = kgo.EpochOffset{Epoch: noLeaderEpoch, Offset: to}
	p.next = to
	p.expected = noOffset
	if progress := a.task.partitions[tp]; progress != nil {
		progress.next = min(progress.next, to) // a held topic may be further back
		progress.safe = min(progress.safe, to)
		progress.nextEpoch = nil
		progress.safeEpoch = nil
	}
}

// check resumes a partition if it is new, and reports the unread offsets before the start of its log.
func (a *audit) check(ctx context.Context, tp connect.TopicPartition, topicID [16]byte, logStart int64) error {
	p := a.partitions[tp]
	if !p.resumed {
		if err := a.resume(ctx, tp, topicID, logStart); err != nil {
			return err
		}
		if a.losses != nil {
			defer a.losses.endFirstCheck(tp)
		}
	}
	if differ(p.topicID, topicID) {
		a.forget(tp.Topic)
		return fmt.Errorf("topic %s was deleted and created again; the task restarts to read the new one", tp.Topic)
	}
	if p.next >= logStart {
		return nil
	}
	hasPosition := p.next >= 0
	if hasPosition {
		gap := connect.Gap{TopicPartition: tp, From: p.next, To: logStart, Deleted: true}
		if err := a.task.reportMissing(ctx, gap, a.auditor.Deleted); err != nil {
			return a.task.holds.holdIncomplete(err)
		}
	}
	// With none, the task must fail again. With latest, a new connector must not go back to the start.
	reset := a.task.Consumer.Config.String("auto.offset.reset")
	if reset == "earliest" || (reset == "latest" && hasPosition) {
		p.next = logStart
		p.start = kgo.EpochOffset{Epoch: noLeaderEpoch, Offset: logStart}
	}
	return nil
}

func (a *audit) resume(ctx context.Context, tp connect.TopicPartition, topicID [16]byte, logStart int64) error {
	p := a.partitions[tp]
	err := a.auditor.Resume(ctx, connect.Resumption{
		TopicPartition: tp,
		TopicID:        topicID,
		LogStart:       logStart,
		Offset:         p.stored.Offset,
		Metadata:       p.metadata,
	})
	if err != nil {
		return err
	}
	if a.tombstones != nil {
		a.tombstones.resume(tp, logStart)
	}
	p.resumed = true
	p.topicID = topicID
	a.task.Meter.setTopicID(tp.Topic, topicID)
	return nil
}

// differ reports whether two topic IDs belong to different topics. An old broker has none.
func differ(a, b [16]byte) bool { return a != b && a != [16]byte{} && b != [16]byte{} }

// forget keeps the last commit from storing the offsets of a deleted topic for the one that has its name.
func (a *audit) forget(topic string) {
	for tp := range a.partitions {
		if tp.Topic == topic {
			delete(a.partitions, tp)
			delete(a.task.partitions, tp)
		}
	}
}

// startOf returns the offset to commit until the first record of a partition has been written. That record's
// own offset would hide a gap before it from the next task, although the gap may be why this one fails.
func (a *audit) startOf(tp connect.TopicPartition, first int64) int64 {
	if p := a.partitions[tp]; p != nil && p.start.Offset >= 0 {
		return min(p.start.Offset, first)
	}
	return first
}

// toCommit returns what the group should have for a partition, and whether it has something else.
func (a *audit) toCommit(tp connect.TopicPartition) (_ kgo.EpochOffset, metadata string, differs bool) {
	p := a.partitions[tp]
	// If a task fails at one partition's gap, an acceptance must also cover those that it has not checked yet.
	needsLedger := a.losses != nil && !a.losses.isAccepting(tp)
	if !p.resumed && !needsLedger {
		return p.stored, p.metadata, false
	}
	metadata = a.auditor.OffsetMetadata(tp)
	offset := p.start
	if progress := a.task.partitions[tp]; progress != nil {
		offset = kgo.EpochOffset{Epoch: a.task.epochToCommit(progress), Offset: progress.safe}
	}
	// An offset that was set outside the log keeps its mark, or the next task would take it for a loss.
	if _, isOutside := parseOutside(p.metadata); isOutside && offset.Offset == p.stored.Offset {
		if !a.losses.hasWarnings(tp) {
			metadata = p.metadata
		}
	}
	return offset, metadata, offset.Offset >= 0 && (offset.Offset != p.stored.Offset || metadata != p.metadata)
}

// extend adds to a commit the partitions without records, and those whose metadata has changed. It returns the
// context for the commit, and a function to call after its success.
func (a *audit) extend(
	ctx context.Context, offsets map[connect.TopicPartition]kgo.EpochOffset,
) (_ context.Context, committed func()) {
	if a.tombstones != nil {
		a.tombstones.advance()
	}
	metadata := map[connect.TopicPartition]string{}
	for tp := range a.partitions {
		offset, text, differs := a.toCommit(tp)
		metadata[tp] = text
		if differs {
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

// hasWork reports whether the audit needs polls although no records arrive.
func (a *audit) hasWork() bool {
	for tp := range a.partitions {
		if _, _, differs := a.toCommit(tp); differs || a.awaitsResume(tp) {
			return true
		}
	}
	return a.lister.result != nil || (a.tombstones != nil && a.tombstones.hasWork())
}
