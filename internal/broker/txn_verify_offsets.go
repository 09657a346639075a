package broker

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/producer"
)

// Say a TxnOffsetCommit is delayed in the network, and arrives after its transaction was aborted. Appending its offsets
// would open a transaction in __consumer_offsets that no marker ever ends. The broker therefore asks the transaction
// coordinator first, as txn_verify_write.go does for produced records.

// CommitTxn passes a TxnOffsetCommit to the group coordinator once the group's __consumer_offsets
// partition is known to be part of the transaction (KIP-890). From version 5 the partition is added
// to the transaction. In earlier versions it is only verified, and only if verify is set. CommitTxn
// may block on the partition's log, and done may be called after it returns, as with Shard.Do.
func (b *Broker) CommitTxn(
	req *kmsg.TxnOffsetCommitRequest, verify bool, who coord.Client, done func(kmsg.Response, error),
) {
	b.commitTxn(req, verify, who, commitTries, done)
}

// commitTries is the maximum number of verification attempts. A marker of the producer's previous
// transaction invalidates a verification, which must then be repeated.
const commitTries = 5

func (b *Broker) commitTxn(
	req *kmsg.TxnOffsetCommitRequest, verify bool, who coord.Client, tries int, done func(kmsg.Response, error),
) {
	p, s, err := b.groupCoordinator(req.Group)
	if err != nil {
		done(nil, err)
		return
	}
	by := model.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}
	add := req.Version >= 5
	if !verify && !add {
		s.DoTxn(req, who, uint64(producer.Unchecked), done)
		return
	}
	// The guard identifies this verification attempt. If a marker reaches the log before the offsets do, the log
	// rejects the guard with ErrUnverified.
	decide := func(g producer.Guard) {
		s.DoTxn(req, who, uint64(g), func(resp kmsg.Response, err error) {
			if errors.Is(err, producer.ErrUnverified) && tries > 1 {
				// commitTxn may block, so it must not run in the coordinator's callback.
				go b.commitTxn(req, verify, who, tries-1, done)
				return
			}
			done(resp, err)
		})
	}
	log := p.Log()
	g, open, err := log.Verify(by, add)
	switch {
	case err != nil:
		done(nil, err)
		return
	case open:
		// The transaction is already open in this log, so it has been verified and needs no guard.
		decide(0)
		return
	}
	b.verifier.verify(verifyKey{id: req.TransactionalID, by: by, add: add}, p.Name(), func(err error) {
		if err != nil {
			log.Unverify(by.ID, g)
			done(nil, &VerifyError{err})
			return
		}
		decide(g)
	})
}

// groupCoordinator returns the __consumer_offsets partition that stores a group, and its
// coordinator.
func (b *Broker) groupCoordinator(group string) (*Partition, *coord.Shard, error) {
	t, ok := b.Image().Topic(model.OffsetsTopic)
	if !ok {
		return nil, nil, ErrNoCoordinator
	}
	partition := model.CoordinatorPartition(group, t.NumPartitions())
	tp := model.TopicPartition{Topic: model.OffsetsTopic, Partition: partition}
	s, err := b.CoordinatorOf(tp)
	if err != nil {
		return nil, nil, err
	}
	hosted := b.Topic(model.OffsetsTopic)
	if hosted == nil || hosted.Partition(tp.Partition) == nil {
		return nil, nil, coord.ErrNotCoordinator
	}
	return hosted.Partition(tp.Partition), s, nil
}
