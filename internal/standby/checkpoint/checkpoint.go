// Package checkpoint reads, stores and applies the checkpoints of standbys. A checkpoint is a state of the source in
// which no group offset is ahead of the records: once the standby has copied each partition up to its end, a consumer
// that starts from these offsets may repeat input, but skips none whose output is missing.
//
// A [Reader] takes one from the source, a [Store] keeps the last one of each standby (docs/formats/standby.md), and an
// [Applier] commits its group offsets in the standby.
//
// From Ottla, a checkpoint is the state of one instant (package instant). From any other source, and without the rights
// for that, the order of the reads makes it safe:
//
//  1. The log start offsets. An application deletes records only after it has committed beyond them.
//  2. The stable offsets of the groups, and the ends of Connect's offsets topics.
//  3. The high watermarks, below which is all output of the input that step 2 has passed.
//  4. The last stable offsets, until they have reached those watermarks.
//  5. The high watermarks again, below which are now also the markers of that output.
package checkpoint

import (
	"maps"
	"slices"
	"time"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
)

// Checkpoint is a state of the source. Its topic IDs are those of the mirrors.
type Checkpoint struct {
	// Time is when its read began, by the clock of the broker that read it.
	Time time.Time
	// Instant means that it is the state of one instant. NotInstant has the reason otherwise.
	Instant    bool
	NotInstant string
	Partitions map[model.TopicIDPartition]Partition
	// Groups has those with an offset in one of the partitions.
	Groups map[string]Group
	// LeftOut has the mirrors that were not read (leftout.go), and Uncopied the selected topics of the source that had no
	// mirror following them, by name. Time and Instant apply to neither.
	LeftOut  map[model.UUID]LeftOut
	Uncopied map[string]LeftOut

	denied []string // see DeniedGroups
	// epochs has the source's leader epochs from before a Read, for Reader.Confirm. It is not stored.
	epochs map[model.TopicIDPartition]int32
	// active has the groups with members, and subscribed what those consume. They are not stored.
	active     map[string]bool
	subscribed subscriptions
}

// Partition is the state of a partition.
type Partition struct {
	// Stable is a last stable offset that the partition had at End or before.
	Start, Stable, End model.Offset
	// Commit has the producers, as the source identifies them, whose transactions count as committed if they are open at
	// End. Only an instant has any.
	Commit []int64
	// Keep is the end to which a failover must return in an offsets topic of Connect, whose later records may be ahead of
	// the other topics. It is model.NoOffset for other topics. In an instant it is End.
	Keep model.Offset
	// Position is where the copy was when it had reached End. The caller of Read sets it.
	Position fetch.Position
	// NextEpoch follows the mirror's leader epoch at that time, or is 0 if that is unknown. The caller of Read sets it too.
	NextEpoch model.Epoch
}

// Group has the committed offsets of a group, or the start offsets of a share group.
type Group struct {
	Share   bool
	Offsets map[model.TopicIDPartition]Offset
}

// Offset is a committed offset. It has no leader epoch, because those of the source mean nothing in the standby.
type Offset struct {
	Offset   model.Offset
	Metadata string
}

// Topic describes a mirror topic.
type Topic struct {
	Name string
	ID   model.UUID
	// OwnID means that the source's topic has another ID, or none.
	OwnID bool
	// OwnPolicy means that the source may not reveal whether it compacts the topic.
	OwnPolicy  bool
	Partitions int32
	// Adopted means that the topic has been an ordinary one in the standby.
	Adopted bool
}

// Equal reports whether two checkpoints have the same records and group offsets in the topics; nil means all.
func (c *Checkpoint) Equal(other *Checkpoint, topics []model.UUID) bool {
	if c == nil || other == nil {
		return c == other
	}
	selected := selection(topics)
	return c.within(other, selected) && other.within(c, selected)
}

