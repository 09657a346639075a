package txn

import (
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/producerepoch"
)

// With transaction.version 2 each transaction uses one epoch, so a busy producer soon reaches the last epoch of its
// producer ID. This file handles that case for all paths, in two separate steps:
//
//   - Every bump uses bumped. From the last epoch it leads to the reserved epoch, which is good for markers. A bump
//     therefore never waits for a producer ID, and a timeout can abort a transaction while the controller is down.
//   - Every response that gives a client its next epoch uses grant, which replaces the reserved epoch by a new ID.
//
// After an abort on the coordinator's initiative, the transactional ID stays in the reserved epoch until a client asks
// to continue. Apache Kafka allocates the new ID with the abort. Each coordinator reads the records of the other.

// bumped returns the producer ID and epoch that fence the current epoch.
func (t *transaction) bumped() model.Producer {
	return model.Producer{ID: t.producer, Epoch: producerepoch.Next(t.epoch)}
}

// grant returns the producer ID and epoch that a client gets for by. That is by itself, or the unused ID fresh if by
// has the reserved epoch. If fresh is needed but is none, grant sets the response to NeedProducerID and returns false,
// and the caller must change nothing.
func (op *operation) grant(by model.Producer, fresh int64) (_ model.Producer, ok bool) {
	switch {
	case by.Epoch != producerepoch.Reserved:
		return by, true
	case fresh == none:
		op.Response = &NeedProducerID{}
		return model.NoProducer, false
	}
	return model.Producer{ID: fresh}, true
}

// before returns the producer ID and epoch that the producer had before its last transaction ended with a bump.
func (t *transaction) before() model.Producer {
	by := model.Producer{ID: t.producer, Epoch: producerepoch.Previous(t.epoch)}
	if t.epoch == 0 {
		by.ID = t.previous
	}
	return by
}

// mayBegin reports whether a transaction may begin in the current epoch. The reserved epoch cannot be fenced, so its
// producer could continue after a timeout, and commit a part of its records. A client has that epoch only if Apache
// Kafka has returned it (KAFKA-20090).
func (t *transaction) mayBegin() bool { return t.epoch != producerepoch.Reserved }

// usedUp reports whether the producer ID has no further epoch for a client, and no open transaction.
func (t *transaction) usedUp() bool {
	return (t.epoch >= producerepoch.Last || t.stale) && t.state != ongoing
}
