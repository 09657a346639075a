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
	for todo, i := []*Node{n}, 0; i < len(todo); i++ {
		if todo[i].SchemaKeys {
			return todo[i].Source.Topic
		}
		for _, parent := range todo[i].Parents {
			if !slices.Contains(todo, parent) {
				todo = append(todo, parent)
			}
		}
	}
	return ""
}
