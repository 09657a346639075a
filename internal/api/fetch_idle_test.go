package api

import (
	"testing"
	"testing/synctest"
	"time"
)

// Sessions that nobody uses must not keep others out for good, however few slots they take.
func TestIdleSessionsMakeRoomForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := sessionReader{t, newCache(10)}
		large := r.do(ask(12, 0, 0, "a"), nil).session
		r.cache.charge(large, r.cache.memory) // as if it had that many partitions
		if f := r.do(ask(12, 0, 0, "b"), nil); f.session != nil {
			t.Fatal("a session beyond the bound, while the others are in use")
		}
		time.Sleep(idleEviction)
		if f := r.do(ask(12, 0, 0, "b"), nil); f.session == nil || r.cache.count() != 1 {
			t.Fatalf("no session: one that is idle has all the room, of %d", r.cache.count())
		}
	})
}
