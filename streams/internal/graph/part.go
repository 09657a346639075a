package graph

import "slices"

// A TopicPart is the keys or the values of a topic. It tells a serde of package formats what its subject is.
type TopicPart struct {
	Topic string
	IsKey bool
	// OfTable is set for the keys of a topic that is read as a table.
	OfTable bool
}

// SchemaKeysAbove returns a topic whose keys have schema IDs and whose records reach the node without a repartition
// topic, or "".
func (n *Node) SchemaKeysAbove() string {
	if found := n.findAbove(func(n *Node) bool { return n.SchemaKeys }); found != nil {
		return found.Source.Topic
	}
	return ""
}

// findAbove returns a matching node whose records reach n without a repartition topic, which may be n itself, or nil.
func (n *Node) findAbove(matches func(*Node) bool) *Node {
	for todo, i := []*Node{n}, 0; i < len(todo); i++ {
		if matches(todo[i]) {
			return todo[i]
		}
		for _, parent := range todo[i].Parents {
			if !slices.Contains(todo, parent) {
				todo = append(todo, parent)
			}
		}
	}
	return nil
}
