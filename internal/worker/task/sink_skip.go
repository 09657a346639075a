package task

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/connectstatus"
	"ottla.dev/ottla/internal/text/human"
	"ottla.dev/ottla/internal/worker/store"
)

// This file is the task's side of `ottla connect skip`. Say the target will never accept offset 7 of the topic orders,
// so the sink holds that topic and retries forever (see holds). The command sends a request through the config topic.
// The task then retries the topic, drops the record if it fails again, and stores a warning that the target lacks it.
//
// A request names the positions of the held records, so a task that gets it twice, or after a rebalance, skips no other
// record.

// lossSkipped is the kind of the stored warning about a skipped record.
const lossSkipped = "skip-command"

// skips has the records that the task may skip, and has skipped.
type skips struct {
	allowed map[connect.TopicPartition]span

	mu sync.Mutex // a sink may call Reject from several goroutines
	// done has the records that were already skipped. A retry of a held topic passes them to Put again, and must not
	// count them or write their dead letters a second time.
	done map[connect.Origin]bool
}

func (k *skips) allows(at connect.Origin) bool {
	offsets := k.allowed[at.TopicPartition]
	return offsets.next <= at.Offset && at.Offset < offsets.end
}

// isRepeated notes that a record is skipped, and reports whether it has been skipped before.
func (k *skips) isRepeated(at connect.Origin) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	repeated := k.done[at]
	k.done[at] = true
	return repeated
}

// forgetPassed removes the entries of done that no retry can reach any more.
func (k *skips) forgetPassed(partitions map[connect.TopicPartition]*partition) {
	k.mu.Lock()
	defer k.mu.Unlock()
	maps.DeleteFunc(k.done, func(at connect.Origin, _ bool) bool {
		p := partitions[at.TopicPartition]
		return p == nil || at.Offset < p.next
	})
}

// bypassesTolerance reports whether the task continues after a bad record without applying errors.tolerance: either a
// user has skipped the record, or an earlier try has already tolerated it.
func (h *holds) bypassesTolerance(ctx context.Context, at connect.Origin, failure *RecordError) bool {
	s := h.task
	switch {
	case !h.enabled, isRetriable(failure), ctx.Err() != nil:
		return false
	case s.pipeline.tolerant:
		return h.skips.isRepeated(at)
	case !h.skips.allows(at):
		return false
	case h.skips.isRepeated(at):
		return true
	}
	s.Meter.skipped.Add(1)
	s.Meter.SetError(failure.Error())
	s.ReportLoss(at.TopicPartition, lossSkipped, fmt.Sprintf("record %v was skipped on request (%.200s), so the "+
		"target may lack its change. Once the cause is removed, run `ottla connect verify %s --repair`",
		at, s.Redact(failure.cause()), human.ShellWord(s.Env.Connector)))
	return true
}

// skipRequested skips the held records that the waiting requests name.
func (h *holds) skipRequested(ctx context.Context) error {
	hasSkipped := false
	for _, request := range h.task.Requests() {
		var skip connectstatus.Skip
		if request.Kind != store.SkipRequest || json.Unmarshal(request.Options, &skip) != nil {
			continue
		}
		for _, record := range skip.Records {
			t := h.topics[record.Topic]
			// The record belongs to another task, or the topic has already moved past it.
			if t == nil || t.record() != record {
				continue
			}
			if err := h.allow(ctx, origin(t.rejected), skip.All); err != nil {
				return err
			}
			if err := h.retry(ctx, record.Topic); err != nil {
				return err
			}
			hasSkipped = true
		}
	}
	if hasSkipped { // the sender waits for the group's offsets
		h.task.commitBuffered()
		_ = h.task.commit() // after a failure, the next commit sends the same offsets
	}
	return nil
}

// allow lets the task skip a record. With all, it covers every bad record up to the current end of the topic, but no
// record that is written later.
func (h *holds) allow(ctx context.Context, at connect.Origin, all bool) error {
	if !all {
		h.skips.allowed[at.TopicPartition] = span{next: at.Offset, end: at.Offset + 1}
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	ends, err := offsetsOf(kadm.NewClient(h.task.client()).ListEndOffsets(ctx, at.Topic))
	if err != nil {
		return fmt.Errorf("cannot list the offsets of topic %s to skip its bad records: %w", at.Topic, err)
	}
	for tp, end := range ends {
		h.skips.allowed[tp] = span{end: end}
	}
	return nil
}
