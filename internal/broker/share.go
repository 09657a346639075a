package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord/share"
	"ottla.dev/ottla/internal/model"
	"ottla.dev/ottla/internal/storage"
)

// This file has what package queue, which runs share groups, needs from the broker.

// ReadBatches reads from the log for a share group. The caller must have checked the role, and
// r.Limit must not exceed the high watermark.
func (p *Partition) ReadBatches(r storage.BatchRead) (storage.Chunk, []storage.BatchSummary, error) {
	log := p.Log()
	var s Slice
	var batches []storage.BatchSummary
	s.Chunk, batches, s.Err = log.ReadBatches(r)
	if s.Chunk.Len() > 0 && log.Cold(r.From) {
		p.checkRead(log, &Read{Offset: r.From, Replica: model.NoNode}, &s)
	}
	if s.Err != nil {
		return storage.Chunk{}, nil, p.ReadError(p.Role(), s.Err)
	}
	return s.Chunk, batches, nil
}

// Send sends a request that waits for replication to another broker. done is called once, from
// another goroutine; its error wraps ErrPeer.
func (b *Broker) Send(node model.NodeID, req kmsg.Request, done func(kmsg.Response, error)) {
	b.peers.doOn(b.peers.shares, node, req, done)
}

// Prune deletes the obsolete records of a partition of __share_group_state that this node leads in
// the given epoch. It does not wait for the followers.
func (b *Broker) Prune(ctx context.Context, tp model.TopicPartition, epoch model.Epoch, e share.Prune) error {
	p := b.partition(tp)
	if p == nil {
		return ErrNotLeader
	}
	committed := make(chan error, 1)
	shardLog{p}.Committed(e.Needs, func(err error) { committed <- err })
	select {
	case err := <-committed:
		if err != nil {
			return err
		}
	case <-ctx.Done():
		return ctx.Err()
	}
	if !b.Coordinates(tp, epoch) {
		return ErrNotLeader
	}
	if _, err := p.raiseStart(e.Before); err != nil {
		return err
	}
	log := p.Log()
	return log.LogDir().Trim(log)
}
