package image

import (
	"bytes"
	"fmt"
	"iter"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
)

// This file converts between an Image and the records of a snapshot, which lets the metadata log before it be deleted.
// A snapshot needs no format of its own: it is a list of ordinary records that rebuilds the image from nothing. A
// partition that has had a thousand leader changes becomes one PartitionRecord. Package quorum reads and writes the
// files.

// Records yields the image as snapshot records, in a fixed order: metadata.version, the other
// features, brokers, controllers, each topic with its partitions, configs, quotas, producer IDs,
// ACLs, SCRAM credentials and tokens. Applying them to Empty produces an equal image. The records
// of an open transaction are not included. The records share memory with the image and must not be
// modified.
func (i *Image) Records() iter.Seq[record.Metadata] {
	return func(yield func(record.Metadata) bool) {
		for _, part := range []iter.Seq[record.Metadata]{
			i.featureRecords(),
			i.memberRecords(),
			i.topicRecords(),
			i.configRecords(),
			records(i.Quotas()),
			i.producerRecords(),
			records(i.ACLs()),
			records(i.ScramUsers()),
			records(i.Tokens()),
		} {
			for r := range part {
				if !yield(r) {
					return
				}
			}
		}
	}
}

// records converts a sequence of one record type to a sequence of record.Metadata.
func records[R record.Metadata](seq iter.Seq[R]) iter.Seq[record.Metadata] {
	return func(yield func(record.Metadata) bool) {
		for r := range seq {
			if !yield(r) {
				return
			}
		}
	}
}

// featureRecords yields metadata.version first, because it determines how the other records are
// encoded.
func (i *Image) featureRecords() iter.Seq[record.Metadata] {
	return func(yield func(record.Metadata) bool) {
		level := i.Feature(feature.MetadataVersion)
		if level != 0 && !yield(&record.FeatureLevelRecord{Name: feature.MetadataVersion, FeatureLevel: level}) {
			return
		}
		for name, level := range i.Features() {
			if name != feature.MetadataVersion && !yield(&record.FeatureLevelRecord{Name: name, FeatureLevel: level}) {
				return
			}
		}
	}
}

func (i *Image) memberRecords() iter.Seq[record.Metadata] {
	return func(yield func(record.Metadata) bool) {
		for b := range i.Brokers() {
			if !yield(b.record()) {
				return
			}
		}
		for c := range i.Controllers() {
			if !yield(c.record()) {
				return
			}
		}
	}
}

func (i *Image) topicRecords() iter.Seq[record.Metadata] {
	return func(yield func(record.Metadata) bool) {
		for t := range i.Topics() {
			if !yield(&record.TopicRecord{Name: t.Name, TopicID: t.ID}) {
				return
			}
			for n, p := range t.Partitions() {
				if !yield(p.record(t.ID, n)) {
					return
				}
			}
		}
	}
}

func (i *Image) configRecords() iter.Seq[record.Metadata] {
	return func(yield func(record.Metadata) bool) {
		for res, m := range i.Configs() {
			for _, key := range slices.Sorted(maps.Keys(m)) {
				if !yield(res.Record(key, new(m[key]))) {
					return
				}
			}
		}
	}
}

func (i *Image) producerRecords() iter.Seq[record.Metadata] {
	return func(yield func(record.Metadata) bool) {
		if i.nextPID > 0 {
			// The image keeps only the counter, not the broker that got the last block.
			yield(&record.ProducerIdsRecord{BrokerID: -1, BrokerEpoch: -1, NextProducerID: i.nextPID})
		}
	}
}

// loadBatch is how many records of a snapshot are applied at a time.
const loadBatch = 1024

// Load builds an image from a snapshot's records. offset and epoch identify the last log record that the snapshot
// covers. Errors wrap ErrInvalid, and the offsets in them are positions within the snapshot.
func Load(offset model.Offset, epoch model.Epoch, recs iter.Seq[record.Metadata]) (*Image, error) {
	// No reader sees the intermediate states, so one builder modifies its trees in place for the whole snapshot.
	b := &builder{Image: *Empty(), edit: new(edit)}
	part := make([]record.Metadata, 0, loadBatch)
	base := model.Offset(0)
	flush := func() error {
		// Load returns no delta. Reset the builder's bookkeeping for each part, so that it does not grow with the
		// snapshot.
		b.delta = &Delta{}
		b.owned = nil
		err := b.applyAll(base, part)
		base += model.Offset(len(part))
		part = part[:0]
		return err
	}
	for r := range recs {
		if part = append(part, r); len(part) == loadBatch {
			if err := flush(); err != nil {
				return nil, err
			}
		}
	}
	if err := flush(); err != nil {
		return nil, err
	}
	if b.txn != nil {
		return nil, fmt.Errorf("%w: the snapshot ends inside a transaction", ErrInvalid)
	}
	image := b.Image
	image.offset = offset
	image.epoch = epoch
	return &image, nil
}

// sameRecord reports whether two records of the same type are equal.
func sameRecord[R record.Metadata](a, b R) bool {
	v := a.HighestVersion()
	return bytes.Equal(a.Append(nil, v), b.Append(nil, v))
}
