package store

import "testing"

// deletions is a store that only records its deletions.
type deletions struct {
	Store
	keys []string
}

func (d *deletions) Delete(key string) error {
	d.keys = append(d.keys, key)
	return nil
}

func TestDeletionAfterAnUnreadWriteReachesTheStore(t *testing.T) {
	store := new(deletions)
	c := NewCache[int](NewBudget(1<<20).NewShare(), store, nil, nil)
	e := c.GetUnread([]byte("k"))
	c.Touch(e, true)
	c.Touch(e, false)
	if err := c.Flush(); err != nil || len(store.keys) != 1 {
		t.Errorf("deleted %q, %v", store.keys, err)
	}
}
