package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
	"ottla.dev/ottla/internal/storage"
)

// A transaction that is open when one of its topics is deleted may still commit or abort, as in Apache
// Kafka, but its marker cannot reach that topic's logs. The outcome is therefore recorded in the topic's
// entry before the transaction completes. If the topic comes back, each leader writes the marker before it
// accepts any record.

const (
	// outcomeSkew is the difference between two nodes' clocks that is tolerated in deciding whether a
	// transaction began before a deletion. Later ones belong to a new topic with the same name, and
	// recording them all would flood the metadata.
	outcomeSkew = 10 * time.Minute

	// outcomeTimeout limits one attempt to record an outcome.
	outcomeTimeout = 5 * time.Second
)

// awaitingOutcome returns the deleted topics that need the outcome of a transaction, which involves the given
// partitions and began no later than started.
func (t *Trash) awaitingOutcome(
	img *image.Image, list []model.TopicPartition, producer int64, started time.Time,
) (ids []model.UUID) {
	for _, tp := range list {
		for _, id := range t.index.named(tp.Topic) {
			e, ok := trash.Find(img, id)
			spans := ok && started.Before(e.Deleted.Add(outcomeSkew))
			if spans && e.AwaitsOutcome(producer) && !slices.Contains(ids, id) {
				ids = append(ids, id)
			}
		}
	}
	return ids
}

// recordOutcome has the controller store a marker in the entries of deleted topics.
func (t *Trash) recordOutcome(ids []model.UUID, m coord.Marker) error {
	ctx, cancel := context.WithTimeout(t.ctx, outcomeTimeout)
	defer cancel()
	ended := &trash.Ended{
		Producer: m.Producer.ID,
		Outcome: trash.Outcome{
			ProducerEpoch:    m.Producer.Epoch,
			Commit:           m.Commit,
			CoordinatorEpoch: m.CoordinatorEpoch,
			TxnVersion:       m.Version,
		},
	}
	for _, id := range ids {
		result, err := t.Change(ctx, trash.Change{ID: id, Ended: ended})
		switch {
		case errors.Is(err, ErrOldController): // waiting for an upgrade would block the producer
			t.logger.Warn("cannot record the end of a transaction; it will hang if its deleted topic is undeleted",
				"topic_id", id.String(), "producer_id", m.Producer.ID, "error", err)
		case err != nil:
			// Only the text is passed on, because a marker's error must be one that the coordinator retries.
			return fmt.Errorf("%w: recording a transaction's end for a deleted topic: %s", ErrNotLeader, err.Error())
		case result.Code != 0:
			return fmt.Errorf("%w: %s", ErrNotLeader, result.Message)
		}
	}
	return nil
}

// endDeletedTxns writes the recorded markers of the transactions that were open in a partition when its
// topic was deleted. The log must have been fenced for this node's leadership in epoch.
func (t *Trash) endDeletedTxns(p *Partition, epoch model.Epoch) {
	before := t.index.restoredPartitions(p.Topic.ID)
	if int(p.Index) >= len(before) || p.Topic.isMirror() {
		return
	}
	log := p.Log()
	if _, open := log.UnstableOffset(); !open {
		return
	}
	entry, _ := trash.Find(t.meta.incomingImage(), p.Topic.ID)
	for _, state := range log.Producers() {
		outcome, ended := entry.Outcome(state.Producer.ID)
		if isCopied(state.Producer.ID) { // the topic was deleted as a mirror, and no coordinator knows the transaction
			outcome = trash.Outcome{ProducerEpoch: state.Producer.Epoch}
			outcome.CoordinatorEpoch = max(state.CoordinatorEpoch, 0)
			ended = true
		}
		if !ended || state.TxnStart == model.NoOffset {
			continue
		}
		if began, ok := log.EpochOf(state.TxnStart); ok && began > before[p.Index].LeaderEpoch {
			continue // a later transaction of the same producer
		}
		by := model.Producer{ID: state.Producer.ID, Epoch: outcome.ProducerEpoch}
		now := t.clock.Read().Steady.UnixMilli()
		log.Append(&storage.Append{
			Batch:      batch.EndTxnMarker(by, outcome.Commit, outcome.CoordinatorEpoch, now),
			Epoch:      epoch,
			TxnVersion: outcome.TxnVersion,
			Done: func(a *storage.Append) {
				if a.Err != nil {
					t.logger.Error("cannot end a transaction of an undeleted topic; its next leader tries again",
						"partition", p.Name().String(), "producer_id", by.ID, "error", a.Err)
				}
			},
		})
	}
}

// endLateTxns writes the markers that were recorded after a topic had come back under another name.
func (t *Trash) endLateTxns(ids []model.UUID) {
	for _, id := range ids {
		topic := t.meta.TopicByID(id)
		if topic == nil {
			continue
		}
		// Under its own name the topic gets markers from coordinators, which this must not race with.
		if e, ok := trash.Find(t.meta.Image(), id); !ok || e.RestoredAs == e.Name {
			continue
		}
		for _, p := range *topic.parts.Load() {
			if p != nil && p.Role().Leading {
				t.endDeletedTxns(p, p.Role().Epoch)
			}
		}
	}
}
