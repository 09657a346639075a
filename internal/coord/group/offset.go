package group

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
)

// offset is a group's committed offset for one partition.
type offset struct {
	offset   int64
	epoch    int32
	metadata string
	at       int64        // commit time, in Unix milliseconds
	expires  int64        // explicit expiry time; -1 for none
	topicID  model.UUID   // the topic's ID at commit time; zero if unknown
	record   model.Offset // offset of the commit record in __consumer_offsets
}

// ofAnother reports whether the offset was committed for a topic with a different ID.
func (o offset) ofAnother(id model.UUID) bool { return o.topicID != model.ZeroUUID && o.topicID != id }

// offsets holds a group's committed offsets and the pending offsets of open transactions.
type offsets struct {
	topics map[string]map[int32]offset

	// pending holds the offsets of each open transaction, by producer ID.
	pending map[int64]map[string]map[int32]offset
}

func (o *offsets) empty() bool { return len(o.topics) == 0 && len(o.pending) == 0 }

func put(topics *map[string]map[int32]offset, topic string, partition int32, to offset) {
	if *topics == nil {
		*topics = make(map[string]map[int32]offset)
	}
	if (*topics)[topic] == nil {
		(*topics)[topic] = make(map[int32]offset)
	}
	(*topics)[topic][partition] = to
}

// remove removes a partition's committed and pending offsets.
func (o *offsets) remove(topic string, partition int32) {
	drop(o.topics, topic, partition)
	for producer, topics := range o.pending {
		drop(topics, topic, partition)
		if len(topics) == 0 {
			delete(o.pending, producer)
		}
	}
}

func drop(topics map[string]map[int32]offset, topic string, partition int32) {
	delete(topics[topic], partition)
	if len(topics[topic]) == 0 {
		delete(topics, topic)
	}
}

// names lists the topics that have an offset, committed or pending.
func (o *offsets) names() []string {
	all := make(map[string]bool)
	for topic := range o.topics {
		all[topic] = true
	}
	for _, topics := range o.pending {
		for topic := range topics {
			all[topic] = true
		}
	}
	return slices.Sorted(maps.Keys(all))
}

// partitions returns the partitions of a topic that have a committed or pending offset.
func (o *offsets) partitions(topic string) []int32 {
	if len(o.topics[topic]) == 0 && len(o.pending) == 0 {
		return nil
	}
	all := make(map[int32]bool)
	for p := range o.topics[topic] {
		all[p] = true
	}
	for _, topics := range o.pending {
		for p := range topics[topic] {
			all[p] = true
		}
	}
	return slices.Sorted(maps.Keys(all))
}

// isPending reports whether an open transaction has a pending offset for the partition.
func (o *offsets) isPending(topic string, partition int32) bool {
	for _, topics := range o.pending {
		if _, ok := topics[topic][partition]; ok {
			return true
		}
	}
	return false
}

// ofAnother reports whether the partition's committed offset belongs to a different topic of the
// same name. If there is no committed offset, it checks the pending ones.
func (o *offsets) ofAnother(topic string, partition int32, id model.UUID) bool {
	if has, ok := o.topics[topic][partition]; ok {
		return has.ofAnother(id)
	}
	for _, topics := range o.pending {
		if has, ok := topics[topic][partition]; ok && has.ofAnother(id) {
			return true
		}
	}
	return false
}

// endTxn commits or discards a transaction's pending offsets. A pending offset does not replace one
// that was written later in the log.
func (o *offsets) endTxn(producer int64, commit bool) {
	topics := o.pending[producer]
	delete(o.pending, producer)
	if !commit {
		return
	}
	for topic, parts := range topics {
		for p, to := range parts {
			if have, ok := o.topics[topic][p]; !ok || have.record < to.record {
				put(&o.topics, topic, p, to)
			}
		}
	}
}

// replayOffset applies an OffsetCommit record.
func (m *Machine) replayOffset(at model.Offset, by model.Producer, r coord.Record) {
	var key kmsg.OffsetCommitKey
	if key.ReadFrom(r.Key) != nil {
		return
	}
	if r.Value == nil {
		if g := m.groups[key.Group]; g != nil {
			g.offsets.remove(key.Topic, key.Partition)
		}
		return
	}
	o, ok := decodeOffset(r.Value, at)
	if !ok {
		return
	}
	g := m.make(key.Group)
	if by.ID < 0 {
		put(&g.offsets.topics, key.Topic, key.Partition, o)
		return
	}
	if g.offsets.pending == nil {
		g.offsets.pending = make(map[int64]map[string]map[int32]offset)
	}
	topics := g.offsets.pending[by.ID]
	if topics == nil {
		m.pending[by.ID] = append(m.pending[by.ID], g)
	}
	put(&topics, key.Topic, key.Partition, o)
	g.offsets.pending[by.ID] = topics
}

// decodeOffset decodes the value of the OffsetCommit record at an offset of the log.
func decodeOffset(value []byte, at model.Offset) (offset, bool) {
	v := kmsg.NewOffsetCommitValue()
	if v.ReadFrom(value) != nil {
		return offset{}, false
	}
	o := offset{
		offset:   v.Offset,
		epoch:    -1,
		metadata: v.Metadata,
		at:       v.CommitTimestamp,
		expires:  -1,
		topicID:  v.TopicID,
		record:   at,
	}
	if v.Version >= 3 {
		o.epoch = v.LeaderEpoch
	}
	if v.Version == retentionVersion {
		o.expires = v.ExpireTimestamp
	}
	return o, true
}

// writeOffset writes an OffsetCommit record. Replaying it creates the group if necessary.
func (op *operation) writeOffset(group, topic string, partition int32, o offset) {
	op.record(offsetKey(group, topic, partition), encodeOffset(o))
}

// encodeOffset returns the value of an OffsetCommit record.
func encodeOffset(o offset) []byte {
	v := kmsg.NewOffsetCommitValue()
	v.Version = offsetValueVersion
	if o.expires >= 0 {
		v.Version = retentionVersion
		v.ExpireTimestamp = o.expires
	}
	v.Offset = o.offset
	v.LeaderEpoch = o.epoch
	v.Metadata = o.metadata
	v.CommitTimestamp = o.at
	v.TopicID = o.topicID
	return v.AppendTo(nil)
}

// dropOffsets writes tombstones for all committed and pending offsets of a topic.
func (op *operation) dropOffsets(topic string) {
	for _, p := range op.g.offsets.partitions(topic) {
		op.record(offsetKey(op.g.id, topic, p), nil)
	}
}

// dropStale is like dropOffsets, but only for offsets whose topic has been deleted or recreated.
func (op *operation) dropStale(name string) {
	o := &op.g.offsets
	topic, ok := op.Image.Topic(name)
	for _, p := range o.partitions(name) {
		if !ok || o.ofAnother(name, p, topic.ID) {
			op.dropStaleOffset(name, p)
		}
	}
}

// dropStaleOffset deletes the offsets of one partition of a deleted topic, and keeps them for an undeletion.
func (op *operation) dropStaleOffset(name string, partition int32) {
	op.keepOffsets(name, partition)
	op.record(offsetKey(op.g.id, name, partition), nil)
}
