package image

import (
	"cmp"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// A tree behaves like a sorted map, and its old versions never change.
func TestTreeIsAPersistentSortedMap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		type version struct {
			tree tree[int, int]
			want map[int]int
		}
		now := version{newTree[int, int](cmp.Compare), map[int]int{}}
		versions := []version{now}
		e := new(edit)
		for range rapid.IntRange(0, 40).Draw(t, "rounds") {
			lo := rapid.IntRange(0, 2000).Draw(t, "lo")
			n := rapid.IntRange(1, 200).Draw(t, "n")
			step := rapid.SampledFrom([]int{1, -1, 7, 601}).Draw(t, "step")
			remove := rapid.Bool().Draw(t, "remove")
			now.want = maps.Clone(now.want)
			for i := range n {
				k := ((lo+i*step)%2003 + 2003) % 2003
				if remove {
					now.tree = del(now.tree, e, k)
					delete(now.want, k)
				} else {
					now.tree = put(now.tree, e, k, i+lo)
					now.want[k] = i + lo
				}
			}
			if rapid.Bool().Draw(t, "publish") {
				e = new(edit)
				versions = append(versions, now)
			}
		}
		versions = append(versions, now)
		from := rapid.IntRange(-1, 2004).Draw(t, "from")
		for _, v := range versions {
			if got := maps.Collect(entries(v.tree)); !maps.Equal(got, v.want) || size(v.tree) != len(v.want) {
				t.Fatalf("%d entries %v, want %d %v", size(v.tree), got, len(v.want), v.want)
			}
			var tail []int
			for k := range entriesFrom(v.tree, from) {
				tail = append(tail, k)
			}
			want := slices.DeleteFunc(slices.Sorted(maps.Keys(v.want)), func(k int) bool { return k < from })
			if !slices.Equal(tail, want) {
				t.Fatalf("from %d: %v, want %v", from, tail, want)
			}
			for k := range 2003 {
				got, ok := get(v.tree, k)
				if want, has := v.want[k]; got != want || ok != has {
					t.Fatalf("get %d: %d %v, want %d %v", k, got, ok, want, has)
				}
			}
		}
	})
}

// A tree filled in key order has full nodes, so it wastes no memory. An emptied tree has no nodes.
func TestTreeFilledInOrderIsFull(t *testing.T) {
	e := new(edit)
	tr := newTree[int, int](cmp.Compare)
	for k := range 10_000 {
		tr = put(tr, e, k, k)
	}
	leaves := 0
	var count func(n *node[int, int])
	count = func(n *node[int, int]) {
		if n.children == nil {
			leaves++
		}
		for _, kid := range n.children {
			count(kid)
		}
	}
	count(tr.root)
	if want := 10_000/fanout + 1; leaves != want {
		t.Errorf("%d leaves, want %d", leaves, want)
	}
	for k := range 10_000 {
		tr = del(tr, e, k)
	}
	if tr.root != nil || size(tr) != 0 {
		t.Errorf("an emptied tree keeps %d entries", size(tr))
	}
}

func TestTreeSince(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		draw := func(tr tree[int, int], n int) tree[int, int] {
			e := &edit{}
			for range n {
				k := rapid.IntRange(0, 300).Draw(t, "key")
				if rapid.IntRange(0, 2).Draw(t, "del") == 0 {
					tr = del(tr, e, k)
				} else {
					tr = put(tr, e, k, rapid.IntRange(0, 2).Draw(t, "value")*1000+k)
				}
			}
			return tr
		}
		from := draw(newTree[int, int](cmp.Compare), rapid.IntRange(0, 400).Draw(t, "first"))
		to := draw(from, rapid.IntRange(0, 40).Draw(t, "then"))
		equal := func(a, b int) bool { return a == b }
		added, removed := difference(to, from, equal)
		want := func(a, b tree[int, int]) (out []int) {
			for k, v := range entries(a) {
				if w, ok := get(b, k); !ok || v != w {
					out = append(out, v)
				}
			}
			return out
		}
		if !slices.Equal(added, want(to, from)) || !slices.Equal(removed, want(from, to)) {
			t.Fatalf("added %v, removed %v; want %v, %v", added, removed, want(to, from), want(from, to))
		}
	})
}
