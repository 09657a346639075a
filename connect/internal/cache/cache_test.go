package cache

import "testing"

func TestSizeIsBounded(t *testing.T) {
	var c Cache[int, int]
	most := 0
	for i := range 100 {
		c.Put(i, i, Limit/10)
		most = max(most, len(c.Entries))
		if c.Entries[i] != i {
			t.Fatalf("entry %d is missing", i)
		}
	}
	if most != 9 {
		t.Errorf("the cache held %d entries of over a tenth of its limit", most)
	}
}
