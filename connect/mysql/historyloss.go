package mysql

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/metadata/gap"
)

// This file detects records that the schema history topic has lost. Say the topic is deleted and created again while
// the task runs. The task still has the definitions in memory, and would append later statements from offset 0. The
// next task would find a topic without any gap, and restore incomplete definitions from it. To prevent that, the
// running task watches the topic. At a loss it stops, and leaves a marker record that history.read reports.
//
// If the topic loses its last records while no task runs, there is no marker. Such a loss shows only when the number or
// the types of a table's columns differ from the binary log.

// lossKey is the key of a record that marks the history before it as incomplete. The record has no
// value, so other readers skip it.
const lossKey = "ottla-lost-records"

// guard runs work, which is the task's snapshot and stream, and cancels it if the topic is truncated or deleted. guard
// then writes the marker, and returns the loss in place of work's error.
func (h *history) guard(ctx context.Context, work func(context.Context) error) error {
	// The watcher is needed only for its detection of a loss, not for the records.
	ignore := func([]*kgo.Record) {}
	watcher, err := statetopic.Follow(statetopic.Config{Topic: h.topic, Options: h.reading, Apply: ignore})
	if err != nil {
		return err
	}
	guarded, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		<-watcher.Done()
		cancel()
	}()
	err = work(guarded)
	watcher.Close()
	lost := watcher.Err()
	if !statetopic.IsLost(lost) {
		return err
	}
	if err := h.markLoss(ctx); err != nil {
		return fmt.Errorf("the schema history is incomplete: %w; a restart will not notice that (%w), "+
			"so name a new topic and start once with snapshot.mode=recovery", lost, err)
	}
	return fmt.Errorf("the schema history is incomplete: %w", lost)
}

func (h *history) markLoss(ctx context.Context) error {
	if _, err := h.prepare(ctx); err != nil { // creates the topic if it was deleted
		return err
	}
	// A recreated topic has a new ID, so the client must forget the ID that it has cached.
	h.client.PurgeTopicsFromClient(h.topic)
	return h.produce(ctx, &kgo.Record{Topic: h.topic, Key: []byte(lossKey)})
}

// onlyMarkers reports whether all offsets in [from, to), for which a consumer got no record, hold transaction markers.
// Offsets in gaps, which a restore of the cluster has skipped, are exempt. Any other offset held a record that was lost
// to compaction or to a corrupt disk.
func onlyMarkers(ctx context.Context, topic *fetch.Topic, gaps gap.List, from, to int64) (bool, error) {
	oneBatch := fetch.Options{Isolation: fetch.ReadUncommitted, KeepControl: true, MaxBytes: 1}
	for offset := gaps.Skip(from); offset < to; offset = gaps.Move(offset, 1) {
		result := topic.Fetch(ctx, 0, fetch.At(offset), oneBatch)
		if result.Err != nil {
			return false, result.Err
		}
		// A fetch at a missing offset returns a later batch, so the marker must be at exactly this offset.
		if len(result.Batches) == 0 || result.Batches[0].Kind != fetch.Control || result.Batches[0].Next != offset+1 {
			return false, nil
		}
	}
	return true, nil
}
