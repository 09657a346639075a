package broker

import (
	"time"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// A transaction ends with a commit or abort marker in each of its partitions, and read_committed consumers cannot pass
// its records until then. This file is the partition leader's side: it appends one marker and waits for its
// replication. txn_marker_send.go is the coordinator's side, which sends the markers and retries them.

// WriteMarker ends a producer's transaction on a partition that this node leads. done is called
// once, from any goroutine, when the marker is below the high watermark or has been rejected. A
// marker for a coordinator's partition goes through the coordinator, which is the partition's only
// writer and must see the marker.
func (b *Broker) WriteMarker(tp model.TopicPartition, m coord.Marker, done func(error)) {
	if b.coord.machines[tp.Topic] != nil {
		s, err := b.CoordinatorOf(tp)
		if err != nil {
			done(err)
			return
		}
		s.EndTxn(m, done)
		return
	}
	p := b.partition(tp)
	if p == nil {
		done(ErrNotLeader)
		return
	}
	// The transaction may have written to a deleted topic of the same name, which the coordinator does not know yet.
	// That topic needs the outcome in case it is undeleted (trash_txn.go). Unlike Image, incomingImage is never older
	// than the partition.
	ids := b.trash.awaitingOutcome(b.incomingImage(), []model.TopicPartition{tp}, m.Producer.ID, b.cfg.Clock.Earliest())
	if len(ids) == 0 {
		p.writeMarker(m, done)
		return
	}
	// Recording the outcome waits for the controller, which must not block the caller.
	go func() {
		if err := b.trash.recordOutcome(ids, m); err != nil {
			done(err)
			return
		}
		p.writeMarker(m, done)
	}()
}

// writeOwnMarker is WriteMarker for a coordinator on this node. With several log directories, the partition's disk can
// stall while the coordinator's disk works. The write then fails instead of blocking the transaction, so that it is
// retried on the partition's next leader.
func (b *Broker) writeOwnMarker(tp model.TopicPartition, m coord.Marker, done func(error)) {
	p := b.partition(tp)
	if len(b.cfg.LogDirs) < 2 || p == nil || p.Log() == nil {
		b.WriteMarker(tp, m, done)
		return
	}
	result := make(chan error, 1)
	go b.WriteMarker(tp, m, func(err error) { result <- err })
	go func() { done(p.awaitUnlessStalled(result)) }()
}

// awaitUnlessStalled returns the result of a write to the partition, or an error once its log
// directory is stalled or the broker closes.
func (p *Partition) awaitUnlessStalled(result <-chan error) error {
	check := time.NewTicker(stalledPause)
	defer check.Stop()
	for {
		select {
		case err := <-result:
			return err
		case <-p.isrs.b.ctx.Done():
			return ErrNotLeader
		case <-check.C:
			if err := p.writable(); err != nil {
				return err
			}
		}
	}
}

func (p *Partition) writeMarker(m coord.Marker, done func(error)) {
	role, err := p.Lead(model.NoEpoch)
	// A standby's mirror has only the source cluster's records, and none of this transaction. Report success, because
	// the coordinator would retry an error for ever and block the producer.
	if err == nil && p.Topic.isMirror() {
		done(nil)
		return
	}
	if err == nil {
		err = p.writable()
	}
	if err == nil && !p.enoughISR() {
		err = ErrNotEnoughReplicas
	}
	if err != nil {
		done(err)
		return
	}
	w := NewWrite(func(w *Write) { done(w.Err) })
	w.p = p
	p.outcomes.start(w)
	w.Acks = AcksAll
	w.Epoch = role.Epoch
	w.TxnVersion = m.Version
	now := p.isrs.b.cfg.Clock.Read().Steady
	w.Batch = batch.EndTxnMarker(m.Producer, m.Commit, m.CoordinatorEpoch, now.UnixMilli())
	p.Log().Append(&w.Append)
}

// lateTxn is the grace period after transaction.max.timeout.ms. A transaction that is still open
// after this period counts as hanging, because the coordinator should already have aborted it
// (KIP-664).
const lateTxn = 5 * time.Minute

// LateTransactions returns the number of partitions led by this node that have a hanging
// transaction: one that has been open for more than lateTxn beyond longest.
func (b *Broker) LateTransactions(now time.Time, longest time.Duration) (n int) {
	before := now.Add(-longest - lateTxn).UnixMilli()
	for p := range b.partitions {
		// On a standby's mirror that is an hour behind, every open transaction looks an hour old.
		if !p.role.Load().Leading || p.Topic.isMirror() {
			continue
		}
		if last, ok := p.Log().OldestTxn(); ok && last < before {
			n++
		}
	}
	return n
}
