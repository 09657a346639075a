package broker

import (
	"errors"

	"ottla.dev/ottla/internal/broker/repair"
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// Package repair gets back the records that a replica has lost to corruption. This file has the calls that lead there:
// from a log that finds itself corrupt, and from an operator who gives the records up.

// ErrLost means that the records at an offset are lost and no other replica can have them.
var ErrLost = errors.New("records are lost")

// Corrupt implements storage.CorruptionNotify. It is called when the log is found to be corrupt and
// needs recovery.
func (p *Partition) Corrupt(*storage.Log) { p.broker().repairer.Start(asReplica{p}) }

// HistoryIncomplete reports whether the replica has lost records that other replicas may have. A
// leader in that state serves its intact batches until the controller moves the leadership, but
// its leader epochs and end offset must not make any reader truncate.
func (p *Partition) HistoryIncomplete() bool {
	return p.Log().Loss() != nil && len(p.Role().Replicas) > 1
}

// AcceptLoss gives up on the records that a partition's local replica has lost. The replica regains
// its previous eligibility for leadership, and readers skip the lost offsets.
//
// It returns ErrNoPartition if there is no local replica, and repair.ErrRepairable if another replica
// leads. by is the principal that asks for it.
func (b *Broker) AcceptLoss(tp model.TopicPartition, by string) error {
	p := b.partition(tp)
	if p == nil {
		return ErrNoPartition
	}
	if p.awaitsDir() {
		return b.startEmpty(p, by)
	}
	if err := p.Role().Dead; err != nil {
		return err
	}
	cause := destructive.Cause{Kind: destructive.LossAccepted, Why: "readers skip the lost offsets", By: by}
	err := b.repairer.AcceptLoss(asReplica{p}, cause)
	if errors.Is(err, repair.ErrRemoved) {
		return ErrNoPartition
	}
	return err
}
