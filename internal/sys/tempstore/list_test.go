package tempstore

import (
	"fmt"
	"testing"
)

func TestListsKeepTheirItemsWithinTheBudget(t *testing.T) {
	const lists = 100
	const items = 100_000
	s, err := Open(t.TempDir(), "test")
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	item := func(n int) string { return fmt.Sprintf("%*d", n%130, n) }
	var all []*List
	for range lists {
		all = append(all, s.NewList())
	}
	for n := range items {
		if err := all[n%lists].Append([]byte(item(n))); err != nil {
			t.Fatal(err)
		}
	}
	buffered := 0
	for i, l := range all {
		buffered += cap(l.buffer)
		n := i
		err := l.Scan(func(got []byte) error {
			if string(got) != item(n) {
				return fmt.Errorf("got %q, want item %d", got, n)
			}
			n += lists
			return nil
		})
		if err != nil || n != items+i {
			t.Fatalf("list %d ends before item %d: %v", i, n, err)
		}
	}
	if buffered > listBufferBytes {
		t.Errorf("the buffers have %d bytes", buffered)
	}
}
