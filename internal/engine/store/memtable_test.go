package store

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func TestMemtableIsAMapInBothForms(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	var m memtable
	want := map[string]string{}
	write := func(n int) {
		for range n {
			key := strings.Repeat("k", 35*r.IntN(3)) + fmt.Sprint(r.IntN(400)) + strings.Repeat("\x00", r.IntN(3))
			want[key] = strings.Repeat("v", r.IntN(40))
			if r.IntN(2000) == 0 {
				want[key] = strings.Repeat("v", maxChunk)
			}
			m.set(key, cell{value: want[key]})
		}
	}
	check := func() {
		t.Helper()
		var keys []string
		m.ascend("", func(key string, c cell) bool {
			keys = append(keys, key)
			if got, _ := m.get(key); got != c || c.value != want[key] {
				t.Fatalf("%q has the wrong value", key)
			}
			return true
		})
		if _, found := m.get("other"); found || !slices.Equal(keys, slices.Sorted(maps.Keys(want))) {
			t.Fatal("the keys differ")
		}
	}

	write(30_000)
	var current int
	for key, v := range want {
		current += len(key) + len(v) + hashOverhead
	}
	if m.tree != nil || m.size() > int64(2*current) {
		t.Errorf("%d bytes for entries of %d, or a tree", m.size(), current)
	}
	check()
	write(100)
	check()
}
