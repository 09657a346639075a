package broker

import (
	"ottla.dev/ottla/internal/kafka/destructive"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage"
)

// This file names the causes for which a replica removes records, for the node's history (package destructive).

// followedStart returns the cause for which a follower deletes the records below its leader's log start offset.
func followedStart() destructive.Cause {
	return destructive.StartFollowed.Because("the leader's log start offset")
}

// truncationCause returns the cause for which a follower removes its records from an offset on.
func (p *Partition) truncationCause(to model.Offset) destructive.Cause {
	if to < p.High() {
		return destructive.Cause{Kind: destructive.CommittedTruncated}
	}
	return destructive.Cause{Kind: destructive.Truncation}
}

// rewindCause returns the cause for which a replica of a standby topic returns to an earlier offset.
func (p *Partition) rewindCause() destructive.Cause {
	if p.Topic.isMirror() {
		return destructive.Rewind.Because("the source cluster lacks the records")
	}
	return destructive.Rewind.Because("the promotion ends before the records")
}

// Record adds an event to the node's history. For an open log, storage.Log.Record does the same.
func (b *Broker) Record(e destructive.Event) { b.cfg.Events.Record(e) }

// recordAccepted records the lost offsets of a log as given up.
func recordAccepted(log *storage.Log, x *storage.Loss, cause destructive.Cause) {
	for _, h := range x.Holes {
		log.Record(cause, h.From, h.To, 0)
	}
	if len(x.Holes) == 0 || x.Refill > log.EndOffset() {
		log.Record(cause, log.EndOffset(), x.Refill, 0)
	}
}
