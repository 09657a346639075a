package topology

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
)

// This file has the assumptions of a front end that the runtime checks before it starts any task: what the stores and
// repartition topics hold, and which inputs must have all records of a key in one partition.

// Contents describes what a front end writes to a store or a repartition topic. Say a sum changes from int64 to float64
// between two deployments. The stored bytes still decode, but to a wrong number. So each task commits the descriptions
// of its stores and of the repartition topics that it writes, and the next deployment compares them with its own.
type Contents struct {
	Name        string // of the store, or of the Repartition
	Repartition bool
	// At is the place in the application's code that an error should name.
	At string
	// Full is the description, whose format belongs to the front end. Brief replaces it if the offset metadata has too
	// little space.
	Full, Brief []byte
	// Compare returns how a description that an earlier deployment has committed differs from Full.
	Compare func(stored []byte) Change
	// Lineage has the user topics from which a store is computed. It is empty for a store that only delays records.
	Lineage []Feed
	// Queue marks a store of unfinished records. The front end checks itself that none are lost if it is replaced.
	Queue bool
}

// A Feed is a user topic whose records reach a store.
type Feed struct {
	Topic string
	// Steps has 4 bytes, which change when a step is added or removed between the topic and the store.
	Steps []byte
}

// FeedSize is the length of a Feed in a description.
const FeedSize = 8

// Describe returns the stored form of the feed.
func (f Feed) Describe() []byte {
	return append(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE([]byte(f.Topic))), f.Steps...)
}

// LineageID returns the number that identifies the description of the Lineage in offset metadata.
func (c *Contents) LineageID() uint32 { return crc32.ChecksumIEEE([]byte(c.Name + ":lineage")) }

// DescribeLineage returns the stored form of the Lineage.
func (c *Contents) DescribeLineage() (description []byte) {
	for _, f := range c.Lineage {
		description = append(description, f.Describe()...)
	}
	return description
}

// A Change is a difference between two descriptions. The zero value means that they are compatible.
type Change struct {
	// What is the difference as a clause, such as "its values were Int64, and are now Float64".
	What string
}

// Label returns the kind and the name of the store or the repartition topic.
func (c *Contents) Label() string {
	if c.Repartition {
		return fmt.Sprintf("repartition %q", c.Name)
	}
	return fmt.Sprintf("store %q", c.Name)
}

// ID returns the number that identifies the description in offset metadata.
func (c *Contents) ID() uint32 {
	suffix := "-changelog"
	if c.Repartition {
		suffix = "-repartition"
	}
	return crc32.ChecksumIEEE([]byte(c.Name + suffix))
}

// TopicOf returns the index of the changelog or the repartition topic that holds some contents, or -1.
func (l *Layout) TopicOf(c *Contents) int {
	if c.Repartition {
		return l.Index(RepartitionTopic(l.ID, c.Name))
	}
	return l.Index(ChangelogTopic(l.ID, c.Name))
}

// Writes reports whether a sub-topology writes a topic, as an output or as a changelog.
func (s *SubLayout) Writes(topic int) bool {
	return topic >= 0 && (slices.Contains(s.Outputs, topic) || slices.Contains(s.Changelogs, topic))
}

// A KeyUse is how far the results of a sub-topology depend on the partitions of an input's keys. When a topic gets more
// partitions, its old records stay where they are, and the new records of the same keys go to other tasks.
type KeyUse int

// The uses, from the lowest to the highest dependence.
const (
	// KeysUnused means that the input reaches no state under its own keys.
	KeysUnused KeyUse = iota
	// KeysMayMatter means that the input reaches the application's own stores, which may be meant for one partition.
	KeysMayMatter
	// KeysGrouped means that the results are wrong if a key has records in two partitions.
	KeysGrouped
	// KeysRecur is like KeysGrouped for a topic whose keys are expected to be written again. A key that is in the
	// partition for an earlier partition count then already counts as being in two.
	KeysRecur
)

// RegroupAdvice returns the part of an error message that explains how to get right results from an input whose keys
// have changed their partitions.
func (l *Layout) RegroupAdvice(topic string) string {
	if l.Topology.RegroupAdvice != nil {
		return l.Topology.RegroupAdvice(topic)
	}
	return fmt.Sprintf("call Repartition on the stream of topic %q before its first step with state (for a table, "+
		"use From, Repartition and ToTable); then %s", topic, l.ResetAdvice())
}

// grownInput returns a user topic with more than n partitions whose keys matter to the sub-topology that reads or logs
// to an internal topic. It returns "" if there is none.
func (l *Layout) grownInput(internal int, n int32) string {
	for i, s := range l.Subs {
		if !slices.Contains(s.Inputs, internal) && !slices.Contains(s.Changelogs, internal) {
			continue
		}
		for j, in := range l.Topology.Subtopologies[i].Inputs {
			if !in.Internal && in.Keys != KeysUnused && l.Topics[s.Inputs[j]].Partitions > n {
				return in.Topic
			}
		}
	}
	return ""
}
