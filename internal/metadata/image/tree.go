package image

import (
	"iter"
	"slices"
)

// Every metadata change produces a new immutable Image. With Go maps, one leader change among 100,000 partitions would
// have to copy a whole map. With the tree in this file it copies a few nodes of up to 32 entries, and shares the rest
// with the previous image.

// A tree is a persistent ordered map: a B+ tree whose nodes are shared between versions. put and
// del return a new tree and leave the old one unchanged, so any number of goroutines may read any
// version while another builds the next.
//
// Each mutation takes an edit token. Nodes created with the same token are modified in place; all
// others are copied first (copy-on-write). So one change copies the nodes on one path, O(log n),
// and a thousand changes with one token copy each node at most once.
//
// The tree is implemented here because the image depends on two properties that general-purpose
// B-tree libraries do not offer together. First, deriving a version never writes to the old one,
// which other goroutines are reading; the Clone of a copy-on-write B-tree typically modifies its
// receiver. Second, node identity is visible: SameACLs and SameQuotas compare roots in constant
// time, and difference skips the subtrees that two versions share.
//
// Deletion frees a node when it is empty and never merges half-empty nodes. That keeps the code
// small, and deletion never increases the height.
//
// The operations are functions, not methods, because of the build time. Go compiles all methods of a generic type again
// in each package that can reach the type, even through an unexported field. An Image has 14 kinds of tree, and about
// 100 packages and their tests can reach an Image, so methods would be a third of all code that the compiler generates.
// A generic function is compiled only where it is called.
//
// The zero tree is not usable; newTree sets its ordering.
type tree[K, V any] struct {
	root *node[K, V] // nil when empty
	n    int
	cmp  func(a, b K) int
}

// An edit is a token that identifies one writer until it publishes its trees. Tokens are compared
// by address, so the type must not have size zero.
type edit struct{ _ byte }

// fanout is the maximum number of entries in a node. A larger value makes reads cheaper and changes
// more expensive, since each change copies one node per level.
const fanout = 32

// A node is a leaf (keys and vals) or an inner node (keys and children). In an inner node, keys[i] is
// at most the smallest key under children[i], and greater than every key under children[i-1]. Every node
// has at least one entry; an empty tree has a nil root.
type node[K, V any] struct {
	edit     *edit
	keys     []K
	vals     []V
	children []*node[K, V]
}

func newTree[K, V any](cmp func(a, b K) int) tree[K, V] { return tree[K, V]{cmp: cmp} }

func size[K, V any](t tree[K, V]) int { return t.n }

func get[K, V any](t tree[K, V], k K) (v V, ok bool) {
	n := t.root
	if n == nil {
		return v, false
	}
	for n.children != nil {
		n = n.children[childIndex(n, t.cmp, k)]
	}
	i, ok := slices.BinarySearchFunc(n.keys, k, t.cmp)
	if !ok {
		return v, false
	}
	return n.vals[i], true
}

// childIndex returns the index of the child whose range includes k.
func childIndex[K, V any](n *node[K, V], cmp func(a, b K) int, k K) int {
	i, found := slices.BinarySearchFunc(n.keys, k, cmp)
	if !found && i > 0 {
		i--
	}
	return i
}

// put returns a tree in which k has the value v.
func put[K, V any](t tree[K, V], e *edit, k K, v V) tree[K, V] {
	if t.root == nil {
		t.root = &node[K, V]{edit: e, keys: []K{k}, vals: []V{v}}
		t.n = 1
		return t
	}
	root, right, added := putBelow(t.root, e, t.cmp, k, v)
	if right != nil {
		root = &node[K, V]{edit: e, keys: []K{root.keys[0], right.keys[0]}, children: []*node[K, V]{root, right}}
	}
	t.root = root
	if added {
		t.n++
	}
	return t
}

// putBelow returns the node with the entry inserted and, if the node was split, its new right sibling.
func putBelow[K, V any](n *node[K, V], e *edit, cmp func(a, b K) int, k K, v V) (self, right *node[K, V], added bool) {
	n = owned(n, e)
	if n.children == nil {
		i, found := slices.BinarySearchFunc(n.keys, k, cmp)
		if found {
			n.vals[i] = v
			return n, nil, false
		}
		n.keys = slices.Insert(n.keys, i, k)
		n.vals = slices.Insert(n.vals, i, v)
		return n, split(n, e, i), true
	}
	i := childIndex(n, cmp, k)
	// k is the new minimum, and keys[0] must remain a lower bound of the first child.
	if i == 0 && cmp(k, n.keys[0]) < 0 {
		n.keys[0] = k
	}
	kid, sibling, added := putBelow(n.children[i], e, cmp, k, v)
	n.children[i] = kid
	if sibling == nil {
		return n, nil, added
	}
	n.keys = slices.Insert(n.keys, i+1, sibling.keys[0])
	n.children = slices.Insert(n.children, i+1, sibling)
	return n, split(n, e, i+1), added
}

