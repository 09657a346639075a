package image

import (
	"errors"
	"fmt"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
)

// This file replays metadata records: Apply derives the next immutable Image from the current image. It works on a
// private builder, so an invalid record leaves no half-applied state, and readers of the old image are never disturbed.
//
// A change can also span several calls. The records of a topic with 10,000 partitions may arrive in several batches,
// and no broker should see the topic with half of its partitions. The controller wraps such records in a metadata
// transaction (KIP-868). The image carries them along unapplied until the transaction ends.

// ErrInvalid is returned when a record is inconsistent with the image that it is applied to.
var ErrInvalid = errors.New("image: invalid metadata record")

// A txn is one part of an open metadata transaction: the records of one Apply call. Parts are
// linked newest first, so adding one does not copy the others.
type txn struct {
	before *txn
	base   model.Offset
	recs   []record.Metadata
}

// A builder builds the next image. It mutates trees with its own edit token, so it can modify its
// copies in place until Apply publishes them.
type builder struct {
	Image
	edit  *edit
	delta *Delta
	// owned holds the topics that this builder has created or copied. It also owns the config maps
	// of the resources in delta.Configs.
	owned map[model.UUID]*Topic
}

// Apply returns the image after applying recs at offsets base, base+1, … in an epoch, and the
// delta. base may be greater than Offset()+1, because the log also has control records. An error
// wraps ErrInvalid and identifies the record and its offset. The receiver is never modified. The
// new image takes ownership of the records.
func (i *Image) Apply(base model.Offset, epoch model.Epoch, recs []record.Metadata) (*Image, *Delta, error) {
	if base <= i.offset {
		return nil, nil, fmt.Errorf("%w: records start at offset %d, but the image is already at offset %d",
			ErrInvalid, base, i.offset)
	}
	b := &builder{Image: *i, edit: new(edit), delta: &Delta{From: i}}
	if err := b.applyAll(base, recs); err != nil {
		return nil, nil, err
	}
	b.offset = base + model.Offset(len(recs)) - 1
	b.epoch = epoch
	// Copy the Image out of the builder, so that it does not keep the builder, the delta and the old image alive.
	next := b.Image
	b.delta.To = &next
	b.delta.settle()
	return &next, b.delta, nil
}

// applyAll applies records. Records inside a metadata transaction are buffered until the transaction ends.
func (b *builder) applyAll(base model.Offset, recs []record.Metadata) error {
	from := 0 // index of the first record in recs that belongs to the open transaction
	for n, r := range recs {
		err := error(nil)
		switch r.(type) {
		case *record.BeginTransactionRecord:
			if b.txn != nil {
				err = errors.New("a transaction is already open")
				break
			}
			b.txn = &txn{}
			from = n + 1
		case *record.EndTransactionRecord:
			if b.txn == nil {
				err = errors.New("no transaction is open")
				break
			}
			b.hold(base, from, recs[:n])
			parts := b.txn
			b.txn = nil
			if err := b.applyParts(parts); err != nil {
				return err
			}
		case *record.AbortTransactionRecord:
			if b.txn == nil {
				err = errors.New("no transaction is open")
				break
			}
			// None of the buffered records has been applied, so there is nothing to undo.
			b.txn = nil
		default:
			if b.txn == nil {
				err = b.apply(r)
			}
		}
		if err != nil {
			return recordError(base, n, r, err)
		}
	}
	if b.txn != nil {
		b.hold(base, from, recs)
	}
	return nil
}

// hold adds recs[from:] to the open transaction.
func (b *builder) hold(base model.Offset, from int, recs []record.Metadata) {
	if from < len(recs) {
		// The slice is cloned because a caller such as Load reuses it.
		b.txn = &txn{before: b.txn, base: base + model.Offset(from), recs: slices.Clone(recs[from:])}
	}
}

// applyParts applies the records of a transaction, oldest first.
func (b *builder) applyParts(newest *txn) error {
	var parts []*txn
	for p := newest; p != nil; p = p.before {
		parts = append(parts, p)
	}
	for i := len(parts) - 1; i >= 0; i-- {
		for n, r := range parts[i].recs {
			if err := b.apply(r); err != nil {
				return recordError(parts[i].base, n, r, err)
			}
		}
	}
	return nil
}

func recordError(base model.Offset, n int, r record.Metadata, err error) error {
	return fmt.Errorf("%w: offset %d: %w: %s", ErrInvalid, base+model.Offset(n), err, r)
}

// apply replays one record.
func (b *builder) apply(r record.Metadata) error {
	switch r := r.(type) {
	case *record.TopicRecord:
		return b.createTopic(r)
	case *record.RemoveTopicRecord:
		return b.removeTopic(r)
	case *record.PartitionRecord:
		return b.setPartition(r)
	case *record.PartitionChangeRecord:
		return b.changePartition(r)
	case *record.ClearElrRecord:
		return b.clearELR(r)
	case *record.RegisterBrokerRecord:
		b.setBroker(newBroker(r))
	case *record.UnregisterBrokerRecord:
		return b.unregister(model.NodeID(r.BrokerID), model.BrokerEpoch(r.BrokerEpoch))
	case *record.FenceBrokerRecord:
		return b.fence(r.ID, r.Epoch, 1)
	case *record.UnfenceBrokerRecord:
		return b.fence(r.ID, r.Epoch, -1)
	case *record.BrokerRegistrationChangeRecord:
		return b.changeBroker(r)
	default:
		return b.applySetting(r)
	}
	return nil
}

// applySetting replays a record that affects neither topics nor brokers.
func (b *builder) applySetting(r record.Metadata) error {
	switch r := r.(type) {
	case *record.RegisterControllerRecord:
		b.controllers = put(b.controllers, b.edit, model.NodeID(r.ControllerID), newController(r))
		b.delta.Controllers = true
	case *record.UnregisterControllerRecord:
		return b.unregisterController(model.NodeID(r.ControllerID))
	case *record.ConfigRecord:
		b.setConfig(r)
	case *record.FeatureLevelRecord:
		return b.setFeature(r)
	case *record.ProducerIdsRecord:
		return b.setProducerIDs(r)
	case *record.AccessControlEntryRecord:
		return b.addACL(r)
	case *record.RemoveAccessControlEntryRecord:
		return b.removeACL(r)
	case *record.UserScramCredentialRecord:
		b.scram = put(b.scram, b.edit, scramKey{r.Name, r.Mechanism}, r)
		b.delta.Scram = true
	case *record.RemoveUserScramCredentialRecord:
		return b.removeScram(r)
	case *record.ClientQuotaRecord:
		b.setQuota(r)
	case *record.DelegationTokenRecord:
		b.tokens = put(b.tokens, b.edit, r.TokenID, r)
		b.delta.Tokens = true
	case *record.RemoveDelegationTokenRecord:
		b.tokens = del(b.tokens, b.edit, r.TokenID)
		b.delta.Tokens = true
	case *record.NoOpRecord, *record.ZkMigrationStateRecord:
	default:
		// Skipping an unknown record would silently give this node different metadata from the others.
		return fmt.Errorf("unsupported record type %d", r.Type())
	}
	return nil
}
