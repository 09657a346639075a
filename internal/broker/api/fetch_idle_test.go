package api

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/broker"
	"ottla.dev/ottla/internal/broker/replica"
)

// Idle sessions must be evicted when session memory is exhausted, even if slots are still free.
func TestIdleSessionsAreEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := sessionReader{t, newCache(10)}
		large := r.do(sessionFetch(12, 0, 0, "a"), nil).session
		r.cache.charge(large, r.cache.memory) // simulate a session that fills the memory limit
		if f := r.do(sessionFetch(12, 0, 0, "b"), nil); f.session != nil {
			t.Fatal("a session beyond the bound, while the others are in use")
		}
		time.Sleep(idleEviction)
		if f := r.do(sessionFetch(12, 0, 0, "b"), nil); f.session == nil || r.cache.count() != 1 {
			t.Fatalf("no session: one that is idle has all the room, of %d", r.cache.count())
		}
	})
}

// A follower's position must be recorded when it changes, and regularly while it does not.
func TestASessionSkipsOnlyPartitionsThatItHasRecentlyReadToTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := sessionReader{t, newCache(10)}
		role := new(replica.Role)
		f := r.do(sessionFetch(12, 0, 0, "end", "unreplicated", "moved"), nil)
		id := f.session.id
		epoch := int32(0)
		next := func(parts ...string) (idle []string) {
			for i := range f.items {
				f.items[i].slice = broker.Slice{Role: role, High: 7, Stable: 7, End: 7, Nearest: -1}
			}
			f.items[1].slice.High = 6
			f.items[1].slice.Stable = 6
			f.session.choose(f.items, epoch > 0)
			epoch++
			f = r.do(sessionFetch(12, id, epoch, parts...), nil)
			for _, it := range f.items {
				if it.idle {
					idle = append(idle, it.name)
				}
			}
			return idle
		}
		if idle := next("moved"); !slices.Equal(idle, []string{"end"}) {
			t.Errorf("the session skips %v, want only the unchanged partition at its end", idle)
		}
		time.Sleep(idleRecheck)
		if idle := next(); idle != nil {
			t.Errorf("the session still skips %v after %v", idle, idleRecheck)
		}
	})
}
