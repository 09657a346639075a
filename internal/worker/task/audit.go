package task

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/groupoffset"
)

// noOffset is an offset that is unknown.
const noOffset = -1

// An audit notices when a sink and its topics have silently diverged. Say a sink stops at offset 2, and retention then
// deletes everything before offset 4. A consumer resumes at 4 without an error, and the target lacks two records. The
// audit compares the sink's position with the log start offset before each poll is delivered, and reports offsets 2 and
// 3 to its auditor. It also notices the opposite case: a truncation has removed records that the sink already has.
//
// The gaps that compaction and aborted transactions leave inside the log do not count here; a tombstoneWatch checks
// them.
//
// The audit also commits offsets for partitions without records. Otherwise a later task could not distinguish records
// that were deleted unread from records that were deleted before the connector existed.
//
// An audit is guarded by sink.mu.
type audit struct {
	task    *sink
	auditor auditor
	// losses is the default auditor. It is nil if the connector is a connect.AuditingSink, and so its own auditor.
	losses     *losses
	partitions map[connect.TopicPartition]*auditedPartition
	lister     lister[logStarts]
	tombstones *tombstoneWatch // nil unless the sink is a connect.TableSink with the default auditor
}

// An auditor acts on the findings of an audit. See connect.AuditingSink for the meaning of the methods.
type auditor interface {
	Resume(ctx context.Context, at connect.Resumption) error
	Deleted(ctx context.Context, gap connect.Gap) error
	Skipped(record connect.Origin)
	OffsetMetadata(partition connect.TopicPartition) string
}

// auditedPartition is the audit's state for one assigned partition.
type auditedPartition struct {
	stored   kgo.EpochOffset // the group's offset; negative if it has none
	metadata string          // committed together with stored
	resumed  bool            // auditor.Resume has accepted the partition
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
	// An operator has set the offset outside the log (see MarkOutside). Only records that were deleted since then are
	// lost, and a first record below the offset is no sign of a truncation.
	case isOutside:
		p.next = max(p.next, logStart)
		p.expected = noOffset
	}
	return p
}

func (s *sink) groupOffsets(ctx context.Context) (kadm.OffsetResponses, error) {
	return groupoffset.Fetch(ctx, kadm.NewClient(s.client()), ConsumerGroup(s.Env.Connector, s.Consumer.Config))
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

	// The consumer reports a truncation as ErrDataLoss if it has found it by comparing leader epochs.
	for _, f := range fetches.Errors() {
		if lost, ok := errors.AsType[*kgo.ErrDataLoss](f.Err); ok {
			a.rewind(connect.TopicPartition{Topic: f.Topic, Partition: f.Partition}, lost.ConsumedTo, lost.ResetTo)
		}
	}

	// Compare the records of each partition with the position at which the sink was to continue.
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
				// The check above may just have put the topic on hold.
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

// rewind follows the consumer back after a truncation, from the offset from to the lower offset to, and adds a warning.
// An AuditingSink gets no warning, because it finds the truncated records in its own destination.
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

// check reports the unread offsets before the start of a partition's log. The first check of a partition also tells the
// auditor where the task resumes.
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
	// Without a position, the connector is new to the partition, and earlier deletions are not its loss.
	hasPosition := p.next >= 0
	if hasPosition {
		gap := connect.Gap{TopicPartition: tp, From: p.next, To: logStart, Deleted: true}
		if err := a.task.reportMissing(ctx, gap, a.auditor.Deleted); err != nil {
			return a.task.holds.holdIncomplete(err)
		}
	}
	// Move the position past the deleted offsets, with two exceptions. With auto.offset.reset=none, the next attempt
	// must fail again. With latest, a new connector must not go back to the start of the log.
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

// differ reports whether two topic IDs belong to different topics. A zero ID, from an old broker, matches any topic.
func differ(a, b [16]byte) bool { return a != b && a != [16]byte{} && b != [16]byte{} }

// forget drops the state of a deleted topic, so that the task's last commit does not store the old offsets for the new
// topic of the same name.
func (a *audit) forget(topic string) {
	for tp := range a.partitions {
		if tp.Topic == topic {
			delete(a.partitions, tp)
			delete(a.task.partitions, tp)
		}
	}
}

// startOf returns the offset to commit until the first record of a partition has been written. Committing the offset of
// that record would hide a gap before it from the next task, although the current task may fail because of that gap.
func (a *audit) startOf(tp connect.TopicPartition, first int64) int64 {
	if p := a.partitions[tp]; p != nil && p.start.Offset >= 0 {
		return min(p.start.Offset, first)
	}
	return first
}

// toCommit returns the offset and the metadata that the consumer group should have for a partition, and whether they
// differ from the committed values.
func (a *audit) toCommit(tp connect.TopicPartition) (_ kgo.EpochOffset, metadata string, differs bool) {
	p := a.partitions[tp]
	// The metadata is a loss.Ledger, which has the partition's warnings and the current value of ottla.accept.loss.
	// Store it even for a partition that has not been checked yet. If the task fails at the gap of another partition
	// and the user then changes that value, the change must be detectable here too, so that it accepts all gaps at
	// once.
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

// extend adds partitions to a commit if they have had no records or if their metadata has changed. It returns the
// context to use for the commit, and a function to call after the commit has succeeded.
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
	// kgo's commit call takes only offsets, so a hook in the context writes the metadata into the request.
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
