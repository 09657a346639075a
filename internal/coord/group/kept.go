package group

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/coord"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/trash"
)

// The offsets of a deleted topic are deleted at once, as in Apache Kafka. If the topic can come back (package trash),
// they are first copied to records of a type that Kafka skips. These kept offsets belong to no group's state, so the
// group expires as usual. They are committed again when the topic is undeleted, and dropped when it is gone for good.
//
// An offset of an open transaction is kept with its producer ID, and counts once that transaction commits.

const (
	// keptType is the key type of a kept offset, far from Kafka's types. The key continues with the group
	// ID, as all of Kafka's keys do: some readers decode that before they look at the type. The topic ID,
	// the partition and the producer ID follow. The value is that of an OffsetCommit record.
	keptType = 10_080
	// keptKeyHead and keptKeyTail are the sizes of the key's parts before and after the group ID's bytes.
	keptKeyHead = 2 + 2
	keptKeyTail = 16 + 4 + 8

	// noTxn is the producer ID of a kept offset that is committed.
	noTxn = -1

	// keptTimer runs settleKept. keptPoll is its interval while a kept offset awaits a marker.
	keptTimer = "kept"
	keptPoll  = time.Second
)

// keptKey identifies a kept offset within its group.
type keptKey struct {
	model.TopicIDPartition
	producer int64
}

func (k keptKey) encode(group string) []byte {
	key := binary.BigEndian.AppendUint16(nil, keptType)
	key = binary.BigEndian.AppendUint16(key, uint16(len(group)))
	key = append(key, group...)
	key = append(key, k.ID[:]...)
	key = binary.BigEndian.AppendUint32(key, uint32(k.Partition))
	return binary.BigEndian.AppendUint64(key, uint64(k.producer))
}

func compareKept(a, b keptKey) int {
	return cmp.Or(
		bytes.Compare(a.ID[:], b.ID[:]),
		cmp.Compare(a.Partition, b.Partition),
		cmp.Compare(a.producer, b.producer),
	)
}

// keptOffset is a kept offset and the state of its transaction.
type keptOffset struct {
	offset

	open, aborted bool
}

// keptOffsets holds the kept offsets of a Machine.
type keptOffsets struct {
	groups map[string]map[keptKey]*keptOffset
	open   map[int64][]*keptOffset // those that await a marker, by producer ID
}

// replay applies a record of keptType.
func (x *keptOffsets) replay(at model.Offset, r coord.Record) {
	tail := len(r.Key) - keptKeyTail
	if tail < keptKeyHead {
		return
	}
	var k keptKey
	rest := r.Key[tail:]
	rest = rest[copy(k.ID[:], rest):]
	k.Partition = int32(binary.BigEndian.Uint32(rest))
	k.producer = int64(binary.BigEndian.Uint64(rest[4:]))
	group := string(r.Key[keptKeyHead:tail])
	if r.Value == nil {
		delete(x.groups[group], k)
		if len(x.groups[group]) == 0 {
			delete(x.groups, group)
		}
		return
	}
	o, ok := decodeOffset(r.Value, at)
	if !ok {
		return
	}
	if x.groups == nil {
		x.groups = make(map[string]map[keptKey]*keptOffset)
		x.open = make(map[int64][]*keptOffset)
	}
	if x.groups[group] == nil {
		x.groups[group] = make(map[keptKey]*keptOffset)
	}
	kept := &keptOffset{offset: o, open: k.producer != noTxn}
	x.groups[group][k] = kept
	if kept.open {
		x.open[k.producer] = append(x.open[k.producer], kept)
	}
}

// endTxn applies a transaction marker. settleKept stores the result, before compaction can remove the marker.
func (x *keptOffsets) endTxn(producer int64, commit bool) {
	for _, kept := range x.open[producer] {
		kept.open = false
		kept.aborted = !commit
	}
	delete(x.open, producer)
}

// keepOffsets copies the committed and pending offsets of a partition that are about to be deleted, if
// their topic can come back.
func (op *operation) keepOffsets(name string, partition int32) {
	keep := func(o offset, producer int64) {
		if o.topicID == model.ZeroUUID { // committed on an older version of Kafka
			o.topicID = lastDeleted(op.Image, name)
		}
		if trash.Gone(op.Image, o.topicID) {
			return
		}
		k := keptKey{model.TopicIDPartition{ID: o.topicID, Partition: partition}, producer}
		op.record(k.encode(op.g.id), encodeOffset(o))
		op.settleSoon()
	}
	committed, has := op.g.offsets.topics[name][partition]
	if has {
		keep(committed, noTxn)
	}
	for _, producer := range sortedKeys(op.g.offsets.pending) {
		if o, ok := op.g.offsets.pending[producer][name][partition]; ok && (!has || o.record > committed.record) {
			keep(o, producer)
		}
	}
}

