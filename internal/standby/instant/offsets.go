package instant

import (
	"encoding/binary"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file replays __consumer_offsets, to learn the group offsets as of an exact position in that topic. OffsetFetch
// can return only the current offsets.
//
// The replay must follow the group coordinator's rules. Say a transaction writes offset 50 for a partition, a plain
// commit then writes 60, and the transaction's commit marker comes last. The offset 50 is pending until the marker, and
// the result is 60: the later record wins, not the later marker.

const (
	// A key of __consumer_offsets starts with its type. The types up to lastOffsetType are committed offsets, and the
	// others describe groups and their members.
	typeSize       = 2
	lastOffsetType = 1
)

// Key identifies a committed offset.
type Key struct {
	Group string
	model.TopicPartition
}

// Commit is a committed offset.
type Commit struct {
	Offset   model.Offset
	Metadata string

	topicID model.UUID   // zero if the record has none
	record  model.Offset // the position of the commit in __consumer_offsets
}

// An offsetLog has the offsets in one partition of __consumer_offsets. The deletion of a group or a topic needs no
// special case, because it writes a tombstone for each offset.
type offsetLog struct {
	committed map[Key]Commit
	pending   map[int64]map[Key]Commit // the offsets of open transactions, by producer ID
}

func newOffsetLog() offsetLog {
	return offsetLog{committed: map[Key]Commit{}, pending: map[int64]map[Key]Commit{}}
}

// replay applies a record of a batch.
func (o *offsetLog) replay(b fetch.Batch, r batch.Record) error {
	producer := b.Data.Producer().ID
	// Handle markers first. A marker's key starts with its version, 0, and would pass for the key of an offset.
	if b.Kind == fetch.Control {
		return o.replayMarker(producer, r)
	}
	if len(r.Key) < typeSize || binary.BigEndian.Uint16(r.Key) > lastOffsetType {
		return nil
	}
	var stored kmsg.OffsetCommitKey
	if err := stored.ReadFrom(r.Key); err != nil {
		return fmt.Errorf("the key at offset %d: %w", r.Offset, err)
	}
	key := Key{stored.Group, model.TopicPartition{Topic: stored.Topic, Partition: stored.Partition}}
	if r.Value == nil {
		o.remove(key)
		return nil
	}
	value := kmsg.NewOffsetCommitValue()
	if err := value.ReadFrom(r.Value); err != nil {
		return fmt.Errorf("the value at offset %d: %w", r.Offset, err)
	}
	into := o.committed
	if b.Data.Transactional() {
		if o.pending[producer] == nil {
			o.pending[producer] = map[Key]Commit{}
		}
		into = o.pending[producer]
	}
	into[key] = Commit{
		Offset: model.Offset(value.Offset), Metadata: value.Metadata, topicID: value.TopicID, record: r.Offset,
	}
	return nil
}

// remove applies a tombstone. It also removes pending offsets, so that a later marker does not bring the key back.
func (o *offsetLog) remove(key Key) {
	delete(o.committed, key)
	for _, pending := range o.pending {
		delete(pending, key)
	}
}

func (o *offsetLog) replayMarker(producer int64, r batch.Record) error {
	kind, err := batch.ParseControlKey(r.Key)
	if err != nil {
		return fmt.Errorf("the marker at offset %d: %w", r.Offset, err)
	}
	if kind == batch.Commit {
		o.commit(producer, o.committed)
	}
	if kind == batch.Commit || kind == batch.Abort {
		delete(o.pending, producer)
	}
	return nil
}

// commit adds a producer's pending offsets to into, unless a later record has replaced them.
func (o *offsetLog) commit(producer int64, into map[Key]Commit) {
	for key, c := range o.pending[producer] {
		// When called from each, into is a separate map, which may have a later offset of another transaction. A
		// missing key has the position 0, and so never wins.
		if c.record >= o.committed[key].record && c.record >= into[key].record {
			into[key] = c
		}
	}
}

// each calls visit for every offset, as if the producers in committing had committed their open transactions. Their
// transaction coordinators have decided to commit, and only the markers have yet to reach this partition.
func (o *offsetLog) each(committing []int64, visit func(Key, Commit)) {
	// Use a separate map. The replay later continues from this position, for the standby's next checkpoint, and must
	// apply the real markers then.
	decided := map[Key]Commit{}
	for _, producer := range committing {
		o.commit(producer, decided)
	}
	for key, c := range decided {
		visit(key, c)
	}
	for key, c := range o.committed {
		if _, replaced := decided[key]; !replaced {
			visit(key, c)
		}
	}
}
