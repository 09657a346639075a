package task

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/data/changetopic"
	"ottla.dev/ottla/internal/data/loss"
	"ottla.dev/ottla/internal/text/warnlist"
)

// The kinds of loss that the worker detects itself. Connectors add their own kinds with ReportLoss.
const (
	lossDeleted   = "deleted"
	lossTruncated = "truncated"
	lossRecreated = "recreated"
	lossCompacted = "compacted"
	// lossUndecided accompanies lossDeleted until a record shows whether the topic has change events.
	lossUndecided = "undecided"
)

// maxLossWarnings limits the lasting warnings in a task's status. The log has all of them.
const maxLossWarnings = 10

// losses keeps the warnings that a sink's target differs from its topics. Say retention has deleted offsets 2 and 3
// before the sink read them. Once the sink has committed offset 4, no later task could detect that, but the target
// still lacks the records. So each partition's warnings are committed as the metadata of its offset, in a loss.Ledger.
// They last through restarts and rebalances, until the user accepts them by setting ottla.accept.loss to a new number.
//
// losses is the auditor of every sink that is not a connect.AuditingSink.
type losses struct {
	task   *sink
	number int64 // the value of loss.AcceptProperty

	mu         sync.Mutex // a sink may report from several goroutines
	partitions map[connect.TopicPartition]*partitionLosses
	joined     bool // the task knows its partitions
	raised     bool // a partition has got a warning of a new kind since takeRaised
}

type partitionLosses struct {
	loss.Ledger
	inherited loss.Ledger // the warnings that earlier tasks have stored
	// accepting is set if the task has started with a new value of ottla.accept.loss, until the partition's first
	// check. That check finds the gap at which the previous task has failed, which the user has accepted too.
	accepting bool
}

func newLosses(s *sink) *losses {
	return &losses{
		task:       s,
		number:     s.Spec.Common.Int(loss.AcceptProperty),
		partitions: map[connect.TopicPartition]*partitionLosses{},
	}
}

// preview shows the stored warnings of the whole connector until the task has joined its group. After a crash, joining
// takes a session timeout, during which the status would otherwise have no warnings.
func (l *losses) preview(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	committed, err := l.task.groupOffsets(ctx)
	if err != nil { // the consumer reports the same error
		return
	}
	var messages []string
	for _, offset := range committed.Sorted() {
		ledger, _ := loss.Open(offset.Metadata, l.number)
		messages = append(messages, ledger.Messages()...)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.joined {
		l.show(messages)
	}
}

// assign loads the warnings of newly assigned partitions from their offset metadata. The map may be empty.
func (l *losses) assign(metadata map[connect.TopicPartition]string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for tp, stored := range metadata {
		p := new(partitionLosses)
		p.Ledger, p.accepting = loss.Open(stored, l.number)
		// An offset without a ledger is "adopted": another program, such as Kafka Connect, may have committed it.
		p.Adopted = p.Adopted || !loss.IsLedger(stored)
		p.inherited.Warnings = slices.Clone(p.Warnings)
		l.partitions[tp] = p
	}
	l.joined = true
	l.publish()
}

func (l *losses) revoke(partitions []connect.TopicPartition) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, tp := range partitions {
		delete(l.partitions, tp)
	}
	if l.joined {
		l.publish()
	}
}

func (l *losses) isAccepting(tp connect.TopicPartition) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.partitions[tp].accepting
}

func (l *losses) isAdopted(tp connect.TopicPartition) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.partitions[tp].Adopted
}

func (l *losses) hasWarnings(tp connect.TopicPartition) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.partitions[tp].Warnings) > 0
}

func (l *losses) has(tp connect.TopicPartition, kind string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.partitions[tp].Has(kind)
}

// completeAt returns the time of loss.Ledger.CompleteMs, or zero.
func (l *losses) completeAt(tp connect.TopicPartition) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if ms := l.partitions[tp].CompleteMs; ms != 0 {
		return time.UnixMilli(ms)
	}
	return time.Time{}
}

func (l *losses) setCompleteAt(tp connect.TopicPartition, at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.partitions[tp].CompleteMs = at.UnixMilli()
}

// endFirstCheck ends the exceptions that apply only to the offset at which the task has started.
func (l *losses) endFirstCheck(tp connect.TopicPartition) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.partitions[tp].accepting = false
	l.partitions[tp].Adopted = false
}

// Resume warns if the topic of a copied table has been deleted and created again. The group's offsets are deleted with
// a topic, so only a task that has seen both topic IDs can detect that.
func (l *losses) Resume(ctx context.Context, at connect.Resumption) error {
	tables, keepsTables := l.task.sink.(connect.TableSink)
	if !keepsTables || !l.task.Meter.isRecreated(at.Topic, at.TopicID) {
		return nil
	}
	needs, err := tables.NeedsAllRows(ctx, at.Topic)
	if needs {
		l.add(at.TopicPartition, lossRecreated, "topic "+at.Topic+" was deleted and created again, and the target "+
			"keeps the rows of the earlier topic; `ottla connect verify --repair` removes them from a database")
	}
	return err
}