// lastDeleted returns the ID of the kept topic with a name that was deleted last, or the zero ID.
func lastDeleted(img *image.Image, name string) model.UUID {
	var last trash.Entry
	for e := range trash.All(img) {
		if e.Name == name && e.RestoredAs == "" && e.Deleted.After(last.Deleted) {
			last = e
		}
	}
	return last.ID
}

// formerName returns the old name of a topic that was deleted and undeleted under another one within a delta.
func formerName(d *image.Delta, id model.UUID) (string, bool) {
	if d.From == nil {
		return "", false
	}
	was, ok := d.From.TopicByID(id)
	if !ok || was.Name == d.Topics[id].Name {
		return "", false
	}
	return was.Name, true
}

// settleSoon makes settleKept run once the operation's records are applied.
func (op *operation) settleSoon() {
	if !op.settling {
		op.settling = true
		op.timer(timerKey(keptTimer, "", ""), 0)
	}
}

// dropKept deletes the kept offsets of a group that is being deleted.
func (op *operation) dropKept(group string) {
	for _, k := range slices.SortedFunc(maps.Keys(op.m.kept.groups[group]), compareKept) {
		op.record(k.encode(group), nil)
	}
}

// settleKept commits the kept offsets of topics that are back, drops those of topics that are gone, and
// stores the outcomes of transactions. Each prefix of its records leaves a state from which it can go on.
func (m *Machine) settleKept(env coord.Env) coord.Result {
	op := m.begin(env, nil)
	op.Divisible = true
	for _, group := range sortedKeys(m.kept.groups) {
		op.g = m.groups[group]
		keys := slices.SortedFunc(maps.Keys(m.kept.groups[group]), compareKept)
		for len(keys) > 0 {
			n := 1
			for n < len(keys) && keys[n].TopicIDPartition == keys[0].TopicIDPartition {
				n++
			}
			op.settlePartition(group, keys[:n])
			keys = keys[n:]
		}
	}
	return op.Result
}

// settlePartition settles the kept offsets of one group and partition, the committed one first.
func (op *operation) settlePartition(group string, keys []keptKey) {
	tp := keys[0].TopicIDPartition
	topic, back := op.Image.TopicByID(tp.ID)
	gone := trash.Gone(op.Image, tp.ID)
	committedKey := keptKey{tp, noTxn}
	var newest *keptOffset
	var settled []keptKey
	for _, k := range keys {
		kept := op.m.kept.groups[group][k]
		if kept.open && !gone {
			op.timer(timerKey(keptTimer, "", ""), keptPoll)
			continue
		}
		if !kept.aborted && (newest == nil || kept.at >= newest.at) {
			newest = kept
		}
		if back || gone || k != committedKey {
			settled = append(settled, k)
		}
	}
	switch {
	case newest == nil || gone:
	case back:
		op.restoreOffset(group, topic, tp.Partition, newest.offset)
	case newest != op.m.kept.groups[group][committedKey]:
		op.record(committedKey.encode(group), encodeOffset(newest.offset))
	}
	for _, k := range settled {
		op.record(k.encode(group), nil)
	}
}

// restoreOffset commits a kept offset again, unless the group has committed a later one.
func (op *operation) restoreOffset(group string, topic *image.Topic, partition int32, o offset) {
	if op.g.offsetless() { // a share group has taken the ID
		return
	}
	if op.g != nil {
		have, ok := op.g.offsets.topics[topic.Name][partition]
		switch {
		case op.g.offsets.ofAnother(topic.Name, partition, topic.ID): // Changed has not seen that topic's deletion yet
			op.dropStaleOffset(topic.Name, partition)
		case ok && have.at > o.at:
			return
		}
	}
	op.writeOffset(group, topic.Name, partition, o)
}

// restoring reports whether a group's kept offsets are about to be committed again. Until then, a consumer
// must not be told that there are none, or it would reset its position.
func (m *Machine) restoring(img *image.Image, group string) bool {
	for k, kept := range m.kept.groups[group] {
		_, back := img.TopicByID(k.ID)
		if back && !kept.open || !back && m.cfg.Undeleting != nil && m.cfg.Undeleting(k.ID) {
			return true
		}
	}
	return false
}

// markUnstable fails the partitions of a response that have a kept offset of an open transaction.
func (m *Machine) markUnstable(img *image.Image, out *kmsg.OffsetFetchResponseGroup) {
	for k, kept := range m.kept.groups[out.Group] {
		topic, back := img.TopicByID(k.ID)
		if !back || !kept.open {
			continue
		}
		for _, t := range out.Topics {
			for i := range t.Partitions {
				if p := &t.Partitions[i]; p.Partition == k.Partition && (t.TopicID == k.ID || t.Topic == topic.Name) {
					*p = fetched(img, nil, topic.Name, k.ID, k.Partition, false)
					p.ErrorCode = kerr.UnstableOffsetCommit.Code
				}
			}
		}
	}
}
