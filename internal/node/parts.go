package node

import (
	"sync"

	"ottla.dev/ottla/internal/kafka/condition"
)

// partSources are the functions that report what should run in a node.
type partSources struct {
	mu  sync.Mutex
	all []func() []condition.Part
}

// AddParts makes the node also report the parts that source returns, such as a service inside it. The function must
// do no I/O.
func (n *Node) AddParts(source func() []condition.Part) {
	n.partSources.mu.Lock()
	defer n.partSources.mu.Unlock()
	n.partSources.all = append(n.partSources.all, source)
}

// Parts returns what should run in this node, and whether it does.
func (n *Node) Parts() (parts []condition.Part) {
	n.partSources.mu.Lock()
	sources := n.partSources.all
	n.partSources.mu.Unlock()
	for _, source := range sources {
		parts = append(parts, source()...)
	}
	return parts
}