// within reports whether another checkpoint has all that c has about the selected topics.
func (c *Checkpoint) within(other *Checkpoint, selected func(model.UUID) bool) bool {
	for id, p := range c.Partitions {
		if q, found := other.Partitions[id]; selected(id.ID) && (!found || !p.hasRecordsOf(q)) {
			return false
		}
	}
	for name, g := range c.Groups {
		h := other.Groups[name]
		for id, offset := range g.Offsets {
			if has, found := h.Offsets[id]; selected(id.ID) && (!found || has != offset || g.Share != h.Share) {
				return false
			}
		}
	}
	return true
}

func (p Partition) hasRecordsOf(q Partition) bool {
	return p.Start == q.Start && p.Stable == q.Stable && p.End == q.End && slices.Equal(p.Commit, q.Commit)
}

// hasBodyOf reports whether two checkpoints differ in nothing but their time and kind.
func (c *Checkpoint) hasBodyOf(other *Checkpoint) bool {
	samePartition := func(p, q Partition) bool {
		return p.hasRecordsOf(q) && p.Keep == q.Keep && p.Position == q.Position && p.NextEpoch == q.NextEpoch
	}
	sameGroup := func(g, h Group) bool { return g.Share == h.Share && maps.Equal(g.Offsets, h.Offsets) }
	return maps.EqualFunc(c.Partitions, other.Partitions, samePartition) &&
		maps.EqualFunc(c.Groups, other.Groups, sameGroup) &&
		maps.EqualFunc(c.LeftOut, other.LeftOut, LeftOut.equal) &&
		maps.EqualFunc(c.Uncopied, other.Uncopied, LeftOut.equal) &&
		slices.Equal(c.denied, other.denied)
}

// GroupsOf returns the sorted names of the groups with an offset in one of the topics; nil means all.
func (c *Checkpoint) GroupsOf(topics []model.UUID) (names []string) {
	if c == nil {
		return nil
	}
	selected := selection(topics)
	for name, g := range c.Groups {
		for id := range g.Offsets {
			if selected(id.ID) {
				names = append(names, name)
				break
			}
		}
	}
	slices.Sort(names)
	return names
}

func selection(topics []model.UUID) func(model.UUID) bool {
	set := make(map[model.UUID]bool, len(topics))
	for _, id := range topics {
		set[id] = true
	}
	return func(id model.UUID) bool { return topics == nil || set[id] }
}

// limitOffsets moves a group offset that is beyond the end of its partition back to that end. A tool can commit any
// offset, and a truncation leaves such ones. The offsets must have been read before the ends.
func (c *Checkpoint) limitOffsets() {
	for _, g := range c.Groups {
		for id, offset := range g.Offsets {
			if end := c.Partitions[id].End; offset.Offset > end {
				offset.Offset = end
				g.Offsets[id] = offset
			}
		}
	}
}

// groupOffsets are the offsets of groups, by name.
type groupOffsets map[string]Group

// set skips a negative offset, which stands for none.
func (o groupOffsets) set(group string, share bool, id model.TopicIDPartition, offset Offset) {
	if offset.Offset < 0 {
		return
	}
	if o[group].Offsets == nil {
		o[group] = Group{Share: share, Offsets: map[model.TopicIDPartition]Offset{}}
	}
	o[group].Offsets[id] = offset
}

// topicSet has topics by name.
type topicSet map[string]Topic

func newTopicSet(topics []Topic) topicSet {
	set := make(topicSet, len(topics))
	for _, t := range topics {
		set[t.Name] = t
	}
	return set
}

// find returns the ID of a partition, if it is in the set.
func (s topicSet) find(topic string, partition int32) (_ model.TopicIDPartition, found bool) {
	t := s[topic]
	return model.TopicIDPartition{ID: t.ID, Partition: partition}, partition >= 0 && partition < t.Partitions
}

func (s topicSet) names() []string { return slices.Sorted(maps.Keys(s)) }

// partitions returns those of all topics, topic by topic.
func (s topicSet) partitions() (all []model.TopicPartition) {
	for _, name := range s.names() {
		for index := range s[name].Partitions {
			all = append(all, model.TopicPartition{Topic: name, Partition: index})
		}
	}
	return all
}