// split splits an overfull node and returns the right part. If the newest entry is the last one,
// the left part stays full, because more appends are likely: partitions and snapshots arrive in
// order.
func split[K, V any](n *node[K, V], e *edit, newest int) *node[K, V] {
	if len(n.keys) <= fanout {
		return nil
	}
	at := len(n.keys) / 2
	if newest == len(n.keys)-1 {
		at = newest
	}
	right := &node[K, V]{edit: e, keys: slices.Clone(n.keys[at:])}
	n.keys = shorten(n.keys, at)
	if n.children == nil {
		right.vals = slices.Clone(n.vals[at:])
		n.vals = shorten(n.vals, at)
		return right
	}
	right.children = slices.Clone(n.children[at:])
	n.children = shorten(n.children, at)
	return right
}

// shorten truncates a slice to n elements and zeroes the rest for the garbage collector.
func shorten[T any](s []T, n int) []T {
	clear(s[n:])
	return s[:n]
}

// owned returns the node itself if it was created with e, and otherwise a copy that belongs to e.
func owned[K, V any](n *node[K, V], e *edit) *node[K, V] {
	if n.edit == e {
		return n
	}
	c := &node[K, V]{edit: e, keys: slices.Clone(n.keys)}
	if n.children == nil {
		c.vals = slices.Clone(n.vals)
	} else {
		c.children = slices.Clone(n.children)
	}
	return c
}

// del returns a tree without k.
func del[K, V any](t tree[K, V], e *edit, k K) tree[K, V] {
	// Look first, so that deleting a missing key copies nothing and keeps the root's identity.
	if _, ok := get(t, k); !ok {
		return t
	}
	t.n--
	t.root = delBelow(t.root, e, t.cmp, k)
	for t.root != nil && len(t.root.children) == 1 {
		t.root = t.root.children[0]
	}
	return t
}

// delBelow removes an existing entry. It returns nil if the node becomes empty.
func delBelow[K, V any](n *node[K, V], e *edit, cmp func(a, b K) int, k K) *node[K, V] {
	n = owned(n, e)
	i := 0
	if n.children == nil {
		i, _ = slices.BinarySearchFunc(n.keys, k, cmp)
		n.vals = slices.Delete(n.vals, i, i+1)
	} else {
		i = childIndex(n, cmp, k)
		if kid := delBelow(n.children[i], e, cmp, k); kid != nil {
			n.children[i] = kid
			return n
		}
		n.children = slices.Delete(n.children, i, i+1)
	}
	n.keys = slices.Delete(n.keys, i, i+1)
	if len(n.keys) == 0 {
		return nil
	}
	return n
}

// entries yields the entries in order.
func entries[K, V any](t tree[K, V]) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		if t.root != nil {
			walk(t.root, yield)
		}
	}
}

func walk[K, V any](n *node[K, V], yield func(K, V) bool) bool {
	for i, v := range n.vals {
		if !yield(n.keys[i], v) {
			return false
		}
	}
	for _, kid := range n.children {
		if !walk(kid, yield) {
			return false
		}
	}
	return true
}

// entriesFrom yields the entries whose key is k or larger, in order.
func entriesFrom[K, V any](t tree[K, V], k K) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		if t.root != nil {
			walkFrom(t.root, t.cmp, k, yield)
		}
	}
}

func walkFrom[K, V any](n *node[K, V], cmp func(a, b K) int, k K, yield func(K, V) bool) bool {
	if n.children == nil {
		i, _ := slices.BinarySearchFunc(n.keys, k, cmp)
		for ; i < len(n.keys); i++ {
			if !yield(n.keys[i], n.vals[i]) {
				return false
			}
		}
		return true
	}
	i := childIndex(n, cmp, k)
	if !walkFrom(n.children[i], cmp, k, yield) {
		return false
	}
	for _, kid := range n.children[i+1:] {
		if !walk(kid, yield) {
			return false
		}
	}
	return true
}

// difference returns the values that were added or changed in t relative to an older version of the
// tree, and the old values that were removed or changed. It visits every node of the older version,
// but compares entries only in the nodes that the two versions do not share.
func difference[K, V any](t tree[K, V], from tree[K, V], equal func(a, b V) bool) (added, removed []V) {
	if t.root == from.root {
		return nil, nil
	}
	old := make(map[*node[K, V]]bool)
	visitNodes(from.root, func(n *node[K, V]) bool {
		old[n] = true
		return true
	})

	// A node that both versions have is unchanged, and so is its whole subtree. Find the additions in the other nodes
	// of t, and then the removals in the other nodes of from.
	shared := make(map[*node[K, V]]bool)
	visitNodes(t.root, func(n *node[K, V]) bool {
		if old[n] {
			shared[n] = true
			return false
		}
		for i, v := range n.vals {
			if was, ok := get(from, n.keys[i]); !ok || !equal(was, v) {
				added = append(added, v)
			}
		}
		return true
	})
	visitNodes(from.root, func(n *node[K, V]) bool {
		if shared[n] {
			return false
		}
		for i, v := range n.vals {
			if is, ok := get(t, n.keys[i]); !ok || !equal(v, is) {
				removed = append(removed, v)
			}
		}
		return true
	})
	return added, removed
}

// visitNodes calls visit for each node, and descends into its children if visit returns true.
func visitNodes[K, V any](n *node[K, V], visit func(*node[K, V]) bool) {
	if n == nil || !visit(n) {
		return
	}
	for _, kid := range n.children {
		visitNodes(kid, visit)
	}
}
