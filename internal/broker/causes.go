package broker

import (
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file names the causes for which a replica removes records, for the node's history (package destructive).

// truncationCause returns the cause for which a follower removes its records from an offset on.
func (p *Partition) truncationCause(to model.Offset) destructive.Cause {
	if to < p.High() {
		return destructive.Cause{Kind: destructive.CommittedTruncated}
	}
	return destructive.Cause{Kind: destructive.Truncation}
}

// Record adds an event to the node's history. For an open log, storage.Log.Record does the same.
func (b *Broker) Record(e destructive.Event) { b.cfg.Events.Record(e) }
