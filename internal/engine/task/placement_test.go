package task

import (
	"fmt"
	"testing"

	"ottla.dev/ottla/internal/kafka/keyhash"
)

func TestPlacement(t *testing.T) {
	// place adds the keys with the numbers in [from, to), as a producer would that knows count partitions.
	place := func(p Placement, partition func([]byte, int32) int32, count int32, from, to int) {
		for i := from; i < to; i++ {
			key := fmt.Append(nil, "key-", i)
			p[partition(key, count)] = append(p[partition(key, count)], key)
		}
	}
	for _, by := range keyhash.Common() {
		for _, c := range [][2]int32{{1, 2}, {2, 3}, {2, 4}, {4, 8}, {12, 16}, {6, 6}} {
			p := make(Placement, c[1])
			place(p, by.Partition, c[0], 0, 200)
			for _, newKeys := range []int{0, 200} {
				place(p, by.Partition, c[1], 200, 200+newKeys)
				if got := p.EarlierCount(); got != int(c[0]%c[1]) {
					t.Errorf("%s, from %d to %d partitions, %d new keys: earlier count %d",
						by.Name, c[0], c[1], newKeys, got)
				}
			}
			if _, _, found := p.SplitKey(); found {
				t.Errorf("%s: distinct keys were found in two partitions", by.Name)
			}
		}
	}

	custom := make(Placement, 4)
	place(custom, func(key []byte, count int32) int32 { return int32(key[len(key)-1]) % count }, 4, 0, 200)
	if got := custom.EarlierCount(); got != 0 {
		t.Errorf("a custom partitioner was taken for %d partitions", got)
	}
	custom[3] = append(custom[3], custom[1][5])
	if first, second, found := custom.SplitKey(); first != 1 || second != 3 || !found {
		t.Errorf("split key: %d, %d, %t", first, second, found)
	}
}
