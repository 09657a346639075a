package graph

import (
	"fmt"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/engine/event"
)

func topicLabel(topic string, internal bool) string {
	if internal {
		return "repartition " + topic
	}
	return "topic " + topic
}

func (n *Node) label() string { return strings.TrimSpace(n.Step + " " + n.Name) }

// stores returns the labels of the stores that a node uses.
func (n *Node) stores() (labels []string) {
	names := slices.Clone(n.Shares)
	if n.Stores != nil {
		for _, s := range n.Stores(event.Policy{}) {
			if !slices.Contains(names, s.Name) {
				names = append(names, s.Name)
			}
		}
	}
	for _, name := range names {
		labels = append(labels, "store "+name)
	}
	if n.Global != "" {
		labels = append(labels, "global table "+n.Global)
	}
	return labels
}

// Describe returns the program as text, with one line for each node.
func (b *Builder) Describe() (string, error) {
	if err := b.Err(); err != nil {
		return "", err
	}
	var text strings.Builder
	for i, p := range b.plans(Options{}) {
		fmt.Fprintf(&text, "Sub-topology %d\n", i)
		for _, n := range p.nodes {
			var facts []string
			if n.Source != nil {
				facts = append(facts, "from "+topicLabel(n.Source.Topic, n.Source.Internal))
			}
			for _, parent := range n.Parents {
				facts = append(facts, fmt.Sprint("from ", parent.id+1))
			}
			for _, table := range n.Reads {
				facts = append(facts, fmt.Sprint("looks up ", table.id+1))
			}
			facts = append(facts, n.stores()...)
			if n.Sink != nil {
				facts = append(facts, "to "+topicLabel(n.Sink.Topic, n.Sink.Internal))
			}
			fmt.Fprintf(&text, "  %d. %s: %s\n", n.id+1, n.label(), strings.Join(facts, ", "))
		}
	}
	for _, g := range b.globals {
		fmt.Fprintf(&text, "Global table %s\n", g.Store)
	}
	if b.onError.Topic != "" {
		fmt.Fprintf(&text, "Dead letters to topic %s\n", b.onError.Topic)
	}
	return text.String(), nil
}

// Diagram returns the program as a Mermaid flowchart.
func (b *Builder) Diagram() (string, error) {
	if err := b.Err(); err != nil {
		return "", err
	}
	var steps, links strings.Builder
	var outside []string
	// shape declares a topic or a store at its first use, and returns its ID.
	shape := func(label, format string) string {
		if !slices.Contains(outside, label) {
			outside = append(outside, label)
			fmt.Fprintf(&links, "  x%d"+format+"\n", len(outside), label)
		}
		return fmt.Sprint("x", slices.Index(outside, label)+1)
	}
	for i, p := range b.plans(Options{}) {
		fmt.Fprintf(&steps, "  subgraph s%d [\"Sub-topology %d\"]\n", i, i)
		for _, n := range p.nodes {
			fmt.Fprintf(&steps, "    n%d(%q)\n", n.id+1, n.label())
			if n.Source != nil {
				fmt.Fprintf(&links, "  %s --> n%d\n", shape(topicLabel(n.Source.Topic, n.Source.Internal), "[%q]"),
					n.id+1)
			}
			for _, parent := range n.Parents {
				fmt.Fprintf(&links, "  n%d --> n%d\n", parent.id+1, n.id+1)
			}
			for _, table := range n.Reads {
				fmt.Fprintf(&links, "  n%d -.-> n%d\n", table.id+1, n.id+1)
			}
			for _, store := range n.stores() {
				fmt.Fprintf(&links, "  n%d -.- %s\n", n.id+1, shape(store, "[(%q)]"))
			}
			if n.Sink != nil {
				fmt.Fprintf(&links, "  n%d --> %s\n", n.id+1, shape(topicLabel(n.Sink.Topic, n.Sink.Internal), "[%q]"))
			}
		}
		steps.WriteString("  end\n")
	}
	return "flowchart TD\n" + steps.String() + links.String(), nil
}