// Deleted adds a warning about records that were deleted unread. For a sink that copies a table, it also returns an
// error until the topic has all rows again, because the target would mix outdated and current rows. Other sinks
// continue, because retention would only delete more while they waited.
func (l *losses) Deleted(ctx context.Context, gap connect.Gap) error {
	cause := fmt.Sprintf("offsets %d to %d of %v were deleted before the sink had read them",
		gap.From, gap.To-1, gap.TopicPartition)
	if l.isAccepting(gap.TopicPartition) {
		l.task.Env.Log.Info("the loss is accepted", "loss", cause)
		return nil
	}
	// Java's Connect commits the offset after the last record, which is a marker if that record ended a transaction.
	if gap.To-gap.From == 1 && l.isAdopted(gap.TopicPartition) {
		l.add(gap.TopicPartition, lossDeleted, fmt.Sprintf("offset %d of %v was deleted before the sink had read it. "+
			"It may have been only a transaction marker", gap.From, gap.TopicPartition))
		return nil
	}
	effect := ", so the target lacks their records"
	if l.task.Consumer.Config.String("auto.offset.reset") == "latest" {
		effect += ", and any that auto.offset.reset=latest has skipped after them"
	}
	l.add(gap.TopicPartition, lossDeleted, cause+effect)

	switch err := l.checkTable(ctx, gap.Topic); {
	case errors.Is(err, changetopic.ErrNoValues):
		// The offset moves past the gap, so only the ledger makes a later task repeat the check.
		l.add(gap.TopicPartition, lossUndecided, "topic "+gap.Topic+" has no value left. If its next one is a change "+
			"event, the task fails until the topic has all rows of its table")
	case err != nil:
		return fmt.Errorf("%s: %w", cause, err)
	}
	return nil
}

// checkTable returns an error if the sink needs all rows of a topic's table and the topic is incomplete.
func (l *losses) checkTable(ctx context.Context, topic string) error {
	if !l.task.needsWholeTables() {
		return nil
	}
	return l.task.checkStart(ctx, topic, changetopic.Reader{Accept: loss.HowToAccept(l.number)})
}

// checkUndecided repeats the check of Deleted once records arrive in a topic that had no value left. Only a value shows
// whether the topic has change events.
func (l *losses) checkUndecided(ctx context.Context, fetches kgo.Fetches) error {
	for topic, partitions := range l.undecided() {
		hasRecords := false
		fetches.EachPartition(func(f kgo.FetchTopicPartition) {
			hasRecords = hasRecords || (f.Topic == topic && len(f.Records) > 0)
		})
		if !hasRecords || l.task.holds.isIncomplete(topic) {
			continue
		}
		switch err := l.checkTable(ctx, topic); {
		case err == nil:
			l.decide(partitions)
		case !errors.Is(err, changetopic.ErrNoValues):
			err = fmt.Errorf("records of topic %s were deleted before the sink had read them: %w", topic, err)
			if err := l.task.holds.holdIncomplete(err); err != nil {
				return err
			}
		}
	}
	return nil
}

// undecided returns the partitions that have lossUndecided, by topic.
func (l *losses) undecided() map[string][]connect.TopicPartition {
	l.mu.Lock()
	defer l.mu.Unlock()
	topics := map[string][]connect.TopicPartition{}
	for tp, p := range l.partitions {
		if p.Has(lossUndecided) {
			topics[tp.Topic] = append(topics[tp.Topic], tp)
		}
	}
	return topics
}

func (l *losses) decide(partitions []connect.TopicPartition) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, tp := range partitions {
		l.partitions[tp].Remove(lossUndecided)
	}
	l.publish()
}

// Skipped does nothing, because the status counts the records that errors.tolerance skips.
func (l *losses) Skipped(connect.Origin) {}

func (l *losses) OffsetMetadata(tp connect.TopicPartition) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.partitions[tp].String()
}

func (l *losses) add(tp connect.TopicPartition, kind, message string) {
	message = l.task.Redact(message)
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.partitions[tp]
	if p == nil {
		return
	}
	before := len(p.Warnings)
	if p.Add(kind, message) {
		l.raised = l.raised || len(p.Warnings) > before
		l.task.logLoss(message)
		l.publish()
	}
}

// takeRaised reports whether there is a new warning, which should be committed now: after a crash, the repeated
// records need not raise it again.
func (l *losses) takeRaised() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	raised := l.raised
	l.raised = false
	return raised
}

// retract removes a warning that this task has raised. A warning of the same kind from an earlier task stays, because
// it may concern other records than the sink has repaired.
func (l *losses) retract(tp connect.TopicPartition, kind string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if p := l.partitions[tp]; p != nil && !p.inherited.Has(kind) {
		p.Remove(kind)
		l.publish()
	}
}

// publish puts the warnings into the status. The caller holds l.mu.
func (l *losses) publish() {
	var messages []string
	for _, p := range l.partitions {
		messages = append(messages, p.Messages()...)
	}
	l.show(messages)
}

func (l *losses) show(messages []string) {
	slices.Sort(messages)
	messages = slices.Compact(messages) // a sink may have one message for all partitions
	l.task.Meter.setLosses(warnlist.Limit(messages, maxLossWarnings, "losses are in the worker's log"))
}

func (s *sink) logLoss(message string) {
	s.Env.Log.Warn("the sink's target differs from its topic", "reason", message)
}

// ReportLoss implements connect.LossReporter.
func (s *sink) ReportLoss(tp connect.TopicPartition, kind, message string) {
	if s.audit.losses == nil {
		s.logLoss(message)
		return
	}
	s.audit.losses.add(tp, kind, message)
}

// RetractLoss implements connect.LossReporter.
func (s *sink) RetractLoss(tp connect.TopicPartition, kind string) {
	if s.audit.losses != nil {
		s.audit.losses.retract(tp, kind)
	}
}

// setLosses replaces the lasting warnings.
func (m *Meter) setLosses(messages []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.losses = messages
}

func (m *Meter) setTopicID(topic string, id [16]byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.topicIDs == nil {
		m.topicIDs = map[string][16]byte{}
	}
	m.topicIDs[topic] = id
}

// isRecreated reports whether the task has last read a topic of this name with another ID.
func (m *Meter) isRecreated(topic string, id [16]byte) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return differ(m.topicIDs[topic], id)
}
