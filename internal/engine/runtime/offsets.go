package runtime

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/engine/task"
	"ottla.dev/ottla/internal/sys/ptr"
)

// This file reads and commits the group's offsets, with or without a transaction. Each commit carries the member's ID
// and generation. If an instance freezes for a minute and its tasks move elsewhere, the coordinator therefore rejects
// its offsets when it wakes up, and its transaction with the duplicate output is aborted (KIP-447).

// A position is an offset with its metadata, as it is committed.
type position struct {
	task.Position
	// leaderEpoch is the leader epoch of the batch before the offset, with which the next owner detects a truncation.
	// It is fetch.NoEpoch if the task has read no batch, and for a commit without an epoch.
	leaderEpoch int32
	topicID     [16]byte // only in a position to commit
}

// inLog returns the offset with its leader epoch.
func (p position) inLog() fetch.Position {
	return fetch.Position{Offset: p.Offset, Epoch: p.leaderEpoch}
}

type positions map[partitionID]position

// byTopic returns the partition numbers of each topic.
func byTopic(partitions []partitionID) map[string][]int32 {
	topics := map[string][]int32{}
	for _, p := range partitions {
		topics[p.topic] = append(topics[p.topic], p.partition)
	}
	return topics
}

// fetchOffsets returns the committed offsets of a group, for all partitions if the list is nil. With stable set, it
// waits for the transactions that are about to change them.
func fetchOffsets(ctx context.Context, group *coordinator, partitions []partitionID, stable bool) (positions, error) {
	committed := positions{}
	return committed, group.call(ctx, func(node *kgo.Broker) error {
		req := kmsg.NewPtrOffsetFetchRequest()
		req.Group = group.key
		req.RequireStable = stable
		for topic, numbers := range byTopic(partitions) {
			req.Topics = append(req.Topics, kmsg.OffsetFetchRequestTopic{Topic: topic, Partitions: numbers})
		}
		resp, err := send[*kmsg.OffsetFetchResponse](group.conn.ctx, node, req)
		if err != nil {
			return err
		}
		// Discard the partial result of an earlier attempt.
		clear(committed)
		err = kerr.ErrorForCode(resp.ErrorCode)
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				id := partitionID{t.Topic, p.Partition}
				err = worse(err, id.wrap(kerr.ErrorForCode(p.ErrorCode)))
				// The partition has no committed offset.
				if p.Offset < 0 {
					continue
				}
				at := task.Position{Offset: p.Offset, Metadata: ptr.Deref(p.Metadata)}
				committed[id] = position{Position: at, leaderEpoch: p.LeaderEpoch}
			}
		}
		return err
	})
}

// commitOffsets commits offsets without a transaction.
func (m *member) commitOffsets(offsets positions) error {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = m.key
	req.Generation = m.generation
	req.MemberID = m.id
	if m.generation != noGeneration {
		req.InstanceID = &m.name
	}
	for id, position := range offsets {
		i := slices.IndexFunc(req.Topics, func(t kmsg.OffsetCommitRequestTopic) bool { return t.Topic == id.topic })
		if i < 0 {
			i = len(req.Topics)
			req.Topics = append(req.Topics, kmsg.OffsetCommitRequestTopic{Topic: id.topic})
		}
		p := kmsg.NewOffsetCommitRequestTopicPartition()
		p.Partition = id.partition
		p.Offset = position.Offset
		p.LeaderEpoch = position.leaderEpoch
		p.Metadata = &position.Metadata
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, p)
	}
	return m.sendOffsets(offsets, func(node *kgo.Broker) error {
		resp, err := send[*kmsg.OffsetCommitResponse](m.conn.ctx, node, req)
		if err != nil {
			return err
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				err = worse(err, partitionID{t.Topic, p.Partition}.wrap(kerr.ErrorForCode(p.ErrorCode)))
			}
		}
		return err
	})
}

// commitTransaction adds offsets to a transaction, and commits the transaction.
func (m *member) commitTransaction(t *transaction, offsets positions) error {
	if err := t.addOffsets(m.key); err != nil {
		return err
	}
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID = t.key
	req.ProducerID = t.id.ID
	req.ProducerEpoch = t.id.Epoch
	req.Group = m.key
	req.Generation = m.generation
	req.MemberID = m.id
	req.InstanceID = &m.name
	for id, position := range offsets {
		i := slices.IndexFunc(req.Topics, func(t kmsg.TxnOffsetCommitRequestTopic) bool { return t.Topic == id.topic })
		if i < 0 {
			i = len(req.Topics)
			req.Topics = append(req.Topics, kmsg.TxnOffsetCommitRequestTopic{Topic: id.topic})
		}
		p := kmsg.NewTxnOffsetCommitRequestTopicPartition()
		p.Partition = id.partition
		p.Offset = position.Offset
		p.LeaderEpoch = position.leaderEpoch
		p.Metadata = &position.Metadata
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, p)
	}
	err := m.sendOffsets(offsets, func(node *kgo.Broker) error {
		resp, err := send[*kmsg.TxnOffsetCommitResponse](m.conn.ctx, node, req)
		if err != nil {
			// Abort instead of retrying. If the unanswered request arrived after its retry, it would put these offsets
			// into the next transaction.
			return unrepeatable(err)
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				err = worse(err, partitionID{t.Topic, p.Partition}.wrap(kerr.ErrorForCode(p.ErrorCode)))
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	return t.end(true)
}

// sendOffsets calls commit with the group's coordinator, and retries it, unless one of the topics has been deleted.
// Offsets are committed by topic name, so a retry would succeed once a new topic takes the name, and the first records
// of that topic would be skipped.
func (m *member) sendOffsets(offsets positions, commit func(*kgo.Broker) error) error {
	unknownTopic := false
	return classify(m.call(m.conn.ctx, func(node *kgo.Broker) error {
		if unknownTopic {
			if err := m.conn.refresh(); err != nil {
				return err
			}
		}
		if err := m.conn.checkTopicIDs(offsets); err != nil {
			return err
		}
		err := commit(node)
		unknownTopic = errors.Is(err, kerr.UnknownTopicOrPartition)
		return err
	}))
}
