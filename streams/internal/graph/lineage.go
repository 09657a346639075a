package graph

import (
	"encoding/binary"
	"hash/crc32"
	"maps"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/engine/topology"
)

// A count that gets a new Filter before it still includes the records that the filter would have dropped. This file
// lists the topics and steps from which each store is computed, so that the runtime can reject such a change.

// lineageOf returns the user topics whose records reach a store, each with a checksum of the steps on their way.
func (b *Builder) lineageOf(store string) (lineage []topology.Feed) {
	steps := map[string]map[*Node]bool{} // by topic
	known := map[*Node][]string{}
	keepsTombstones := false
	for _, n := range b.nodes {
		if !slices.Contains(n.stores(), "store "+store) {
			continue
		}
		keepsTombstones = keepsTombstones || n.Step == "Table" || n.Step == "Process"
		for _, above := range b.feeders(n) {
			b.topicsAbove(above, known)
		}
	}
	for n, topics := range known {
		for _, topic := range topics {
			if steps[topic] == nil {
				steps[topic] = map[*Node]bool{}
			}
			steps[topic][n] = true
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(steps)) {
		var names []string
		for n := range steps[topic] {
			if name := n.effect(); name != "" && (keepsTombstones || name != "DropTombstones") {
				names = append(names, name)
			}
		}
		slices.Sort(names) // the order in which a program declares its branches does not matter
		sum := crc32.ChecksumIEEE([]byte(strings.Join(names, ",")))
		lineage = append(lineage, topology.Feed{Topic: topic, Steps: binary.BigEndian.AppendUint32(nil, sum)})
	}
	return lineage
}

// feeders returns the nodes whose records a node receives or looks up, also through a repartition topic.
func (b *Builder) feeders(n *Node) []*Node {
	if n.Source != nil && n.Source.Internal {
		return slices.Concat(n.Reads, b.writersOf(n))
	}
	return slices.Concat(n.Parents, n.Reads)
}

// topicsAbove returns the user topics whose records reach a node, and notes them in known for it and all nodes above.
func (b *Builder) topicsAbove(n *Node, known map[*Node][]string) (topics []string) {
	if topics, ok := known[n]; ok {
		return topics
	}
	if n.Source != nil && !n.Source.Internal {
		topics = append(topics, n.Source.Topic)
	}
	for _, above := range b.feeders(n) {
		topics = append(topics, b.topicsAbove(above, known)...)
	}
	slices.Sort(topics)
	known[n] = slices.Compact(topics)
	return known[n]
}

// effect names what a node does to the records that pass it, or is empty if it changes neither them nor their final
// results. Checksums of these names are stored, so they must stay as they are.
func (n *Node) effect() string {
	switch {
	case n.Source != nil || n.Sink != nil || n.Step == "Peek" || n.Step == "Merge":
		return ""
	case n.Step == "TryMapValues":
		return "MapValues"
	case n.Step == "GroupBy":
		return "SelectKey"
	}
	return n.Step + n.Global
}
