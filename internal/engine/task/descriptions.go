package task

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/engine/topology"
)

// This file keeps the descriptions of a task's stores and repartition topics (see topology.Contents) in its offset
// metadata. The task only writes them. The runtime compares them before it starts any task, so that a deployment that
// it rejects has changed nothing.
//
// The descriptions are not among the bytes of Context.Save, and get only the space that the rest of the metadata
// leaves. An application that has just fitted without them therefore still runs.

const (
	// maxDescriptions limits the bytes that full descriptions add to every commit.
	maxDescriptions   = 1200
	descriptionIDSize = 4
	// removedID is the ID of the list of the IDs whose descriptions are from steps that the topology no longer has.
	removedID = 0
)

// describe sets the descriptions that the task commits.
func (t *Task) describe() {
	stored := t.state.descriptions
	removed := decodeDescriptions(stored)
	delete(removed, removedID)
	var own, fed []*topology.Contents
	for i := range t.cfg.Layout.Topology.Contents {
		c := &t.cfg.Layout.Topology.Contents[i]
		delete(removed, c.ID())
		delete(removed, c.LineageID())
		if t.layout.Writes(t.cfg.Layout.TopicOf(c)) {
			own = append(own, c)
		} else if slices.ContainsFunc(c.Lineage, t.reads) {
			fed = append(fed, c)
		}
	}

	brief := t.describePartitioners(t.describePartitionCounts(removed), removed)
	full := slices.Clone(brief)
	for _, c := range own {
		brief = appendDescription(brief, c.ID(), c.Brief)
	}
	spare := maxDescriptions - len(brief)
	for _, c := range own {
		description := c.Brief
		if extra := len(c.Full) - len(c.Brief); extra <= spare {
			description = c.Full
			spare -= extra
		}
		full = appendDescription(full, c.ID(), description)
	}
	// The changelog of a removed step stays on the cluster, and a later step with the same name would restore it.
	var absent []byte
	for _, id := range slices.Sorted(maps.Keys(removed)) {
		longer := appendDescription(full, id, removed[id])
		if len(longer)+len(absent) > maxDescriptions {
			continue
		}
		full = longer
		if !t.hasStore(id) {
			absent = binary.BigEndian.AppendUint32(absent, id)
		}
	}
	if len(absent) > 0 {
		full = appendDescription(full, removedID, absent)
	}
	// The tasks of a store may commit long after this task has begun to read a new topic for it. Until then, only the
	// lineage here shows that the store gets all records of that topic.
	full = appendLineages(appendLineages(full, own), fed)
	t.state.descriptions = full
	t.state.briefDescriptions = brief

	// A task without new input would keep the descriptions of the previous deployment, or have none at all.
	hasCommitted := slices.ContainsFunc(t.cfg.Positions, func(p Position) bool { return IsOwn(p.Metadata) })
	t.changed = t.changed || hasCommitted && !bytes.Equal(stored, full)
}

// reads reports whether the topic of a feed is an input of the task.
func (t *Task) reads(f topology.Feed) bool {
	return slices.ContainsFunc(t.spec.Inputs, func(in topology.Input) bool {
		return !in.Internal && in.Topic == f.Topic
	})
}

// appendLineages appends the lineages of some stores, as far as there is space.
func appendLineages(b []byte, stores []*topology.Contents) []byte {
	for _, c := range stores {
		longer := appendDescription(b, c.LineageID(), c.DescribeLineage())
		if len(c.Lineage) > 0 && len(longer) <= maxDescriptions {
			b = longer
		}
	}
	return b
}

// hasStore reports whether the topology has a store with the ID of a description.
func (t *Task) hasStore(id uint32) bool {
	return slices.ContainsFunc(t.cfg.Layout.Topology.Subtopologies, func(sub topology.Subtopology) bool {
		return slices.ContainsFunc(sub.Stores, func(s topology.StoreSpec) bool {
			return (&topology.Contents{Name: s.Name}).ID() == id
		})
	})
}

// Removed returns the IDs of the descriptions whose steps the task has run without.
func Removed(descriptions map[uint32][]byte) map[uint32]bool {
	ids := map[uint32]bool{}
	for list := descriptions[removedID]; len(list) >= descriptionIDSize; list = list[descriptionIDSize:] {
		ids[binary.BigEndian.Uint32(list)] = true
	}
	return ids
}

// describePartitionCounts describes each input whose keys matter and that has fewer partitions than the sub-topology
// has tasks. If such an input grows, the changelogs keep their partition count, so nothing else would show the change.
// The function also deletes the earlier counts from stored.
func (t *Task) describePartitionCounts(stored map[uint32][]byte) (b []byte) {
	for i := range t.inputs {
		in := &t.inputs[i]
		id := partitionCountID(in.topic.Name)
		delete(stored, id)
		if in.spec.Keys != topology.KeysUnused && in.topic.Partitions < t.layout.Tasks {
			b = appendDescription(b, id, appendInts(nil, int64(in.topic.Partitions)))
		}
	}
	return b
}

func partitionCountID(topic string) uint32 { return crc32.ChecksumIEEE([]byte(topic + ":partitions")) }

// PartitionCount returns the partition count that a topic had according to offset metadata, or 0 if it is not stored.
func PartitionCount(metadata, topic string) int32 {
	d := decoder{b: Descriptions(metadata)[partitionCountID(topic)]}
	return int32(d.int())
}

// fittingDescriptions returns the longest form of the descriptions that takes at most n bytes, or nil.
func (s *state) fittingDescriptions(n int) []byte {
	for _, descriptions := range [][]byte{s.descriptions, s.briefDescriptions} {
		if len(descriptions) <= n {
			return descriptions
		}
	}
	return nil
}

func appendDescription(b []byte, id uint32, description []byte) []byte {
	b = binary.BigEndian.AppendUint32(b, id)
	return append(appendInts(b, int64(len(description))), description...)
}

func decodeDescriptions(data []byte) map[uint32][]byte {
	descriptions := map[uint32][]byte{}
	for len(data) > descriptionIDSize {
		d := decoder{b: data[descriptionIDSize:]}
		description := d.bytes()
		if !d.failed {
			descriptions[binary.BigEndian.Uint32(data)] = description
		}
		data = d.b
	}
	return descriptions
}

// Descriptions returns the descriptions in the offset metadata of an input, by their topology.Contents.ID. It returns
// nil for corrupt metadata, which Open reports.
func Descriptions(metadata string) map[uint32][]byte {
	var s state
	if decodeMetadata(metadata, &input{}, &s) != nil {
		return nil
	}
	return decodeDescriptions(s.descriptions)
}
